"""Customers of the shop: how they judge answers, and that they keep to their pace whatever it does."""

import asyncio
import json
import time
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field, replace
from itertools import pairwise
from typing import Any, cast

import pytest

from holdfast.clients.http import HttpResponse
from holdfast.ssh.connection import NotSentError, UnansweredError
from holdfast.testing.drills.clients.base import CustomerPace, LoadError, LoadPace
from holdfast.testing.drills.clients.customers import MAX_CONCURRENT_RETRIES, READ, WRITE, CustomerLoad
from holdfast.testing.drills.clients.shop import judge_availability, judge_order, judge_shop_page, read_all_orders
from holdfast.testing.drills.history import Outcome, Request, RequestKind


def answer(status: int, data: Any, **headers: str) -> HttpResponse:
    body = data if isinstance(data, bytes) else json.dumps(data).encode()
    return HttpResponse(status, headers, body)


# Judging answers


@pytest.mark.parametrize(
    ("given_answer", "outcome"),
    [
        (answer(201, {"id": 7}), Outcome.OK),
        (answer(200, {"id": 7}), Outcome.OK),
        (answer(201, {}), Outcome.INDETERMINATE),
        (answer(201, b"<html>"), Outcome.INDETERMINATE),
        (answer(400, {"error": "no items"}), Outcome.FAIL),
        (answer(503, {"error": "later"}), Outcome.INDETERMINATE),
        (answer(502, b""), Outcome.INDETERMINATE),
        (answer(500, b"\xff"), Outcome.INDETERMINATE),
    ],
)
def test_only_a_number_is_an_acknowledgement_and_only_4xx_a_refusal(
    given_answer: HttpResponse, outcome: Outcome
) -> None:
    assert judge_order(given_answer).outcome is outcome


def test_a_read_must_show_goods() -> None:
    assert judge_shop_page("/api/products", answer(200, {"products": [1]})).outcome is Outcome.OK
    assert judge_shop_page("/api/products", answer(200, {"products": []})).outcome is Outcome.FAIL
    assert judge_shop_page("/", answer(200, b"<html>")).outcome is Outcome.OK
    assert judge_shop_page("/", answer(503, b"<html>")).outcome is Outcome.FAIL


def test_an_application_that_asks_for_a_login_is_there() -> None:
    outcomes = {
        status: judge_availability("/", answer(status, b"")).outcome for status in (200, 302, 401, 404, 502, 503)
    }
    assert [status for status, outcome in outcomes.items() if outcome is Outcome.FAIL] == [502, 503]


# Customers


@dataclass
class FakeShop:
    """A shop in memory. ``before`` and ``after`` an order is placed it may raise, or give another answer.

    Nobody is answered before ``crowd`` customers stand in it at once; then it is ``full``.
    """

    before: Callable[[str, str], HttpResponse | None] = lambda _method, _key: None
    after: Callable[[str, str], HttpResponse | None] = lambda _method, _key: None
    orders: dict[str, int] = field(default_factory=dict)
    crowd: int = 0
    inside: int = 0
    full: asyncio.Event = field(default_factory=asyncio.Event)

    async def ask(
        self,
        method: str,
        path: str,
        *,
        timeout_s: float,
        data: Any = None,
        headers: Mapping[str, str] | None = None,
    ) -> HttpResponse:
        self.inside += 1
        if self.inside >= self.crowd:
            self.full.set()
        await self.full.wait()
        key = (headers or {}).get("Idempotency-Key", "")
        if early := self.before(method, key):
            return early
        return self._answer(method, path, key)

    def _answer(self, method: str, path: str, key: str) -> HttpResponse:
        if method == "POST":
            number = self.orders.setdefault(key, len(self.orders) + 1)
            return self.after(method, key) or answer(201, {"id": number}, **{"x-served-by": "b"})
        if path.startswith("/api/orders"):
            after = int(path.split("after=")[1].split("&")[0])
            later = sorted((number, key) for key, number in self.orders.items() if number > after)
            return answer(200, {"orders": [{"id": number, "idempotency_key": key} for number, key in later[:3]]})
        return answer(200, {"products": [1]} if path.startswith("/api") else b"<html>")


FAST = CustomerPace(reads_per_s=100, writes_per_s=100, give_up_s=0.3, pause_s=0.01)
WRITERS = replace(FAST, reads_per_s=0.0)
# Longer than it takes on any computer, whatever else goes on there.
LIMIT_S = 60.0


async def shop_for(door: FakeShop, for_s: float) -> tuple[Request, ...]:
    return await shop_while(door, asyncio.sleep(for_s), FAST)


async def shop_while(door: FakeShop, waiting: Awaitable[object], pace: CustomerPace) -> tuple[Request, ...]:
    front = CustomerLoad(door, LoadPace(customers=pace, order_reads_per_s=0.0), "run")
    front.is_shop = True
    await front.start(time.monotonic())
    try:
        await waiting
        await front.stop()
    finally:
        await front.close()
    return tuple(each for done in front.histories.values() for each in done)


def writes_of(history: tuple[Request, ...]) -> list[Request]:
    return [each for each in history if each.kind is RequestKind.WRITE]


def test_customers_write_down_what_they_were_told() -> None:
    shop = FakeShop()
    history = asyncio.run(shop_for(shop, 0.3))
    assert {each.key: each.order for each in writes_of(history)} == shop.orders
    assert {each.outcome for each in history} == {Outcome.OK}
    assert {each.path for each in history} == {READ, WRITE}
    assert {each.host for each in writes_of(history)} == {"b"}
    assert all(each.intended_s <= each.started_s <= each.ended_s for each in history)


def test_a_slow_shop_does_not_slow_its_customers_down() -> None:
    shop = FakeShop(crowd=25)
    writes = writes_of(asyncio.run(shop_while(shop, asyncio.wait_for(shop.full.wait(), LIMIT_S), WRITERS)))
    assert len(writes) >= 25, "one customer after the other would never fill it"
    intended = sorted(each.intended_s for each in writes)
    assert [after - before for before, after in pairwise(intended)] == pytest.approx([0.01] * (len(writes) - 1))


def test_an_order_in_doubt_is_repeated_under_its_key_and_is_one_order() -> None:
    asked: dict[str, int] = {}

    def fail_twice(_method: str, key: str) -> HttpResponse | None:
        asked[key] = asked.get(key, 0) + 1
        if asked[key] == 1:
            raise UnansweredError("reset")
        return answer(503, {"error": "later"}) if asked[key] == 2 else None

    shop = FakeShop(after=fail_twice)
    writes = writes_of(asyncio.run(shop_for(shop, 0.2)))
    assert {each.tries for each in writes} == {3}
    assert {each.outcome for each in writes} == {Outcome.OK}
    assert {each.key: each.order for each in writes} == shop.orders
    assert len(shop.orders) == len(writes)


def test_patience_ends_and_doubt_stays_doubt() -> None:
    def silent_then_refused(method: str, key: str) -> HttpResponse | None:
        if method == "POST" and key not in seen:
            seen.add(key)
            raise UnansweredError("timeout")
        return answer(409, {}) if method == "POST" else None

    seen: set[str] = set()
    writes = writes_of(asyncio.run(shop_for(FakeShop(before=silent_then_refused), 0.1)))
    assert {(each.outcome, each.tries) for each in writes} == {(Outcome.INDETERMINATE, 2)}


@pytest.mark.slow
def test_repeats_take_turns_and_first_requests_do_not_wait_for_them() -> None:
    class Silent:
        """It keeps those who repeat until 35 others came in beside as many as may repeat at a time."""

        first = beside = repeats = most = 0

        def __init__(self) -> None:
            self.seen: set[str] = set()
            self.enough = asyncio.Event()

        async def ask(self, method: str, _path: str, **more: Any) -> HttpResponse:
            key = more["headers"]["Idempotency-Key"]
            if key in self.seen:
                self.repeats += 1
                self.most = max(self.most, self.repeats)
                await self.enough.wait()
                await asyncio.sleep(0.01)
                self.repeats -= 1
            else:
                self.seen.add(key)
                self.first += method == "POST"
                self.beside += self.repeats == MAX_CONCURRENT_RETRIES
                if self.beside == 35:
                    self.enough.set()
            raise UnansweredError("silence")

    shop = Silent()
    waiting = asyncio.wait_for(shop.enough.wait(), LIMIT_S)
    writes = writes_of(asyncio.run(shop_while(cast("Any", shop), waiting, replace(WRITERS, give_up_s=1.0))))
    assert shop.most == MAX_CONCURRENT_RETRIES
    assert shop.first == len(writes)
    assert {each.outcome for each in writes} == {Outcome.INDETERMINATE}


def test_what_was_never_sent_certainly_failed() -> None:
    def closed(_method: str, _key: str) -> HttpResponse | None:
        raise NotSentError("connection refused")

    history = asyncio.run(shop_for(FakeShop(before=closed), 0.1))
    assert {each.outcome for each in history} == {Outcome.FAIL}
    assert min(each.tries for each in writes_of(history)) > 1, "customers try again as long as they have patience"


def test_a_fault_of_the_client_is_not_taken_for_silence() -> None:
    def broken(_method: str, _key: str) -> HttpResponse | None:
        raise RuntimeError("a bug")

    with pytest.raises(RuntimeError, match="a bug"):
        asyncio.run(shop_for(FakeShop(before=broken), 0.05))


def test_all_orders_are_read_back_page_by_page_and_failures_are_repeated() -> None:
    failures = iter([UnansweredError("reset"), NotSentError("refused")])

    def fail_at_first(_method: str, _key: str) -> HttpResponse | None:
        if (error := next(failures, None)) is not None:
            raise error
        return None

    shop = FakeShop(before=fail_at_first, orders={f"k{number}": number for number in range(1, 11)})
    assert dict(asyncio.run(read_all_orders(shop, pause_s=0.001))) == shop.orders


def test_a_list_that_cannot_be_read_is_no_empty_list() -> None:
    broken = FakeShop(before=lambda _method, _key: answer(500, b""))
    with pytest.raises(LoadError, match="HTTP 500"):
        asyncio.run(read_all_orders(broken, timeout_s=0.05, pause_s=0.01))
    unsorted = FakeShop(before=lambda _m, _k: answer(200, {"orders": [{"id": 2, "idempotency_key": "a"}] * 2}))
    with pytest.raises(LoadError, match="not sorted by number"):
        asyncio.run(read_all_orders(unsorted))

"""Customers at the edge: a shop is recognised, and their orders become a ledger."""

import asyncio

from holdfast.testing.drills.clients.base import CustomerPace, LoadPace
from holdfast.testing.drills.clients.customers import EDGE, READ, STATIC, WRITE, CustomerLoad
from holdfast.testing.drills.history import Outcome
from tests.support.fake_site import Site

PACE = LoadPace(
    customers=CustomerPace(reads_per_s=100, writes_per_s=100, give_up_s=0.2, pause_s=0.01), order_reads_per_s=20
)


def visited(site: Site, for_s: float = 0.3, pace: LoadPace = PACE, page: str = "/") -> CustomerLoad:
    async def play() -> CustomerLoad:
        front = CustomerLoad(site, pace, "run-1", asyncio.get_running_loop().time, page)
        await front.prepare()
        await front.start(asyncio.get_running_loop().time())
        await asyncio.sleep(for_s)
        async with asyncio.timeout(10):
            # On a busy computer that takes longer.
            while sum(map(len, front.histories.values())) < 30:
                await asyncio.sleep(0.01)
        await front.stop()
        await front.read_back()
        await front.close()
        return front

    return asyncio.run(play())


def test_orders_become_a_ledger_that_was_read_while_it_grew() -> None:
    front = visited(Site(orders={"of-somebody-else": 1}))
    history = front.history
    assert history is not None
    assert len(history.writes) >= 5
    assert {each.outcome for each in history.writes} == {Outcome.OK}
    assert sorted(history.final_keys[EDGE]) == sorted(each.key for each in history.writes)
    assert {each.host for each in history.writes} == {"b"}
    assert all(each.session == each.key for each in history.writes)
    sizes = [len(each.keys) for each in history.reads]
    assert sizes == sorted(sizes)
    assert len(set(sizes)) > 1
    assert front.final_keys == {WRITE: frozenset(history.final_keys[EDGE])}


def test_the_paths_have_names() -> None:
    found = visited(Site()).histories
    assert set(found) == {READ, STATIC, WRITE}
    assert all(len(history) >= 5 for history in found.values())


def test_without_a_shop_only_the_first_page_is_read() -> None:
    site = Site(shop=False)
    front = visited(site)
    assert front.history is None
    assert front.final_keys == {}
    assert set(front.histories) == {READ}
    assert set(site.asked) == {"GET /api/orders", "GET /"}


def test_an_application_with_a_path_is_visited_there_and_nowhere_else() -> None:
    site = Site()
    assert set(visited(site, page="/wiki").histories) == {READ}
    assert set(site.asked) == {"GET /wiki"}


def test_a_view_that_needs_more_than_one_page_is_not_of_one_moment() -> None:
    # The shop's page is 1,000 orders: all that an auditor may take for the whole.
    full = Site(orders={f"run-1-{number}": number for number in range(1, 1001)})

    async def play() -> int:
        front = CustomerLoad(full, PACE, "run-1", asyncio.get_running_loop().time)
        front.is_shop = True
        await front._audit(0, 0.0)
        history = front.history
        assert history is not None
        return len(history.reads)

    assert asyncio.run(play()) == 0


def test_orders_in_doubt_stay_in_doubt() -> None:
    async def play() -> CustomerLoad:
        site = Site()
        front = CustomerLoad(site, PACE, "run-1", asyncio.get_running_loop().time)
        await front.prepare()
        site.dead = True
        await front.start(asyncio.get_running_loop().time())
        await asyncio.sleep(0.1)
        await front.stop()
        return front

    history = asyncio.run(play()).history
    assert history is not None
    assert history.writes
    assert {each.outcome for each in history.writes} == {Outcome.INDETERMINATE}
    assert history.final_keys == {}

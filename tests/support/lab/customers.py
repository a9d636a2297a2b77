"""Customers in a thread of their own, so that a test can break things meanwhile in plain sentences."""

import asyncio
import gc
import threading
import time
from collections import Counter
from collections.abc import Coroutine
from itertools import pairwise
from pathlib import Path
from types import TracebackType
from typing import Any, Self, TypeVar

from holdfast.clients.http import HttpClient
from holdfast.testing.drills.clients.base import CustomerPace, LoadPace
from holdfast.testing.drills.clients.customers import CustomerLoad
from holdfast.testing.drills.clients.shop import Orders
from holdfast.testing.drills.history import History, Outcome, RequestKind, requests_of_kind
from holdfast.testing.drills.priority import raise_priority
from holdfast.testing.drills.statistics import Gap, is_steady, longest_gap, success_times
from tests.support.cpu_steal import LateError, LossError

T = TypeVar("T")
# Customers are content when nothing took longer than this.
CALM_GAP_S = 0.75
# Customers who come later than this were starved by this computer.
LATE_S = 0.25
# Connect timeouts. The first ends just before a dropped SYN is sent again. The second outlasts a restart of the edge,
# which drops SYNs on purpose; browsers wait longer still.
HASTY_S, PATIENT_S = 1.0, 5.0


class Customers:
    """People who read and order through the edge from entering the block until leaving it.

    Afterwards: the gaps they saw, and the account of their orders, all of them read back.
    """

    def __init__(
        self,
        url: str,
        authority: Path,
        reads_per_s: float,
        writes_per_s: float,
        domain: str = "",
        connect_timeout_s: float = HASTY_S,
    ) -> None:
        self._url, self._authority, self._domain = url, authority, domain
        self._connect_timeout_s = connect_timeout_s
        pace = CustomerPace(reads_per_s=reads_per_s, writes_per_s=writes_per_s)
        self._pace = LoadPace(customers=pace, order_reads_per_s=0.0)
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, daemon=True)
        self._begun_s = self._left_s = 0.0

    def __enter__(self) -> Self:
        self._thread.start()
        self._do(self._open())
        return self

    def __exit__(self, kind: type[BaseException] | None, _error: object, _trace: TracebackType | None) -> None:
        try:
            self._left_s = self._do(self._leave())
            late = kind is not None and issubclass(kind, LateError)
            if kind is None or late:
                self._do(self._front.read_back())
            if late:
                # The test ends here, and may be excused: but not a loss.
                self.assert_nothing_lost()
        finally:
            self._do(self._door.close())
            self._loop.call_soon_threadsafe(self._loop.stop)
            self._thread.join(10)
            self._loop.close()
            # A request cut off in the middle of a handshake leaves its socket behind: not to a later test.
            gc.collect()

    @property
    def history(self) -> History:
        """Everything that has happened so far."""
        return tuple(each for done in self._front.histories.values() for each in done)

    @property
    def orders(self) -> Orders:
        """Key and number of all orders of the shop, as they were read back."""
        assert self._front.orders is not None, self._front.read_errors
        return self._front.orders

    def seconds(self) -> float:
        """Return for how long customers have been shopping."""
        return time.monotonic() - self._begun_s

    def shop_calmly(self, for_s: float = 3.0, within_s: float = 60.0) -> None:
        """Wait until everything has gone well for a while from now on: before a fault, and after it."""
        begun = time.monotonic()
        while not self._calm(begun, for_s):
            if time.monotonic() - begun > within_s:
                raise LateError(f"customers were not content within {within_s:g} s: {self._complaints()}")
            time.sleep(0.05)

    def gap(self, kind: RequestKind) -> Gap:
        """Return the longest time without success, from the first success until the customers left."""
        moments = success_times(self.history, kind)
        assert moments, f"not one {kind} succeeded"
        return longest_gap(moments, moments[0], self._left_s or time.monotonic())

    def gap_between(self, kind: RequestKind, from_s: float, to_s: float) -> float:
        """Return the longest time (s) without success between two moments of the monotonic clock."""
        return longest_gap(success_times(self.history, kind), from_s, to_s).length_s

    def reads_gap_s(self) -> float:
        """Return the longest time without a successful read."""
        return self.gap(RequestKind.READ).length_s

    def writes_gap_s(self) -> float:
        """Return the longest time without an acknowledged order."""
        return self.gap(RequestKind.WRITE).length_s

    def write_pauses_s(self, longer_than_s: float) -> list[float]:
        """Return every time without an acknowledged order that was longer."""
        moments = success_times(self.history, RequestKind.WRITE)
        return [after - before for before, after in pairwise(moments) if after - before > longer_than_s]

    def troubles(self, kind: RequestKind) -> str:
        """Say when the longest gap was and what customers were told around it: for the message of a failure."""
        gap, origin_s = self.gap(kind), self._begun_s
        told = Counter(
            (each.host, each.reason)
            for each in self.history
            if each.kind is kind and each.failed_tries and each.ended_s > gap.from_s and each.started_s < gap.to_s
        )
        where = f"longest gap of {kind}s: {gap.from_s - origin_s:.2f} to {gap.to_s - origin_s:.2f} s of the visit"
        return "\n".join([where, *(f"  {n} × {host} {reason}" for (host, reason), n in told.most_common(12))])

    def failed_requests(self) -> dict[str, int]:
        """Count requests without a good answer, by reason; repeated orders count as failures too."""
        found: dict[str, int] = {}
        for each in self.history:
            if each.failed_tries:
                reason = f"{each.kind} {each.reason or 'answered only when repeated'}"
                found[reason] = found.get(reason, 0) + each.failed_tries
        return found

    def failures(self) -> str:
        """Say how many requests got no good answer, of how many, and why."""
        failed = Counter(self.failed_requests())
        total = sum(each.tries for each in self.history)
        reasons = ", ".join(f"{count} × {reason}" for reason, count in failed.most_common(4))
        late_s = max((each.started_s - each.intended_s for each in self.history), default=0.0)
        late = f"; customers themselves were up to {late_s:.2f} s late" if late_s > LATE_S else ""
        return f"{failed.total()} of {total}" + (f" ({reasons})" if reasons else "") + late

    def assert_gaps(self, reads_s: float, writes_s: float) -> None:
        """The longest gaps are within their bounds (s); a failure says what customers saw meanwhile."""
        assert self.reads_gap_s() <= reads_s, self.troubles(RequestKind.READ)
        assert self.writes_gap_s() <= writes_s, self.troubles(RequestKind.WRITE)

    def assert_nothing_lost(self, orders: Orders = ()) -> int:
        """No acknowledged order is lost, none is there twice, none was made against its word; return their number.

        ``orders``: all that are there, if others have read them back later.
        """
        there = orders or self.orders
        keys, writes = Counter(key for key, _ in there), requests_of_kind(self.history, RequestKind.WRITE)
        acknowledged = {(each.key, each.order) for each in writes if each.ok}
        wrong = {
            "lost": acknowledged - set(there),
            "doubled": {each.key for each in writes if keys[each.key] > 1},
            "resurrected": {each.key for each in writes if each.outcome is Outcome.FAIL and each.key in keys},
        }
        assert acknowledged
        if any(wrong.values()):
            raise LossError(wrong)
        return len(acknowledged)

    async def _open(self) -> None:
        raise_priority()
        self._door = HttpClient(self._url, self._authority, self._connect_timeout_s, host_header=self._domain)
        self._front = CustomerLoad(self._door, self._pace, "test")
        self._front.is_shop = True
        self._begun_s = time.monotonic()
        await self._front.start(self._begun_s)

    async def _leave(self) -> float:
        shut_s = time.monotonic()
        try:
            await self._front.stop()
        finally:
            await self._front.close()
        return shut_s

    def _do(self, what: Coroutine[Any, Any, T]) -> T:
        return asyncio.run_coroutine_threadsafe(what, self._loop).result(180)

    def _calm(self, begun_s: float, for_s: float) -> bool:
        now = time.monotonic()
        if now - begun_s < for_s:
            return False
        history = self.history
        return all(is_steady(success_times(history, kind), now, for_s, CALM_GAP_S) for kind in RequestKind)

    def _complaints(self) -> str:
        return ", ".join(f"{count} × {reason}" for reason, count in self.failed_requests().items()) or "they wait"

"""The result of ``holdfast lab demo``, as data and as text.

The demo cuts the power of one host while simulated customers read pages and place orders in an example shop.
"""

from dataclasses import asdict, dataclass
from typing import Any

from holdfast.common.verdict import Verdict
from holdfast.testing.drills.check.writes import check_ledger
from holdfast.testing.drills.drill import PAUSE_MAX_S, DrillError
from holdfast.testing.drills.history import History, RequestKind, requests_of_kind
from holdfast.testing.drills.raw_data import DrillRun
from holdfast.testing.drills.record import CheckResult, PathStatistics
from holdfast.testing.drills.statistics import format_seconds, is_steady, longest_gap, path_statistics, success_times

# The shop has recovered if it took orders steadily for this long, just before power was restored. "Steadily" means
# that no pause between two successful orders was longer than PAUSE_MAX_S.
STEADY_S = 3.0


@dataclass(frozen=True, slots=True)
class DemoResult:
    """The measurements of the demo.

    - ``host``: the host that lost its power.
    - ``leader``: the host that led the database at the end.
    - ``begun_s``, ``ended_s``: when the customers sent their first and their last requests.
    - ``power_off_s``, ``power_on_s``: when the power was cut and restored, on the same clock.
    - ``healthy_after_s``: the time from restoring power until all members were healthy; None after a timeout.
    - ``writes_came_back``: whether orders succeeded again while the host was still off.
    - ``history``: every request of the customers.
    - ``checks``: the results of verifying the stored orders.
    """

    host: str
    leader: str
    promised_rto_s: float
    begun_s: float
    power_off_s: float
    power_on_s: float
    ended_s: float
    healthy_after_s: float | None
    writes_came_back: bool
    history: History
    reads: PathStatistics
    writes: PathStatistics
    checks: tuple[CheckResult, ...]

    def gap_s(self, kind: RequestKind, after_power_on: bool = False) -> float:
        """Return the longest time without a successful request, in the whole demo or after power was restored."""
        from_s = self.power_on_s if after_power_on else self.begun_s
        return longest_gap(success_times(self.history, kind), from_s, self.ended_s).length_s

    @property
    def promises_kept(self) -> bool | None:
        """Whether the promises were kept; None (inconclusive) if no write succeeded before the power cut."""
        if not any(at_s < self.power_off_s for at_s in success_times(self.history, RequestKind.WRITE)):
            return None
        met_rto = self.writes_came_back and self.gap_s(RequestKind.WRITE) <= self.promised_rto_s
        return met_rto and not self.broken_checks and self.healthy_after_s is not None

    @property
    def broken_checks(self) -> tuple[CheckResult, ...]:
        """The checks that have found a violation."""
        return tuple(check for check in self.checks if check.verdict is Verdict.BROKEN)

    def as_json(self) -> dict[str, Any]:
        """Return the result as stable JSON data (``schema_version`` 1), without the history."""
        return {
            "schema_version": 1,
            "host": self.host,
            "leader": self.leader,
            "kept": self.promises_kept,
            "promised_rto_s": self.promised_rto_s,
            "read_gap_s": self.gap_s(RequestKind.READ),
            "write_gap_s": self.gap_s(RequestKind.WRITE),
            "recovery_read_gap_s": self.gap_s(RequestKind.READ, after_power_on=True),
            "recovery_write_gap_s": self.gap_s(RequestKind.WRITE, after_power_on=True),
            "healthy_after_s": self.healthy_after_s,
            "writes_came_back": self.writes_came_back,
            "reads": asdict(self.reads),
            "writes": asdict(self.writes),
            "orders": [asdict(check) for check in self.checks],
        }


def measure_demo(drill: DrillRun, leader: str, promised_rto_s: float) -> DemoResult:
    """Measure how a drill that cuts one machine's power affected the customers.

    Raises DrillError if the orders could not be read back, because they cannot be verified then.
    """
    (fault,) = drill.faults
    loads = drill.loads
    shop = next((customer for customer in loads.customers.values() if customer.is_shop), None)
    orders = shop.history if shop else None
    if not shop or not orders or not orders.final_keys:
        reason = ", ".join(drill.read_errors.values()) or "there is no shop"
        raise DrillError(f"the orders could not be counted: {reason}")
    power_on_s = fault.from_s + (drill.scenario.faults[0].hold_s or 0.0)
    history = tuple(operation for operations in shop.histories.values() for operation in operations)
    reads, writes = requests_of_kind(history, RequestKind.READ), requests_of_kind(history, RequestKind.WRITE)
    (stored_order_keys,) = shop.final_keys.values()
    return DemoResult(
        host=", ".join(fault.hosts),
        leader=leader,
        promised_rto_s=promised_rto_s,
        begun_s=loads.begun_s,
        power_off_s=fault.from_s,
        power_on_s=power_on_s,
        ended_s=loads.ended_s,
        healthy_after_s=None if drill.recovery_s is None else drill.healed_s + drill.recovery_s - power_on_s,
        writes_came_back=is_steady(success_times(writes, RequestKind.WRITE), power_on_s, STEADY_S, PAUSE_MAX_S),
        history=history,
        reads=path_statistics("reads", reads, loads.begun_s, loads.ended_s, fault.from_s),
        writes=path_statistics("orders", writes, loads.begun_s, loads.ended_s, fault.from_s, stored_order_keys),
        checks=check_ledger(orders),
    )


def describe_demo(result: DemoResult) -> tuple[str, ...]:
    """Return the result in plain words, one sentence a line."""
    read_gap, write_gap = (format_seconds(result.gap_s(kind)) for kind in (RequestKind.READ, RequestKind.WRITE))
    return (
        f"{result.host}, the machine that led the database, lost its power; {result.leader or 'nobody'} leads now.",
        f"Reading: the longest gap between two successful reads was {read_gap}; "
        f"{_describe_failures(result, RequestKind.READ)}.",
        f"Ordering: the longest gap between two acknowledged orders was {write_gap} "
        f"(promised: at most {format_seconds(result.promised_rto_s)}); "
        f"{_describe_failures(result, RequestKind.WRITE)}.",
        f"Loss: {result.writes.lost} of {result.writes.acknowledged} acknowledged orders lost (all were read back).",
        *(f"  {check.rule}: {check.description}" for check in result.broken_checks),
        _describe_recovery(result),
        describe_verdict(result),
    )


def _describe_failures(result: DemoResult, kind: RequestKind) -> str:
    operations = requests_of_kind(result.history, kind)
    return f"{sum(op.failed_tries for op in operations)} of {sum(op.tries for op in operations)} requests failed"


def _describe_recovery(result: DemoResult) -> str:
    if result.healthy_after_s is None:
        return f"{result.host} did not become a healthy member again in time: holdfast status says why."
    return f"{result.host} was a healthy replica {format_seconds(result.healthy_after_s)} after its power came back."


def describe_verdict(result: DemoResult) -> str:
    """Return the verdict. It states the sample size, so that nobody takes a single power cut for a guarantee."""
    if result.promises_kept is None:
        return "Verdict: unknown, because no order was acknowledged before the power was cut."
    sample_size = f"1 power cut, {result.writes.acknowledged} acknowledged orders"
    return f"Verdict: the promise was {'kept' if result.promises_kept else 'BROKEN'} ({sample_size})."

"""What a history shows, in numbers. Pure; rounds to the worse side, never to the better."""

import math
from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from itertools import pairwise

from holdfast.drills.history import History, Kind, Outcome, Request, of_kind
from holdfast.drills.record import PathNumbers

DIGITS = 3
# A gap that is no longer interrupts nobody.
UNINTERRUPTED_S = 0.5


@dataclass(frozen=True, slots=True)
class Gap:
    """A time without any success, in seconds of the history's clock."""

    from_s: float
    to_s: float

    @property
    def length_s(self) -> float:
        """How long it was."""
        return self.to_s - self.from_s


def successes(history: Iterable[Request], kind: Kind) -> tuple[float, ...]:
    """Return when operations of a kind were acknowledged, sorted."""
    return tuple(sorted(each.ended_s for each in of_kind(history, kind) if each.ok))


def longest_gap(moments_s: Iterable[float], begin_s: float, end_s: float) -> Gap:
    """Return the longest time between two moments, within an interval whose ends count as moments too.

    Nothing outside the interval counts. The first of several equally long ones. Raises ValueError when the
    interval ends before it begins.
    """
    if end_s < begin_s:
        raise ValueError(f"the interval ends at {end_s} before it begins at {begin_s}")
    marks = [begin_s, *sorted(each for each in moments_s if begin_s <= each <= end_s), end_s]
    gaps = (Gap(before, after) for before, after in pairwise(marks))
    return max(gaps, key=lambda gap: gap.length_s)


def steady(moments_s: Iterable[float], now_s: float, window_s: float, gap_max_s: float) -> bool:
    """Return whether success came all the time in the window that ends now."""
    return longest_gap(moments_s, now_s - window_s, now_s).length_s <= gap_max_s


def kept_up(history: Iterable[Request], now_s: float, window_s: float, late_s: float) -> bool:
    """Return whether a load is carried: what was to begin in a window was done, each within ``late_s``.

    The window ends ``late_s`` before now: what began in it and is not done yet is late. Single ones may be, or fail;
    no pause of ``late_s`` may be between two that were done in time.
    """
    in_time = [each.intended_s for each in history if each.ok and each.ended_s - each.intended_s <= late_s]
    return steady(in_time, now_s - late_s, window_s, late_s)


def percentile(values: Sequence[float], percent: float) -> float | None:
    """Return the smallest value that so many percent do not exceed (nearest rank); None without values."""
    if not values:
        return None
    rank = max(1, math.ceil(len(values) * percent / 100))
    return sorted(values)[rank - 1]


def rounded_up(value: float, digits: int = 1) -> float:
    """Return a number rounded to the worse side: what is printed is never better than what was measured."""
    scale: int = 10**digits
    # The small subtraction keeps 0.3 from becoming 0.4 by the way floats are stored.
    return math.ceil(value * scale - 1e-9) / scale


def seconds(value_s: float | None) -> str:
    """Return a duration for people, rounded up."""
    if value_s is None:
        return "–"
    return f"{rounded_up(value_s * 1000, 0):.0f} ms" if value_s < 1 else f"{rounded_up(value_s):.1f} s"


def path_numbers(
    name: str,
    operations: History,
    begin_s: float,
    end_s: float,
    first_fault_s: float | None = None,
    present: Collection[str] | None = None,
) -> PathNumbers:
    """Return what clients of one path saw between two moments.

    ``present``: keys that were read back in the end, None when nothing could be read or the path does not write.
    """
    outcomes = Counter(each.outcome for each in operations)
    latencies_s = [each.ended_s - each.intended_s for each in operations if each.ok]
    moments_s = tuple(sorted(each.ended_s for each in operations if each.ok))
    gap = longest_gap(moments_s, begin_s, end_s)
    return PathNumbers(
        name=name,
        acknowledged=outcomes[Outcome.OK],
        failed=outcomes[Outcome.FAIL],
        indeterminate=outcomes[Outcome.INDETERMINATE],
        took_effect=_counted(operations, Outcome.INDETERMINATE, present, there=True),
        lost=_counted(operations, Outcome.OK, present, there=False),
        longest_gap_s=rounded_up(gap.length_s, DIGITS),
        gap_from_s=gap.from_s,
        recovered_s=recovered_s(moments_s, begin_s, first_fault_s, end_s),
        p50_s=_up(percentile(latencies_s, 50)),
        p99_s=_up(percentile(latencies_s, 99)),
        p999_s=_up(percentile(latencies_s, 99.9)),
    )


def _counted(operations: History, outcome: Outcome, present: Collection[str] | None, *, there: bool) -> int | None:
    if present is None:
        return None
    writes = of_kind(operations, Kind.WRITE)
    return sum((each.key in present) is there for each in writes if each.outcome is outcome)


def _up(value: float | None) -> float | None:
    return None if value is None else rounded_up(value, DIGITS)


def recovered_s(
    moments_s: tuple[float, ...], begin_s: float, first_fault_s: float | None, end_s: float
) -> float | None:
    """Return the time from the first fault to the first success after the longest gap that follows it.

    0 when no gap was longer than half a second, or than twice the longest before the fault: nothing was interrupted.
    None without a fault, and when no success came afterwards.
    """
    if first_fault_s is None or not begin_s <= first_fault_s <= end_s:
        return None
    gap = longest_gap(moments_s, first_fault_s, end_s)
    usual_s = longest_gap(moments_s, begin_s, first_fault_s).length_s
    if gap.length_s <= max(UNINTERRUPTED_S, 2 * usual_s):
        return 0.0
    return rounded_up(gap.to_s - first_fault_s, DIGITS) if gap.to_s in moments_s else None

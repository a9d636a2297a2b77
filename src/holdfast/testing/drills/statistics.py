"""Statistics of a request history. Durations are rounded up, so a result never looks better than it was."""

import math
from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from itertools import pairwise

from holdfast.testing.drills.history import History, Outcome, Request, RequestKind, requests_of_kind
from holdfast.testing.drills.record import PathStatistics

# Statistics in seconds are rounded up to this many decimals.
DECIMAL_PLACES = 3
# Gaps up to this length do not count as interruptions.
MAX_NORMAL_GAP_S = 0.5


@dataclass(frozen=True, slots=True)
class Gap:
    """A period without a successful request, in seconds of the history's clock."""

    from_s: float
    to_s: float

    @property
    def length_s(self) -> float:
        """The duration of the gap."""
        return self.to_s - self.from_s


def success_times(history: Iterable[Request], kind: RequestKind) -> tuple[float, ...]:
    """Return the sorted times at which requests of a kind were acknowledged."""
    return tuple(sorted(request.ended_s for request in requests_of_kind(history, kind) if request.ok))


def longest_gap(success_times_s: Iterable[float], begin_s: float, end_s: float) -> Gap:
    """Return the longest gap between successes in the interval from ``begin_s`` to ``end_s``.

    The gaps before the first success and after the last one count too. Times outside the interval are ignored. The
    first gap wins a tie. Raises ValueError if the interval ends before it begins.
    """
    if end_s < begin_s:
        raise ValueError(f"the interval ends at {end_s}, before it begins at {begin_s}")
    boundaries_s = [begin_s, *sorted(time_s for time_s in success_times_s if begin_s <= time_s <= end_s), end_s]
    gaps = (Gap(before, after) for before, after in pairwise(boundaries_s))
    return max(gaps, key=lambda gap: gap.length_s)


def is_steady(success_times_s: Iterable[float], now_s: float, window_s: float, max_gap_s: float) -> bool:
    """Return whether no gap between successes exceeded ``max_gap_s`` in the last ``window_s`` seconds."""
    return longest_gap(success_times_s, now_s - window_s, now_s).length_s <= max_gap_s


def is_keeping_up(history: Iterable[Request], now_s: float, window_s: float, limit_s: float) -> bool:
    """Return whether the cluster keeps up with the load.

    A request is timely if it succeeds within ``limit_s`` of its scheduled start. Some requests may be late or fail,
    but consecutive timely requests must be scheduled at most ``limit_s`` apart. The examined period lasts
    ``window_s``. It ends ``limit_s`` before now, because later requests may still turn out to be timely.
    """
    timely_starts_s = [
        request.intended_s for request in history if request.ok and request.ended_s - request.intended_s <= limit_s
    ]
    return is_steady(timely_starts_s, now_s - limit_s, window_s, limit_s)


def percentile(values: Sequence[float], percent: float) -> float | None:
    """Return a percentile by the nearest-rank method, or None if there are no values."""
    if not values:
        return None
    rank = max(1, math.ceil(len(values) * percent / 100))
    return sorted(values)[rank - 1]


def round_up(value: float, digits: int = 1) -> float:
    """Round a number up, so that a printed result is never better than the measured one."""
    scale: int = 10**digits
    # The subtraction keeps floating-point error from turning 0.3 into 0.4.
    return math.ceil(value * scale - 1e-9) / scale


def format_seconds(value_s: float | None) -> str:
    """Format a duration for display, rounded up."""
    if value_s is None:
        return "–"
    return f"{round_up(value_s * 1000, 0):.0f} ms" if value_s < 1 else f"{round_up(value_s):.1f} s"


def path_statistics(
    name: str,
    requests: History,
    begin_s: float,
    end_s: float,
    first_fault_s: float | None = None,
    final_keys: Collection[str] | None = None,
) -> PathStatistics:
    """Return the statistics of one path (a type of request, such as ``read page``) between ``begin_s`` and ``end_s``.

    ``final_keys``: the keys of the writes that were found in the data at the end of the drill. It is None if the data
    could not be read, or if the path does not write.
    """
    outcomes = Counter(request.outcome for request in requests)
    latencies_s = [request.ended_s - request.intended_s for request in requests if request.ok]
    success_times_s = tuple(sorted(request.ended_s for request in requests if request.ok))
    gap = longest_gap(success_times_s, begin_s, end_s)
    took_effect = lost = None
    if final_keys is not None:
        writes = requests_of_kind(requests, RequestKind.WRITE)
        took_effect = sum(write.key in final_keys for write in writes if write.outcome is Outcome.INDETERMINATE)
        lost = sum(write.key not in final_keys for write in writes if write.ok)
    return PathStatistics(
        name=name,
        acknowledged=outcomes[Outcome.OK],
        failed=outcomes[Outcome.FAIL],
        indeterminate=outcomes[Outcome.INDETERMINATE],
        took_effect=took_effect,
        lost=lost,
        longest_gap_s=round_up(gap.length_s, DECIMAL_PLACES),
        gap_from_s=gap.from_s,
        recovered_s=recovery_time_s(success_times_s, begin_s, first_fault_s, end_s),
        p50_s=_round_up_optional(percentile(latencies_s, 50)),
        p99_s=_round_up_optional(percentile(latencies_s, 99)),
        p999_s=_round_up_optional(percentile(latencies_s, 99.9)),
    )


def _round_up_optional(value: float | None) -> float | None:
    return None if value is None else round_up(value, DECIMAL_PLACES)


def recovery_time_s(
    success_times_s: tuple[float, ...], begin_s: float, first_fault_s: float | None, end_s: float
) -> float | None:
    """Return the time from the first fault to the success that ended the longest gap after that fault.

    Returns 0 if the gap is too short to count as an interruption: at most `MAX_NORMAL_GAP_S`, or at most twice the
    longest gap before the fault. Returns None if there was no fault, or no success after the gap.
    """
    if first_fault_s is None or not begin_s <= first_fault_s <= end_s:
        return None
    gap = longest_gap(success_times_s, first_fault_s, end_s)
    baseline_gap_s = longest_gap(success_times_s, begin_s, first_fault_s).length_s
    if gap.length_s <= max(MAX_NORMAL_GAP_S, 2 * baseline_gap_s):
        return 0.0
    return round_up(gap.to_s - first_fault_s, DECIMAL_PLACES) if gap.to_s in success_times_s else None

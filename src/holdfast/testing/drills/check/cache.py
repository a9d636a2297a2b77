"""The rule for a cache: it may only lose writes that it acknowledged close to the start of a failure."""

import math
from collections.abc import Iterable, Sequence

from holdfast.testing.drills.check.messages import format_time, make_result, unknown_result
from holdfast.testing.drills.check.values import CacheHistory
from holdfast.testing.drills.history import Outcome, Request
from holdfast.testing.drills.record import CheckResult

RULE = "cache lost"


def check_cache(history: CacheHistory) -> tuple[CheckResult, ...]:
    """Check that every acknowledged key survives, unless it was acknowledged close to the start of a failure.

    "Close" means within ``history.bound_s`` of the start, for two reasons:

    - A write just before the start may not be replicated yet, so it is lost with the primary.
    - A primary that is cut off together with its clients still accepts writes until it notices the partition.

    Losing a write that was acknowledged later than that is a violation, even if the failure was still going on. If
    such losses were tolerated, a split brain would never be detected.
    """
    if history.final_keys is None:
        return (unknown_result(RULE, "The keys of the cache could not be read at the end of the drill."),)
    acked_writes = [write for write in history.writes if write.outcome is Outcome.OK]
    if not acked_writes:
        return (unknown_result(RULE, "No write to the cache was acknowledged."),)
    lost_writes = [write for write in acked_writes if write.key not in history.final_keys]
    violations = [
        _describe_lost_write(write, history)
        for write in lost_writes
        if abs(age_at_failure_s(write, history.failures_s)) > history.bound_s
    ]
    summary = f"{len(lost_writes)} of {len(acked_writes)} acknowledged keys are gone"
    summary += _describe_loss_window(lost_writes, history)
    bound = f"{history.bound_s:g} s"
    kept_text = f"{summary} (allowed: {bound})."
    broken_text = f"{summary}; {{count}} of them were acknowledged more than {bound} from the start of a failure."
    return (make_result(RULE, violations, kept_text, broken_text),)


def age_at_failure_s(write: Request, failures_s: Iterable[tuple[float, float]]) -> float:
    """Return how long before the start of a failure a write was acknowledged; negative if it was after the start.

    ``failures_s`` has the start and the end of each failure. Failures that ended before the write are ignored. The
    result refers to the remaining failure whose start is nearest to the write, and is infinity if none remains.
    """
    ages_s = [begin_s - write.ended_s for begin_s, end_s in failures_s if write.ended_s <= end_s]
    return min(ages_s, key=abs, default=math.inf)


def _describe_lost_write(write: Request, history: CacheHistory) -> str:
    distance_s = abs(age_at_failure_s(write, history.failures_s))
    timing = f"{distance_s:.3f} s from a failure's start" if math.isfinite(distance_s) else "with no failure after it"
    return f"{write.key}, acknowledged at {format_time(write.ended_s)}, {timing}"


def _describe_loss_window(lost_writes: Sequence[Request], history: CacheHistory) -> str:
    """Describe how long before and after the start of a failure the lost writes were acknowledged."""
    ages_s = [age_at_failure_s(write, history.failures_s) for write in lost_writes]
    before_start_s = [age for age in ages_s if 0 <= age < math.inf]
    after_start_s = [-age for age in ages_s if age < 0]
    parts = [
        f"the oldest {max(before_start_s):.3f} s before a failure" if before_start_s else "",
        f"the latest {max(after_start_s):.3f} s after a failure began" if after_start_s else "",
        f"{ages_s.count(math.inf)} without any failure" if math.inf in ages_s else "",
    ]
    return "".join(f", {part}" for part in parts if part)

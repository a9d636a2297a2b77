"""The rule for a cache: it may only lose writes that it acknowledged close to the start of a failure."""

import math
from collections.abc import Iterable, Sequence

from holdfast.drills.check.messages import format_time, make_result, unknown_result
from holdfast.drills.check.values import CacheHistory
from holdfast.drills.history import Outcome, Request
from holdfast.drills.record import CheckResult

RULE = "cache lost"


def check_cache(history: CacheHistory) -> tuple[CheckResult, ...]:
    """Check that every acknowledged key survives, unless it was acknowledged within the bound of a failure's start.

    The bound applies in both directions. *Before* the start: writes that are not yet replicated are lost with the
    primary. *After* it: a primary that is partitioned off with its clients must refuse them within the bound. Later
    losses are violations even if the failure lasts, or a split brain would never be detected.
    """
    if history.final is None:
        return (unknown_result(RULE, "The keys of the cache could not be read in the end."),)
    acked = [write for write in history.writes if write.outcome is Outcome.OK]
    if not acked:
        return (unknown_result(RULE, "No write to the cache was acknowledged."),)
    lost = [write for write in acked if write.key not in history.final]
    counts = f"{len(lost)} of {len(acked)} acknowledged keys are gone"
    return (
        make_result(
            RULE,
            [
                _describe_lost_write(write, history)
                for write in lost
                if abs(age_at_failure_s(write, history.failures_s)) > history.bound_s
            ],
            f"{counts}{_describe_loss_window(lost, history)} (allowed: {history.bound_s:g} s).",
            f"{counts}{_describe_loss_window(lost, history)}; {{count}} of them farther from the start of a failure "
            f"than the allowed {history.bound_s:g} s.",
        ),
    )


def age_at_failure_s(write: Request, failures_s: Iterable[tuple[float, float]]) -> float:
    """Return how long before the start of a failure a write was acknowledged; negative if it was after the start.

    Uses the failure with the nearest start among those that had not ended yet, since only they can explain the
    loss. Returns infinity if there is none.
    """
    ages_s = [begin_s - write.ended_s for begin_s, end_s in failures_s if write.ended_s <= end_s]
    return min(ages_s, key=abs, default=math.inf)


def _describe_lost_write(write: Request, history: CacheHistory) -> str:
    distance_s = abs(age_at_failure_s(write, history.failures_s))
    timing = f"{distance_s:.3f} s from a failure's start" if math.isfinite(distance_s) else "with no failure after it"
    return f"{write.key}, acknowledged at {format_time(write.ended_s)}, {timing}"


def _describe_loss_window(lost: Sequence[Request], history: CacheHistory) -> str:
    """Describe the measured bound: how far the lost writes reach before and after the start of a failure."""
    ages_s = [age_at_failure_s(write, history.failures_s) for write in lost]
    before = [age for age in ages_s if 0 <= age < math.inf]
    during = [-age for age in ages_s if age < 0]
    parts = [
        f"the oldest {max(before):.3f} s before a failure" if before else "",
        f"the latest {max(during):.3f} s after one had begun" if during else "",
        f"{ages_s.count(math.inf)} without any failure" if math.inf in ages_s else "",
    ]
    summary = ", ".join(part for part in parts if part)
    return f", {summary}" if summary else ""

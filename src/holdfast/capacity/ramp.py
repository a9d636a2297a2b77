"""Choose the request rates to try in the search for the highest rate that is served in time. Pure."""

import math
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass

# The rate grows by this factor until a step fails. The search ends when the limit is known to within `PRECISION`.
GROWTH_FACTOR, PRECISION = 1.6, 1.1
# A single failure may be chance: a rate counts as too high only after this many.
MAX_FAILURES = 3
LOWEST_PER_S = 1.0


@dataclass(frozen=True, slots=True)
class RateStep:
    """A request rate that was held for some seconds. ``kept`` is true if it was served in time.

    ``slow_s`` is the 95th percentile of the latency. ``asking`` is the load generator's share of one processor.
    """

    rate_per_s: float
    kept: bool
    slow_s: float = 0.0
    failed: int = 0
    asking: float = 0.0


def highest_served_rate(steps: Sequence[RateStep]) -> float:
    """Return the highest rate that was served in time; 0 when none was."""
    return max((step.rate_per_s for step in steps if step.kept), default=0.0)


def next_rate(steps: Sequence[RateStep], first_per_s: float) -> float | None:
    """Return the next rate to try (per second), or None when the search is finished."""
    if not steps:
        return first_per_s
    best = highest_served_rate(steps)
    failures = Counter(step.rate_per_s for step in steps if not step.kept and step.rate_per_s > best)
    if not failures:
        return best * GROWTH_FACTOR
    lowest = min(failures)
    if failures[lowest] < MAX_FAILURES:
        return lowest
    if not best:
        return lowest / 2 if lowest / 2 >= LOWEST_PER_S else None
    return None if lowest / best <= PRECISION else math.sqrt(lowest * best)

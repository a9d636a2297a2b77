"""Choose the request rates to try in the search for the highest rate that is served in time."""

import math
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from typing import ClassVar

from holdfast.common.stored_keys import stored_keys

# Each step of the search tries one rate. The rate grows by GROWTH_FACTOR until a step is not served in time. The
# search then bisects, until the lowest failed rate is at most STOP_RATIO times the highest served rate.
GROWTH_FACTOR, STOP_RATIO = 1.6, 1.1
# A step may fail by chance, so a rate counts as too high only after this many failed steps.
MAX_FAILURES = 3
# Until a step succeeds, the search halves the rate. It gives up if the rate would fall below this.
MIN_RATE_PER_S = 1.0


@stored_keys(
    was_served="kept",
    p95_s="slow_s",
    failed_count="failed",
    generator_cpu_share="asking",
    turned_away_count="turned_away",
)
@dataclass(frozen=True, slots=True)
class RateStep:
    """The result of holding one request rate for some seconds.

    - ``was_served``: whether the requests were served in time.
    - ``p95_s``: the 95th percentile of the latency.
    - ``failed_count``: the number of requests that failed. ``turned_away_count`` others were refused by the balancer.
    - ``generator_cpu_share``: the share of one processor that this computer needed to generate the load.
    """

    JSON_KIND: ClassVar[str] = "step"

    rate_per_s: float
    was_served: bool
    p95_s: float = 0.0
    failed_count: int = 0
    generator_cpu_share: float = 0.0
    turned_away_count: int = 0


def highest_served_rate(steps: Sequence[RateStep]) -> float:
    """Return the highest rate that was served in time; 0 when none was."""
    return max((step.rate_per_s for step in steps if step.was_served), default=0.0)


def next_rate(steps: Sequence[RateStep], first_rate_per_s: float) -> float | None:
    """Return the next rate to try (per second), or None when the search is finished."""
    if not steps:
        return first_rate_per_s
    served_rate = highest_served_rate(steps)
    failures = Counter(step.rate_per_s for step in steps if not step.was_served and step.rate_per_s > served_rate)
    if not failures:
        return served_rate * GROWTH_FACTOR
    failed_rate = min(failures)
    if failures[failed_rate] < MAX_FAILURES:
        return failed_rate
    if not served_rate:
        return failed_rate / 2 if failed_rate / 2 >= MIN_RATE_PER_S else None
    if failed_rate / served_rate <= STOP_RATIO:
        return None
    # Bisect at the geometric mean, because the search stops at a ratio of the rates, not at a difference.
    return math.sqrt(failed_rate * served_rate)

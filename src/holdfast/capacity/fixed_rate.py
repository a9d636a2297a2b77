"""What visitors at one rate noticed, whatever happened to the servers meanwhile. Pure."""

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass

from holdfast.drills.statistics import percentile


@dataclass(frozen=True, slots=True)
class Visit:
    """One request: when it was due, and how long it took from then on; None and a ``reason`` if it failed."""

    due_s: float
    took_s: float | None
    reason: str = ""


@dataclass(frozen=True, slots=True)
class Tally:
    """How many requests were made, how many got no good answer (by reason), and how many got theirs late."""

    requests: int
    failed: int
    reasons: dict[str, int]
    late: int
    median_s: float
    slowest_s: float


def tally(visits: Sequence[Visit], limit_s: float) -> Tally:
    """Count visits; ``limit_s``: what is in time."""
    took_s = [each.took_s for each in visits if each.took_s is not None]
    reasons = Counter(each.reason for each in visits if each.took_s is None)
    late, median_s = sum(each > limit_s for each in took_s), percentile(took_s, 50) or 0.0
    return Tally(len(visits), reasons.total(), dict(reasons.most_common()), late, median_s, max(took_s, default=0.0))

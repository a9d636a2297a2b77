"""Statistics of the requests sent at one fixed rate, as visitors experienced them. Pure."""

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass

from holdfast.drills.statistics import percentile


@dataclass(frozen=True, slots=True)
class Visit:
    """One request: its scheduled time, and its latency from then on. A failed one has None and a ``reason``."""

    due_s: float
    latency_s: float | None
    reason: str = ""


@dataclass(frozen=True, slots=True)
class Tally:
    """The numbers of all, failed (also by reason) and late requests, and the latency of the successful ones."""

    requests: int
    failed: int
    reasons: dict[str, int]
    late: int
    median_s: float
    slowest_s: float


def tally_visits(visits: Sequence[Visit], limit_s: float) -> Tally:
    """Summarize visits. A response that took longer than ``limit_s`` is late."""
    latencies_s = [visit.latency_s for visit in visits if visit.latency_s is not None]
    reasons = Counter(visit.reason for visit in visits if visit.latency_s is None)
    late, median_s = sum(latency_s > limit_s for latency_s in latencies_s), percentile(latencies_s, 50) or 0.0
    return Tally(
        len(visits), reasons.total(), dict(reasons.most_common()), late, median_s, max(latencies_s, default=0.0)
    )

"""Statistics of the requests sent at one fixed rate, as visitors experienced them."""

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass

from holdfast.common.stored_keys import stored_keys
from holdfast.testing.drills.clients.shop import TURNED_AWAY
from holdfast.testing.drills.statistics import percentile


@dataclass(frozen=True, slots=True)
class Visit:
    """One request of a simulated visitor.

    ``due_s`` is the time at which the request was scheduled to start, and ``latency_s`` is measured from that time.
    If the request failed, ``latency_s`` is None and ``reason`` says why.
    """

    due_s: float
    latency_s: float | None
    reason: str = ""


@stored_keys(request_count="requests", failed_count="failed", late_count="late", turned_away_count="turned_away")
@dataclass(frozen=True, slots=True)
class Tally:
    """A summary of the requests that were sent at one rate.

    - ``request_count``: the total number of requests.
    - ``failed_count``: the number of requests that failed.
    - ``reasons``: the number of failed requests for each reason, the most frequent reason first.
    - ``late_count``: the number of requests that succeeded, but took longer than the acceptable latency.
    - ``median_s``, ``slowest_s``: the median and the highest latency of the successful requests.
    - ``turned_away_count``: the number of requests that the balancer refused. They neither failed nor succeeded.
    """

    request_count: int
    failed_count: int
    reasons: dict[str, int]
    late_count: int
    median_s: float
    slowest_s: float
    turned_away_count: int = 0

    @property
    def timely_count(self) -> int:
        """The number of requests that succeeded in time."""
        return self.request_count - self.failed_count - self.turned_away_count - self.late_count


def tally_visits(visits: Sequence[Visit], limit_s: float) -> Tally:
    """Summarize visits. A response that took longer than ``limit_s`` is late."""
    latencies_s = [visit.latency_s for visit in visits if visit.latency_s is not None]
    reasons = Counter(visit.reason for visit in visits if visit.latency_s is None)
    late_count = sum(latency_s > limit_s for latency_s in latencies_s)
    turned_away_count = reasons.pop(TURNED_AWAY, 0)
    median_s, slowest_s = percentile(latencies_s, 50) or 0.0, max(latencies_s, default=0.0)
    return Tally(
        len(visits), reasons.total(), dict(reasons.most_common()), late_count, median_s, slowest_s, turned_away_count
    )

"""Render load test results: throughput and bottleneck, first with all hosts, then with each host stopped in turn."""

from collections.abc import Iterable, Iterator

from holdfast.cli.page import BLANK, Line, as_page, make_line
from holdfast.testing.load.bottleneck import GENERATOR_LIMIT
from holdfast.testing.load.crowd import IN_TIME_S, Crowd
from holdfast.testing.load.fixed_rate import Tally
from holdfast.testing.load.measure import Capacity


@as_page
def capacity_lines(
    capacities: Iterable[Capacity], workload: str, limit_s: float, crowd: Crowd | None = None
) -> Iterator[Line]:
    """Render the measured capacities; the first one must be the measurement with all hosts.

    ``workload`` describes the requests, and ``limit_s`` is the latency limit.
    """
    baseline, *degraded_capacities = capacities
    full_rate_per_s = baseline.rate_per_s
    conditions = f"{workload}; 95 % of the requests are answered within {limit_s * 1000:g} ms"
    yield make_line((f"{full_rate_per_s:.0f} requests a second", "bold"), f" are served in time ({conditions})")
    yield make_line(
        f"a request takes {baseline.request_ms:.1f} ms of processor time, summed over all hosts", indent=2
    )
    yield from _bottleneck_lines(baseline)
    if crowd:
        yield from _crowd_lines(crowd, full_rate_per_s)
    for capacity in degraded_capacities:
        share = f" ({capacity.rate_per_s / full_rate_per_s:.0%} of the full capacity)" if full_rate_per_s else ""
        summary = f"without host {capacity.stopped_host}: {capacity.rate_per_s:.0f} requests a second"
        yield BLANK
        yield make_line((summary, "bold"), share)
        yield from _bottleneck_lines(capacity)


@as_page
def tally_lines(tally: Tally, workload: str, limit_s: float) -> Iterator[Line]:
    """Render the failures and latencies of a test that sent requests at a fixed rate.

    ``tally`` holds the test's counts, ``workload`` describes the requests, and ``limit_s`` is the latency limit.
    """
    yield make_line((f"{tally.failed_count:,} of {tally.request_count:,} requests failed", "bold"), f" ({workload})")
    for reason, count in tally.reasons.items():
        yield make_line(f"{count:,}: {reason}", indent=4, hang=2)
    if tally.turned_away_count:
        yield make_line(f"{tally.turned_away_count:,} requests were turned away, because the site was busy", indent=2)
    if tally.timely_count or tally.late_count:
        median, slowest = f"{tally.median_s * 1000:.0f} ms", f"{tally.slowest_s:.1f} s"
        yield make_line(f"{tally.late_count:,} other requests took longer than {limit_s * 1000:g} ms", indent=2)
        yield make_line(f"half were answered within {median}, the slowest after {slowest}", indent=2)


def _crowd_lines(crowd: Crowd, capacity_per_s: float) -> Iterator[Line]:
    yield BLANK
    title = f"a crowd of {crowd.rate_per_s / capacity_per_s:.2g} times as many"
    yield make_line((title, "bold"), f": {crowd.describe()}", hang=2)
    for reason, count in crowd.visitors.reasons.items():
        yield make_line(f"{count:,}: {reason}", indent=4, hang=2)
    if late_count := crowd.visitors.late_count:
        yield make_line(f"{late_count:,} visitors waited longer than {IN_TIME_S:g} s for their page", indent=2)
    if buyers := crowd.buyers:
        placed = f"{buyers.timely_count + buyers.late_count:,} of {buyers.request_count:,} orders were placed"
        times = f"half within {buyers.median_s * 1000:.0f} ms, the slowest after {buyers.slowest_s:.1f} s"
        yield make_line(f"buyers: {placed}; {times}", indent=2, hang=2)
    else:
        yield make_line("there were no buyers: orders are placed only in the sample shop", indent=2, hang=2)
    if crowd.generator_cpu_share >= GENERATOR_LIMIT:
        yield make_line(("this computer is too slow for such a crowd, and delayed it", "yellow"), indent=2, hang=2)


def _bottleneck_lines(capacity: Capacity) -> Iterator[Line]:
    yield make_line("bottleneck: ", (capacity.bottleneck.description, "yellow"), indent=2, hang=2)
    for evidence in capacity.bottleneck.evidence:
        yield make_line(evidence, indent=4, hang=2)
    if capacity.bottleneck.remedy:
        yield make_line(f"→ {capacity.bottleneck.remedy}", indent=4, hang=2)

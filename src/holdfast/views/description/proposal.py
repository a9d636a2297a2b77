"""The chapters that follow from the customer's answers: load, capacity, alternatives and costs."""

from collections.abc import Iterator
from math import isinf, log

from holdfast.design.planning.proposal import Alternative, Proposal
from holdfast.design.planning.size import MAX_CPU_LOAD, MAX_DISK_USAGE
from holdfast.design.planning.units import format_estimate, format_months, format_rough_duration
from holdfast.views.report.markdown import bullets, escape_markdown, table
from holdfast.views.text import capitalize_first, counted

HORIZON_MONTHS = 36


def format_price(proposal: Proposal, price: float) -> str:
    """Return a price with its currency."""
    return proposal.prices.money(price)


def describe_outage_length(length_s: float) -> str:
    """Describe the length of an outage; an infinite length means that it lasts until a repair."""
    return "until it is repaired" if isinf(length_s) else f"up to {format_rough_duration(length_s)}"


def capacity_per_s(cluster: Alternative) -> float:
    """Return the requests per second that the weakest group of servers can handle."""
    return min(size.capacity_per_s for size in cluster.sizes)


def load_chapter(proposal: Proposal) -> Iterator[str]:
    """Yield the load estimate and its factors."""
    estimate = proposal.load
    yield (
        f"The busiest minutes of the busiest day bring about {format_estimate(estimate.today_per_s)} "
        f"requests a second today, and {format_estimate(estimate.planned_per_s)} "
        f"in {format_months(proposal.answers.traffic_horizon_s)}. The estimate has these factors:"
    )
    yield table(("Factor", "Meaning"), estimate.factors)


def capacity_chapter(proposal: Proposal) -> Iterator[str]:
    """Yield the size of the servers, their headroom, and when to grow."""
    if not (cluster := proposal.cluster):
        yield "No server in the price table is large enough for this load on the hosts of this cluster."
        return
    for size in cluster.sizes:
        yield f"**{escape_markdown(str(size))}**"
        yield bullets(escape_markdown(f"{capitalize_first(item)}: {reason}.") for item, reason in size.reasons)
    max_per_s, estimate = capacity_per_s(cluster), proposal.load
    weakest = min(cluster.sizes, key=lambda size: size.capacity_per_s)
    servers = f"{weakest.role} server{'s' * (weakest.count > 1)}".strip()
    limit = f", limited by the {servers}" if weakest.role else ""
    today, planned = (_format_share(rate / max_per_s) for rate in (estimate.today_per_s, estimate.planned_per_s))
    yield (
        f"**Headroom.** The cluster can take about {format_estimate(max_per_s)} requests a second{limit}. "
        f"Today's peak uses {today} of that, and the planned peak {planned}. No server was measured for this."
    )
    largest = weakest.server.processors == max(server.processors for server in proposal.prices.servers)
    advice = "There is no larger server in the price table, so plan again" if largest else "Move to larger servers"
    mention_writes = bool(proposal.answers.databases) and "standby" not in weakest.role
    yield (
        f"**When to grow.** {advice} when peaks exceed {format_estimate(max_per_s)} requests a second; "
        f"the processors are then {MAX_CPU_LOAD:.0%} busy. "
        f"{_forecast_growth(max_per_s / estimate.today_per_s, proposal.answers.growth)} "
        f"Enlarge a disk when it is {MAX_DISK_USAGE:.0%} full."
        + " More servers help the application, but do not speed up writes to the database."
        * mention_writes
    )


def _format_share(fraction: float) -> str:
    return f"{fraction:.0%}" if fraction >= 0.01 else "less than 1%"


def _forecast_growth(headroom: float, growth: float) -> str:
    """Describe when traffic will reach ``headroom`` times today's, if it is multiplied by ``growth`` each year."""
    if growth <= 1 or (months_left := 12 * log(headroom) / log(growth)) > HORIZON_MONTHS:
        return f"At the expected growth, such peaks are more than {HORIZON_MONTHS // 12} years away."
    return f"At the expected growth, such peaks are about {counted(max(1, round(months_left)), 'month')} away."


def alternatives_chapter(proposal: Proposal) -> Iterator[str]:
    """Yield a comparison of the alternatives, with the drawbacks of each."""
    rows = (
        (
            capitalize_first(option.name) + (" (this design)" if option == proposal.cluster else ""),
            format_price(proposal, option.monthly),
            counted(option.hours, "hour"),
            describe_outage_length(option.outage_s),
            capitalize_first(
                "; ".join(reason for _, reason in option.misses) or _describe_drawback(proposal, option)
            ),
        )
        for option in proposal.alternatives
    )
    yield table(("Alternative", "Price a month", "Work a month", "Outage if a server fails", "Against it"), rows)
    others = (option for option in proposal.alternatives if option != proposal.cluster)
    yield bullets(
        f"**{escape_markdown(capitalize_first(option.name))}.** "
        f"*Survives:* {escape_markdown(option.survives)} *Work:* {escape_markdown(option.work)}"
        for option in others
    )


def _describe_drawback(proposal: Proposal, alternative: Alternative) -> str:
    if not proposal.cluster or alternative == proposal.cluster:
        return ""
    if alternative.tight(proposal.answers):
        return "it meets your limit for outages with little margin"
    extra_cost = alternative.monthly - proposal.cluster.monthly
    if extra_cost > 0:
        cheaper = alternative.with_work(proposal.prices) < proposal.cluster.with_work(proposal.prices)
        return f"it costs {format_price(proposal, extra_cost)} more{', but saves more than that in wages' * cheaper}"
    return "it takes more work" if alternative.hours > proposal.cluster.hours else "nothing in your goals"


def costs_chapter(proposal: Proposal) -> Iterator[str]:
    """Yield the monthly bill."""
    if cluster := proposal.cluster:
        items = (*cluster.costs, ("total", cluster.monthly))
        yield table(
            ("Item", "A month"), ((capitalize_first(item), format_price(proposal, price)) for item, price in items), 1
        )
        yield (
            f"That is {format_price(proposal, 12 * cluster.monthly)} a year, "
            f"at the prices of {proposal.prices.date} in `prices.yaml`; get quotes before you decide. "
            "It excludes tax, traffic fees, the move, and the wages for "
            f"about {cluster.hours} hours a month. {escape_markdown(cluster.work)}"
        )

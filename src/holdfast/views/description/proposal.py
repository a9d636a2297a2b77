"""The chapters that follow from the customer's answers: load, capacity, alternatives and costs."""

from collections.abc import Iterator
from math import isinf, log

from holdfast.design.planning.proposal import Alternative, Proposal
from holdfast.design.planning.size import DISK_FULL, FULL
from holdfast.design.planning.units import amount, months, rounded
from holdfast.views.report.markdown import bullets, plain, table
from holdfast.views.text import capital, counted

HORIZON_MONTHS = 36


def money(proposal: Proposal, price: float) -> str:
    """Return a price with its currency."""
    return proposal.prices.money(price)


def outage_length(length_s: float) -> str:
    """Describe the length of an outage; an infinite length means that it lasts until a repair."""
    return "until it is repaired" if isinf(length_s) else f"up to {amount(length_s)}"


def capacity_per_s(cluster: Alternative) -> float:
    """Return the requests per second that the weakest group of servers can handle."""
    return min(size.capacity_per_s for size in cluster.sizes)


def load(proposal: Proposal) -> Iterator[str]:
    """Yield the load estimate and its factors."""
    estimate = proposal.load
    yield (
        f"The busiest minutes of the busiest day bring about {rounded(estimate.today_per_s)} requests a second "
        f"today, and {rounded(estimate.planned_per_s)} in {months(proposal.answers.traffic_horizon_s)}. "
        "The estimate has these factors:"
    )
    yield table(("Factor", "Meaning"), estimate.factors)


def capacity(proposal: Proposal) -> Iterator[str]:
    """Yield the size of the servers, their headroom, and when to grow."""
    if not (cluster := proposal.cluster):
        yield "No server in the price table is large enough for this load on the hosts of this cluster."
        return
    for size in cluster.sizes:
        yield f"**{plain(str(size))}**"
        yield bullets(plain(f"{capital(item)}: {reason}.") for item, reason in size.reasons)
    max_per_s, estimate = capacity_per_s(cluster), proposal.load
    weakest = min(cluster.sizes, key=lambda size: size.capacity_per_s)
    servers = f"{weakest.role} server{'s' * (weakest.count > 1)}".strip()
    limit = f", limited by the {servers}" if weakest.role else ""
    today, planned = (_share(rate / max_per_s) for rate in (estimate.today_per_s, estimate.planned_per_s))
    yield (
        f"**Headroom.** The cluster can take about {rounded(max_per_s)} requests a second{limit}. Today's peak uses "
        f"{today} of that, and the planned peak {planned}. No server was measured for this."
    )
    largest = weakest.server.processors == max(server.processors for server in proposal.prices.servers)
    advice = "There is no larger server in the price table, so plan again" if largest else "Move to larger servers"
    mention_writes = bool(proposal.answers.databases) and "standby" not in weakest.role
    yield (
        f"**When to grow.** {advice} when peaks exceed {rounded(max_per_s)} requests a second; the processors are "
        f"then {FULL:.0%} busy. {_when(max_per_s / estimate.today_per_s, proposal.answers.growth)} "
        f"Enlarge a disk when it is {DISK_FULL:.0%} full."
        + " More servers help the application, but do not speed up writes to the database."
        * mention_writes
    )


def _share(fraction: float) -> str:
    return f"{fraction:.0%}" if fraction >= 0.01 else "less than 1%"


def _when(headroom: float, growth: float) -> str:
    """Describe when traffic will reach ``headroom`` times today's, if it is multiplied by ``growth`` each year."""
    if growth <= 1 or (months_left := 12 * log(headroom) / log(growth)) > HORIZON_MONTHS:
        return f"At the expected growth, such peaks are more than {HORIZON_MONTHS // 12} years away."
    return f"At the expected growth, such peaks are about {counted(max(1, round(months_left)), 'month')} away."


def alternatives(proposal: Proposal) -> Iterator[str]:
    """Yield a comparison of the alternatives, with the drawbacks of each."""
    rows = (
        (
            capital(option.name) + (" (this design)" if option == proposal.cluster else ""),
            money(proposal, option.monthly),
            counted(option.hours, "hour"),
            outage_length(option.outage_s),
            capital("; ".join(reason for _, reason in option.misses) or _no_miss(proposal, option)),
        )
        for option in proposal.alternatives
    )
    yield table(("Alternative", "Price a month", "Work a month", "Outage if a server fails", "Against it"), rows)
    others = (option for option in proposal.alternatives if option != proposal.cluster)
    yield bullets(
        f"**{plain(capital(option.name))}.** *Survives:* {plain(option.survives)} *Work:* {plain(option.work)}"
        for option in others
    )


def _no_miss(proposal: Proposal, alternative: Alternative) -> str:
    if not proposal.cluster or alternative == proposal.cluster:
        return ""
    if alternative.tight(proposal.answers):
        return "it meets your limit for outages with little margin"
    extra_cost = alternative.monthly - proposal.cluster.monthly
    if extra_cost > 0:
        cheaper = alternative.with_work(proposal.prices) < proposal.cluster.with_work(proposal.prices)
        return f"it costs {money(proposal, extra_cost)} more{', but saves more than that in wages' * cheaper}"
    return "it takes more work" if alternative.hours > proposal.cluster.hours else "nothing in your goals"


def costs(proposal: Proposal) -> Iterator[str]:
    """Yield the monthly bill."""
    if cluster := proposal.cluster:
        items = (*cluster.costs, ("total", cluster.monthly))
        yield table(("Item", "A month"), ((capital(item), money(proposal, price)) for item, price in items), 1)
        yield (
            f"That is {money(proposal, 12 * cluster.monthly)} a year, at the prices of {proposal.prices.date} in "
            "`prices.yaml`; get quotes before you decide. It excludes tax, traffic fees, the move, and the wages for "
            f"about {cluster.hours} hours a month. {plain(cluster.work)}"
        )

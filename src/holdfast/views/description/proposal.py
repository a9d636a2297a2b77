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
    """Return how long an outage lasts, which may be until a repair."""
    return "until it is repaired" if isinf(length_s) else f"up to {amount(length_s)}"


def capacity_per_s(cluster: Alternative) -> float:
    """Return the requests a second that the weakest group of servers can take."""
    return min(each.capacity_per_s for each in cluster.sizes)


def load(proposal: Proposal) -> Iterator[str]:
    """Yield the estimate with its factors."""
    found = proposal.load
    yield (
        f"The busiest minutes of the busiest day bring about {rounded(found.today_per_s)} requests a second today, "
        f"and {rounded(found.planned_per_s)} in {months(proposal.answers.traffic_horizon_s)}. The estimate has "
        "these factors:"
    )
    yield table(("Factor", "Meaning"), found.factors)


def capacity(proposal: Proposal) -> Iterator[str]:
    """Yield the size of the servers, their headroom, and when to grow."""
    if not (cluster := proposal.cluster):
        yield "No server in the price table is large enough for this load on the hosts of this cluster."
        return
    for size in cluster.sizes:
        yield f"**{plain(str(size))}**"
        yield bullets(plain(f"{capital(what)}: {why}.") for what, why in size.reasons)
    most, found = capacity_per_s(cluster), proposal.load
    weakest = min(cluster.sizes, key=lambda each: each.capacity_per_s)
    servers = f"{weakest.role} server{'s' * (weakest.count > 1)}".strip()
    limit = f", limited by the {servers}" if weakest.role else ""
    today, planned = (_share(each / most) for each in (found.today_per_s, found.planned_per_s))
    yield (
        f"**Headroom.** The cluster can take about {rounded(most)} requests a second{limit}. Today's peak uses "
        f"{today} of that, and the planned peak {planned}. No server was measured for this."
    )
    largest = weakest.server.processors == max(each.processors for each in proposal.prices.servers)
    how = "There is no larger server in the price table, so plan again" if largest else "Move to larger servers"
    more = bool(proposal.answers.databases) and "standby" not in weakest.role
    yield (
        f"**When to grow.** {how} when peaks exceed {rounded(most)} requests a second; the processors are then "
        f"{FULL:.0%} busy. {_when(most / found.today_per_s, proposal.answers.growth)} "
        f"Enlarge a disk when it is {DISK_FULL:.0%} full."
        + " More servers help the application, but do not speed up writes to the database."
        * more
    )


def _share(part: float) -> str:
    return f"{part:.0%}" if part >= 0.01 else "less than 1%"


def _when(room: float, growth: float) -> str:
    """Say when traffic will be ``room`` times today's, if each year multiplies it by ``growth``."""
    if growth <= 1 or (away := 12 * log(room) / log(growth)) > HORIZON_MONTHS:
        return f"At the expected growth, such peaks are more than {HORIZON_MONTHS // 12} years away."
    return f"At the expected growth, such peaks are about {counted(max(1, round(away)), 'month')} away."


def alternatives(proposal: Proposal) -> Iterator[str]:
    """Yield the other ways side by side, and what speaks against each."""
    rows = (
        (
            capital(each.name) + (" (this design)" if each == proposal.cluster else ""),
            money(proposal, each.monthly),
            counted(each.hours, "hour"),
            outage_length(each.outage_s),
            capital("; ".join(why for _, why in each.misses) or _no_miss(proposal, each)),
        )
        for each in proposal.alternatives
    )
    yield table(("Alternative", "Price a month", "Work a month", "Outage if a server fails", "Against it"), rows)
    others = (each for each in proposal.alternatives if each != proposal.cluster)
    yield bullets(
        f"**{plain(capital(each.name))}.** *Survives:* {plain(each.survives)} *Work:* {plain(each.work)}"
        for each in others
    )


def _no_miss(proposal: Proposal, alternative: Alternative) -> str:
    if not proposal.cluster or alternative == proposal.cluster:
        return ""
    if alternative.tight(proposal.answers):
        return "it meets your limit for outages with little margin"
    more = alternative.monthly - proposal.cluster.monthly
    if more > 0:
        cheaper = alternative.with_work(proposal.prices) < proposal.cluster.with_work(proposal.prices)
        return f"it costs {money(proposal, more)} more{', but saves more than that in wages' * cheaper}"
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

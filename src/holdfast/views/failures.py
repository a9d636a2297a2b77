"""Describe the cost of each failure, grouping failures that cost the same."""

from collections.abc import Iterable, Iterator, Mapping

from holdfast.design.failures import Cost
from holdfast.model.grouping import grouped
from holdfast.model.outage import LASTING, Impact, Outage
from holdfast.views.page import BLANK, Line, Page, say
from holdfast.views.text import listed

# The most failures to name in one group.
NAMES = 8
IMPACTS = {
    Impact.CACHE: "requests that depend on the cache fail",
    Impact.UPLOADS: "uploaded files are unavailable",
    Impact.SOME_VISITORS: "some visitors cannot reach the service",
    Impact.DATABASE: "requests that use the database fail",
    Impact.EVERYBODY: "the service is unreachable",
}
READS = "While the database has no leader, reads fail too. Only those sent to DATABASE_REPLICA_URL may still succeed."


def failure_lines(singles: Iterable[Cost], doubles: Iterable[Cost], remedy: str) -> Page:
    """Render the cost of each single failure, and of the double failures that cost more than their two parts."""
    single_costs, double_costs = tuple(singles), tuple(doubles)
    lines = [
        say(("When one thing fails", "bold")),
        *_groups(single_costs),
        BLANK,
        say(("When two fail at once, besides what each costs alone", "bold")),
        *_groups(worse(single_costs, double_costs)),
    ]
    if any(Impact.DATABASE in cost.noticed for cost in single_costs):
        lines += [BLANK, say(READS)]
    return Page((*lines, *([BLANK, say((f"→ {remedy}", "cyan"))] if remedy else [])))


def worse(singles: Iterable[Cost], doubles: Iterable[Cost]) -> Iterator[Cost]:
    """Yield the cost of each double failure, reduced to the lasting outages that neither failure causes alone."""
    alone = {cost.failure.name: cost.outages for cost in singles}
    for cost in doubles:
        parts = [alone[name] for name in cost.failure.parts]
        extra_outages = {
            name: outage
            for name, outage in cost.outages.items()
            if outage.lasts and not any(part.get(name, outage).lasts and name in part for part in parts)
        }
        if extra_outages:
            yield Cost(cost.failure, extra_outages)


def _groups(costs: Iterable[Cost]) -> Iterator[Line]:
    groups = alike(costs)
    if not groups:
        yield say("  nothing more")
    for outages, names in groups.items():
        yield say("  ", (names, "bold"), hang=4)
        for name, outage in outages:
            yield say(f"{name}: {outage_words(outage)}", indent=4, hang=2)
        if not outages:
            yield say("nobody notices", indent=4)


def alike(costs: Iterable[Cost]) -> Mapping[tuple[tuple[str, Outage], ...], str]:
    """Map each distinct set of outages to the formatted names of the failures that cause it."""
    groups = grouped((tuple(cost.outages.items()), cost.failure.name) for cost in costs)
    return {outages: listed(names, NAMES) for outages, names in groups.items()}


def outage_words(outage: Outage) -> str:
    """Describe an outage: its effect, its duration and any possible data loss."""
    how_long = "until repaired" if outage.lasts else f"up to {outage.seconds:g} s"
    lost = f"; {outage.lost} may be lost" if outage.lost else ""
    return f"{outage.what} ({how_long}){lost}"


def noticed_words(cost: Cost) -> str:
    """Describe a failure's effects on visitors, the longest first. Short outages are omitted beside a lasting one."""
    phrases = (
        f"{IMPACTS[impact]} {'until the failure is repaired' if seconds == LASTING else f'for up to {seconds:g} s'}"
        for impact, seconds in reversed(tuple(cost.noticed.items()))
        if seconds == LASTING or cost.noticed_s < LASTING
    )
    return "; ".join(phrases) or "visitors notice nothing"

"""What each failure costs, in words; those that cost the same stand together."""

from collections.abc import Iterable, Iterator, Mapping

from holdfast.design.failures import Cost
from holdfast.model.grouping import grouped
from holdfast.model.outage import LASTING, Impact, Outage
from holdfast.views.page import BLANK, Line, Page, say
from holdfast.views.text import listed

# So many are named of those that cost the same.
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
    """Return what each single failure costs, and those of two at once that cost more than both alone."""
    one, two = tuple(singles), tuple(doubles)
    lines = [
        say(("When one thing fails", "bold")),
        *_groups(one),
        BLANK,
        say(("When two fail at once, besides what each costs alone", "bold")),
        *_groups(worse(one, two)),
    ]
    if any(Impact.DATABASE in each.noticed for each in one):
        lines += [BLANK, say(READS)]
    return Page((*lines, *([BLANK, say((f"→ {remedy}", "cyan"))] if remedy else [])))


def worse(singles: Iterable[Cost], doubles: Iterable[Cost]) -> Iterator[Cost]:
    """Yield the costs of two failures that neither of them has alone."""
    alone = {each.failure.name: each.outages for each in singles}
    for each in doubles:
        parts = [alone[name] for name in each.failure.parts]
        own = {
            name: outage
            for name, outage in each.outages.items()
            if outage.lasts and not any(part.get(name, outage).lasts and name in part for part in parts)
        }
        if own:
            yield Cost(each.failure, own)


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
    """Return the failures that cost the same, in words, by what they cost."""
    groups = grouped((tuple(each.outages.items()), each.failure.name) for each in costs)
    return {outages: listed(names, NAMES) for outages, names in groups.items()}


def outage_words(outage: Outage) -> str:
    """Return what does not work, for how long, and what may be lost."""
    how_long = "until repaired" if outage.lasts else f"up to {outage.seconds:g} s"
    lost = f"; {outage.lost} may be lost" if outage.lost else ""
    return f"{outage.what} ({how_long}){lost}"


def noticed_words(cost: Cost) -> str:
    """Return what visitors notice of a failure, the longest first; beside a lasting outage, seconds do not count."""
    found = (
        f"{IMPACTS[impact]} {'until the failure is repaired' if seconds == LASTING else f'for up to {seconds:g} s'}"
        for impact, seconds in reversed(tuple(cost.noticed.items()))
        if seconds == LASTING or cost.noticed_s < LASTING
    )
    return "; ".join(found) or "visitors notice nothing"

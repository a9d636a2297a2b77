"""A proposal on the terminal: the load, the alternatives side by side, and last the verdict."""

from collections.abc import Iterator
from math import isinf

from rich.text import Text

from holdfast.design.planning.alternatives import PLACE_S
from holdfast.design.planning.answers import Money
from holdfast.design.planning.proposal import Alternative, Proposal
from holdfast.design.planning.units import amount, rounded
from holdfast.design.planning.verdict import closest, guessed
from holdfast.views.page import BLANK, Line, Page, columns, say
from holdfast.views.text import joined


def proposal_lines(found: Proposal) -> Page:
    """Return all that `holdfast init` has to say."""
    weighed = (*_needs(found), BLANK, *_alternatives(found), BLANK) if found.alternatives else (*_needs(found), BLANK)
    verdict = _recommendation(found, found.cluster) if found.cluster and not found.refusals else _refusals(found)
    return Page((*weighed, *verdict, BLANK))


def _needs(found: Proposal) -> Iterator[Line]:
    (traffic, _), *factors = found.load.factors
    steps = " ".join(f"{figure} {meaning}" for figure, meaning in factors)
    result = f"{rounded(found.load.planned_per_s)} requests a second"
    yield say((f"For {found.answers}", "bold"))
    yield say(f"Load: {traffic} {steps} = {result}.", indent=2, hang=2)
    if found.assumptions:
        yield say("Assumed: " + "; ".join(f"{key}: {value}" for key, value in found.assumptions), indent=2, hang=2)


def _alternatives(found: Proposal) -> Iterator[Line]:
    heads = (
        ("", found.prices.currency, "work", "a server", "down"),
        ("", "a month", "a month", "dies", "a year", "misses"),
    )
    rows = [_row(each, each == found.cluster and not found.refusals) for each in found.alternatives]
    yield say(("Alternatives", "bold"), " (Holdfast builds the clusters)")
    yield from columns([*([Text(each, "dim") for each in head] for head in heads), *rows], indent=2)
    place = amount(PLACE_S[found.answers.hosting])
    legend = f"Estimates, with prices of {found.prices.date}. They assume that the site is down for {place} a year."
    yield say((legend, "dim"), indent=2)
    yield BLANK
    told: set[str] = set()
    for each in found.alternatives:
        work = "" if each.work in told else f" {each.work}"
        told.add(each.work)
        survives = each.survives[0].lower() + each.survives[1:]
        yield say((each.name, "bold"), f": survives {survives}{work}", indent=2, hang=2)


def _row(each: Alternative, chosen: bool) -> list[Text]:
    outage = "stays down" if isinf(each.outage_s) else amount(each.outage_s)
    times = (it.replace(" minutes", " min").replace(" hours", " h") for it in (outage, amount(each.downtime_s)))
    cells = (each.name, f"{each.monthly:,}", f"{each.hours} h", *times, ", ".join(dict(each.misses)) or "nothing")
    return [Text(cell, "bold" if chosen else "") for cell in cells]


def _recommendation(found: Proposal, cluster: Alternative) -> Iterator[Line]:
    price = Money(cluster.monthly, found.prices.currency)
    yield say((f"A {cluster.name} meets your goals, for about {price} a month", "bold"))
    yield from (say(str(each), indent=2, hang=2) for each in cluster.sizes)
    yield say("Costs: " + ", ".join(f"{item} {cost:,}" for item, cost in cluster.costs), indent=2, hang=2)
    total, hour = (Money(it, found.prices.currency) for it in (cluster.with_work(found.prices), found.prices.hour))
    yield say(f"With {cluster.hours} hours of work at {hour}, it comes to {total}.", indent=2, hang=2)
    if guesses := guessed(found.answers):
        yield say(f"This is provisional: Holdfast had to guess {joined(guesses)}.", indent=2, hang=2)
    yield BLANK
    yield say(("Before you decide", "bold"))
    yield from (say(f"- {each}", indent=2, hang=2) for each in found.advice)


def _refusals(found: Proposal) -> Iterator[Line]:
    for index, each in enumerate(found.refusals):
        yield say((f"{'And' if index else 'Holdfast does not fit you,'} because {each.because}.", "bold"))
        yield say(f"Instead: {each.instead}", indent=2)
    if other := closest(found):
        yield from (BLANK, say(other))

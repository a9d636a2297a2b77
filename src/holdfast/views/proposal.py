"""A proposal on the terminal: the load, the alternatives side by side, and last the verdict."""

import shlex
from collections.abc import Iterator, Sequence
from math import isinf

from rich.text import Text

from holdfast.design.planning.alternatives import PLACE_S
from holdfast.design.planning.answers import Hosting, Money
from holdfast.design.planning.proposal import Alternative, Proposal, Remedy
from holdfast.design.planning.reading import assumptions, in_words
from holdfast.design.planning.units import amount, rounded
from holdfast.design.planning.verdict import other_way
from holdfast.views.page import BLANK, Line, Page, columns, say
from holdfast.views.text import capital, counted


def proposal_lines(found: Proposal) -> Page:
    """Return all that `holdfast init` has to say."""
    weighed = (*_needs(found), BLANK) if found.advice else ()
    compared = (*_alternatives(found), BLANK) if found.alternatives else ()
    verdict = _recommendation(found, found.cluster) if found.cluster and not found.refusals else _refusals(found)
    remedies = [remedy_words(found, each) for each in found.remedies]
    return Page(
        (
            *weighed,
            *compared,
            *verdict,
            *((BLANK, say((other, "bold"))) if (other := other_way(found)) else ()),
            *_section(
                f"{'For a plan that fits' if found.refusals else 'To pay less'}, add one of these to the command",
                remedies,
            ),
            *_section("Before you decide", () if found.refusals else found.advice),
            *_section("Open questions", open_points(found, assumed=bool(weighed or remedies))),
            BLANK,
        )
    )


def remedy_words(found: Proposal, remedy: Remedy) -> str:
    """Return a remedy with its result, and the options of `holdfast init` that follow it."""
    options = (word for key, text in remedy.change.answers.items() for word in ("-a", f"{key}={text}"))
    result = f"a {remedy.cluster.name}, for about {found.prices.money(remedy.cluster.monthly)} a month"
    return f"{capital(remedy.change.words)}. That gives {result}: `{shlex.join(options)}`"


def purchase(found: Proposal, cluster: Alternative) -> Iterator[str]:
    """Yield how many servers are missing, and what it costs to own them."""
    have, need, costs = found.answers.existing, sum(each.count for each in cluster.sizes), dict(cluster.costs)
    if have:
        yield f"You have {counted(have, 'server')}" + (
            f", and need {need - have} more." if need > have else ", which is enough."
        )
    if need > have and found.answers.hosting is Hosting.OWN:
        total = found.prices.money(60 * (costs.get("servers", 0) + costs.get("disks", 0)))
        yield f"The new hardware and its power cost about {total} over five years, most of it at once."


def open_points(found: Proposal, assumed: bool = True) -> list[str]:
    """Return the words of the answers that were not used, and what was ``assumed`` for lack of an answer."""
    unused = "; ".join(f'"{words}" ({key})' for key, words in found.answers.unused)
    guessed = "; ".join(f"{key}: {value}" for key, value in assumptions(found.answers) if assumed)
    points = {"Not used, so check whether it changes the plan": unused, "Assumed, so confirm or correct": guessed}
    return [f"{what}: {words}." for what, words in points.items() if words]


def _section(title: str, points: Sequence[str]) -> Iterator[Line]:
    if points:
        yield from (BLANK, say((title, "bold")), *(say(f"- {each}", indent=2, hang=2) for each in points))


def _needs(found: Proposal) -> Iterator[Line]:
    (traffic, _), *factors = found.load.factors
    steps = " ".join(f"{figure} {meaning}" for figure, meaning in factors)
    result = f"{rounded(found.load.planned_per_s)} requests a second"
    yield say((f"For {found.answers}", "bold"))
    yield say(f"Load: {traffic} {steps} = {result}.", indent=2, hang=2)
    keys = (key for key in found.answers.given if key not in ("software", "name", "notes"))
    if read := "; ".join(f"{key}: {in_words(found.answers, key)}" for key in keys):
        yield say(f"Understood: {read}.", indent=2, hang=2)


def _alternatives(found: Proposal) -> Iterator[Line]:
    heads = (
        ("", found.prices.currency, "work", "a server", "down"),
        ("", "a month", "a month", "dies", "a year", "misses"),
    )
    rows = [_row(each, each == found.cluster and not found.refusals) for each in found.alternatives]
    yield say(("Alternatives", "bold"), " (Holdfast builds the single server and the clusters)")
    yield from columns([*([Text(each, "dim") for each in head] for head in heads), *rows], indent=2)
    place = amount(PLACE_S[found.answers.hosting])
    legend = f"Estimates, with prices of {found.prices.date}. They assume that the site is down for {place} a year."
    counts = [sum(size.count for size in each.sizes) for each in found.alternatives if each.by_holdfast]
    legend += " More servers can cost less, because each is smaller." * (counts != sorted(counts))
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
    yield say((f"A {cluster.name} meets your goals on paper, for about {price} a month", "bold"))
    yield from _bill(found, cluster)


def _bill(found: Proposal, cluster: Alternative) -> Iterator[Line]:
    yield from (say(str(each), indent=2, hang=2) for each in (*cluster.sizes, *purchase(found, cluster)))
    yield say("Costs: " + (", ".join(f"{item} {cost:,}" for item, cost in cluster.costs) or "none"), indent=2, hang=2)
    total, hour = (Money(it, found.prices.currency) for it in (cluster.with_work(found.prices), found.prices.hour))
    yield say(f"With {cluster.hours} hours of work at {hour}, it comes to {total}.", indent=2, hang=2)


def _refusals(found: Proposal) -> Iterator[Line]:
    first = "No plan fits these answers," if found.cluster else "Holdfast does not fit you,"
    for index, each in enumerate(found.refusals):
        yield say((f"{'And' if index else first} because {each.because}.", "bold"))
        if each.instead:
            yield say(each.instead, indent=2)
    if found.cluster:
        yield from _bill(found, found.cluster)

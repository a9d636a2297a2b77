"""A proposal on the terminal: the load, the alternatives side by side, and last the verdict."""

import re
import shlex
from collections.abc import Iterator, Sequence
from functools import partial
from math import ceil, isinf

from rich.text import Text

from holdfast.design.planning.alternatives import BY_HAND_S, PLACE_S, rebuild_s
from holdfast.design.planning.answers import Answers, Extra, Hosting, SecondPlace
from holdfast.design.planning.proposal import Alternative, Proposal, Remedy, Size
from holdfast.design.planning.propose import OFF_PEAK
from holdfast.design.planning.questions import QUESTIONS
from holdfast.design.planning.reading import assumptions, in_words
from holdfast.design.planning.units import MONTH_S, amount, months, rounded
from holdfast.views.page import BLANK, Line, Page, columns, say
from holdfast.views.text import capital, counted, joined, unique

CONDITION = "only if "
FREE_TEXT = ("software", "name", "notes")
# Quantities that name no single number.
VAGUE = r"(?i)\b(few|several|couple|little|not much|slow|hardly)|[0-9] ?(-|–|to|or) ?[0-9]"
_point = partial(say, indent=2, hang=2)


def proposal_lines(found: Proposal) -> Page:
    """Return all that `holdfast init` has to say."""
    lines = [*_needs(found), BLANK] if found.advice else []
    if found.alternatives:
        lines += [*_alternatives(found), BLANK]
    lines += _verdict(found)
    if found.cluster:
        lines += map(_point, _bill(found, found.cluster))
    if other := other_way(found):
        lines += [BLANK, say((other, "bold"))]
    aim = "For a plan that fits" if found.refusals else "To pay less"
    lines += _section(f"{aim}, add one of these to the command", [_remedy_words(found, it) for it in found.remedies])
    lines += _section("Before you decide", () if found.refusals else found.advice)
    lines += _section("Open questions", open_points(found, assumed=bool(found.advice or found.remedies)))
    return Page((*lines, BLANK))


def other_way(found: Proposal) -> str:
    """Return the alternative that meets the goals and beats the cluster, with wages; "" if none does.

    A goal that was only assumed must not sell a cluster to somebody who does not need one.
    """
    prices, given = found.prices, found.answers.given.keys()
    others = (each for each in found.alternatives if not each.by_holdfast or each == found.cluster)
    able = (each for each in others if given.isdisjoint(dict(each.misses)))
    best = min(able, key=lambda each: each.with_work(prices), default=None)
    if best is None or best.by_holdfast:
        return ""
    but = f" The catch: {'; '.join(why for _, why in best.misses)}." if best.misses else ""
    return (
        f"You may not need Holdfast: {best.name} meets the goals that you gave, for about "
        f"{prices.money(best.monthly)} a month, or {prices.money(best.with_work(prices))} with wages.{but}"
    )


def _remedy_words(found: Proposal, remedy: Remedy) -> str:
    """Return a remedy with its result, and the options of `holdfast init` that follow it."""
    options = (word for key, text in remedy.change.answers.items() for word in ("-a", f"{key}={text}"))
    if not found.cluster and ("traffic" not in found.answers.given or "software" in remedy.change.answers):
        # The sizes are still unknown, or include applications that stay out.
        command = shlex.join(("--ask", *options))
        return f"{capital(remedy.change.words)}. For a price, give the traffic and sizes to plan for: `{command}`"
    result = f"a {remedy.cluster.name}, for about {found.prices.money(remedy.cluster.monthly)} a month"
    return f"{capital(remedy.change.words)}. That gives {result}: `{shlex.join(options)}`"


def purchase(found: Proposal, cluster: Alternative) -> Iterator[str]:
    """Yield how many servers are missing, and what it costs to own them."""
    have, need, costs = found.answers.existing, sum(each.count for each in cluster.sizes), dict(cluster.costs)
    if have:
        yield f"You have {counted(have, 'server')}{f', and the plan needs {need}' if need > have else ''}."
        running = "power" if found.answers.hosting is Hosting.OWN else "rent"
        yield f"The {running} that you pay today comes on top of this price, and is not counted against your budget."
        yield from _existing(found.answers, cluster)
        if have > need:
            yield f"The plan uses only {need}: keep the rest as spares."
            if costs.keys() & {"servers", "disks"}:
                yield "A spare needs the same upgrade before it can step in. That is not in the price."
    if (monthly := costs.get("servers", 0) + costs.get("disks", 0)) and found.answers.hosting is Hosting.OWN:
        total = found.prices.money(60 * monthly)
        at_once = ", most of it at once" if "servers" in costs else ""
        yield f"The new hardware and its power cost about {total} over five years{at_once}."


def _existing(answers: Answers, cluster: Alternative) -> Iterator[str]:
    has, sizes = answers.existing_size, [each for each in cluster.sizes for _ in range(each.count)]
    for need, size in {each.need: each for each in sizes[: answers.existing]}.items():
        if not has:
            yield f"The size of your hardware is unknown. The price holds only if each server has {need}."
        elif not has.runs(need):
            yield f"With {has}, yours are too small: it takes {need}. New ones are in the price; an upgrade may do."
        elif size.need.disk_gb > has.disk_gb:
            yield _outgrown(answers, size, has.disk_gb)
        else:
            yield f"Your hardware is large enough: it takes {need}."


def _outgrown(answers: Answers, size: Size, disk_gb: float) -> str:
    """Say how long existing disks last, if data grows evenly."""
    room_gb = disk_gb - size.today_gb
    lasts_s = answers.horizon_s * room_gb / (size.need.disk_gb - size.today_gb) if room_gb > 0 else 0
    when = f"in about {months(lasts_s)}" if lasts_s >= MONTH_S else "almost at once" if lasts_s else "already"
    guessed = any(key.endswith("_growth") for key, _ in assumptions(answers))
    return (
        f"Your disks of {disk_gb:,g} GB are too small {when}. With backups and room to work, a server needs "
        f"{ceil(size.today_gb):,} GB today and {size.need.disk_gb:,} GB in {months(answers.horizon_s)}"
        f"{', at an assumed growth' if guessed else ''}. The price includes new disks of that size."
    )


def off_peak_words(found: Proposal) -> Iterator[str]:
    """Yield what it would save to rent the full size only for rare peaks."""
    if calm := found.off_peak:
        yield (
            f"That price carries your peak at any time. Between peaks, {joined(list(map(str, calm.sizes)))} carry "
            f"{OFF_PEAK} times the usual traffic, for about {found.prices.money(calm.monthly)} a month. If you can "
            "foresee the peaks, pay for the full size on those days only: resize at your provider, one server at "
            "a time. Holdfast does not do that for you."
        )
        if any(each.key == "budget" for each in found.refusals):
            yield "To get that plan, give the full price as your budget."


def conditions(found: Proposal) -> Iterator[str]:
    """Yield what the plan relies on and Holdfast does not provide."""
    needed = [words for _, words in found.answers.unused if words.startswith(CONDITION)]
    if any(each.name == "Magento" for each in found.answers.apps):
        needed.append(f"{CONDITION}you rent OpenSearch, which Magento requires")
    if needed:
        yield f"This plan holds {joined(needed)}. Any cost of that comes on top."
    if Extra.OTHER in found.answers.extras:
        extras = joined([f'"{words}"' for key, words in found.answers.unused if key == "extras"])
        yield f"Nothing is planned or priced for {extras}. If that takes a service of its own, rent it separately."
    if "horizon" in found.answers.given:
        yield f"These sizes and this price last for {months(found.answers.horizon_s)} only. Plan again before then."
    if found.cluster and not found.refusals and found.cluster.tight(found.answers):
        yield "A repair by hand meets your limit for outages with little margin. Rehearse it, or pay for failover."
    if found.cluster and not found.refusals:
        yield from _after_a_fire(found.answers)
    if ("notes", found.answers.notes) in found.answers.unused:
        yield f'The plan was not checked against your note, "{found.answers.notes}".'
    if found.load.bucket_gb:
        yield (
            "Uploads are in object storage, which your software must support. The price includes "
            f"{found.load.bucket_gb:,.0f} GB there, but no download fees, which can cost more. Holdfast neither "
            "moves them nor backs them up: switch on versioning, and copy the bucket to another provider."
        )
        if found.answers.on_disk:
            yield f"The plan assumes that {found.answers.on_disk:.0%} stay on the servers, as working files."


def _after_a_fire(answers: Answers) -> Iterator[str]:
    """Keep the limit for a dead server from being taken for one that holds after a disaster."""
    length_s, how = sum(rebuild_s(answers)), "restores the off-site backups, once there are new servers"
    if answers.second_place is SecondPlace.STANDBY:
        length_s, how = BY_HAND_S[answers.staff], "switches sites, which Holdfast never does by itself"
    if answers.second_place is not SecondPlace.NONE and length_s > answers.outage_s:
        yield (
            f"Your limit of {amount(answers.outage_s)} is met for a dead server, but not for a fire. That takes "
            f"about {amount(length_s)}: a person {how}."
        )


def open_points(found: Proposal, assumed: bool = True) -> list[str]:
    """Return what was not used, what was interpreted, and what was ``assumed`` for lack of an answer."""
    answers = found.answers
    unused = (f'"{words}" ({key})' for key, words in answers.unused if not words.startswith(CONDITION))
    said = {key: text.partition(" (")[0] for key, text in answers.given.items() if key not in FREE_TEXT}
    read = {key: in_words(answers, key) for key in said if QUESTIONS[key].menu or re.search(VAGUE, said[key])}
    points = {
        "Not used, so check whether it changes the plan": unused,
        "Interpreted, so confirm or correct": (
            f'"{said[key]}" as {value} ({key})'
            for key, value in read.items()
            if not all(each in said[key].lower() for each in value.lower().split(", "))
        ),
        "Assumed, so confirm or correct": (f"{key}: {value}" for key, value in assumptions(answers) if assumed),
    }
    lists = [f"{what}: {words}." for what, each in points.items() if (words := "; ".join(each))]
    if found.cluster and (habits := found.load.habits):
        key = "peak" if answers.rush else "traffic"
        lists.append(f"The sizes rest on a guess of {joined(habits)}. To correct it, give `{key}` in requests.")
    return [*lists, *(_guesses(answers, found.cluster) if found.cluster else ())]


def _guesses(answers: Answers, cluster: Alternative) -> Iterator[str]:
    apps = [each for each in answers.apps if not each.software.fixed]
    if names := unique(each.name.replace("other", "your software") for each in apps):
        yield (
            f"The folders, memory and speed of {joined(names)} are guesses, and the first cluster file runs a sample "
            "instead. Try your own code in a lab before you buy."
        )
        if cluster.sizes[0].count > 1:
            yield (
                "Can each application run on several servers at once? The plan depends on it. If it keeps "
                "sessions, timers or an index in its own process, change that, or do without failover."
            )
    if apps and sum(each.count for each in answers.apps if each.database.engine) > 1:
        yield (
            "Do any of your applications share tables? Each gets a database of its own. Programs that share one "
            "must be a single application with its workers, or ask each other over HTTP."
        )
    if names := unique(each.name for each in apps if each.layout.cron):
        yield f"Cron jobs are required for {joined(names)}. Switch on `schedule` once your code is in place."
    if any("queue" in answers.caches(each) for each in apps):
        yield "Which command starts your background jobs? Write it under `workers`."


def _section(title: str, points: Sequence[str]) -> Iterator[Line]:
    if points:
        yield from (BLANK, say((title, "bold")), *(_point(f"- {each}") for each in points))


def _needs(found: Proposal) -> Iterator[Line]:
    (traffic, _), *factors = found.load.factors
    steps = " ".join(f"{figure} {meaning}" for figure, meaning in factors)
    result = f"{rounded(found.load.planned_per_s)} requests a second"
    yield say((f"For {found.answers}", "bold"))
    yield _point(f"Load: {traffic} {steps} ≈ {result}.")
    keys = (key for key in found.answers.given if key not in FREE_TEXT)
    if read := "; ".join(f"{key}: {in_words(found.answers, key)}" for key in keys):
        yield _point(f"Understood: {read}.")


def _alternatives(found: Proposal) -> Iterator[Line]:
    upper = ("", found.prices.currency, "work", "a server", "down")
    lower = ("", "a month", "a month", "dies", "a year", "misses")
    rows = [_row(each, each == found.cluster and not found.refusals) for each in found.alternatives]
    yield say(("Alternatives", "bold"), " (Holdfast builds the single server and the clusters)")
    yield from columns([*([Text(each, "dim") for each in head] for head in (upper, lower)), *rows], indent=2)
    place = amount(PLACE_S[found.answers.hosting])
    legend = f"Estimates; prices of {found.prices.date}, without tax and traffic fees."
    legend += f" Downtime includes {place} a year without power or network, unless a second site takes over."
    counts = [sum(size.count for size in each.sizes) for each in found.alternatives if each.by_holdfast]
    legend += " More servers can cost less, because each is smaller." if counts != sorted(counts) else ""
    yield say((legend, "dim"), indent=2)
    yield BLANK
    for at, each in enumerate(found.alternatives):
        work = "" if any(it.work == each.work for it in found.alternatives[:at]) else f" {each.work}"
        survives = each.survives[0].lower() + each.survives[1:]
        yield _point((each.name, "bold"), f": survives {survives}{work}")


def _row(each: Alternative, chosen: bool) -> list[Text]:
    outage = "stays down" if isinf(each.outage_s) else amount(each.outage_s)
    times = (it.replace(" minutes", " min").replace(" hours", " h") for it in (outage, amount(each.downtime_s)))
    cells = (each.name, f"{each.monthly:,}", f"{each.hours} h", *times, ", ".join(dict(each.misses)) or "nothing")
    return [Text(cell, "bold" if chosen else "") for cell in cells]


def _verdict(found: Proposal) -> Iterator[Line]:
    if found.cluster and not found.refusals:
        price = found.prices.money(found.cluster.monthly)
        yield say((f"A {found.cluster.name} meets your goals on paper, for about {price} a month", "bold"))
    first = "No plan fits these answers, because" if found.cluster else "Holdfast does not fit you, because"
    for index, each in enumerate(found.refusals):
        yield say((f"{'Also,' if index else first} {each.because}.", "bold"))
        if each.instead not in ("", *(it.instead for it in found.refusals[:index])):
            yield say(each.instead, indent=2)


def _bill(found: Proposal, cluster: Alternative) -> Iterator[str]:
    answers, prices = found.answers, found.prices
    yield from (*map(str, cluster.sizes), *purchase(found, cluster), *conditions(found))
    yield "Costs: " + (", ".join(f"{item} {cost:,}" for item, cost in cluster.costs) or "none")
    total = prices.money(cluster.with_work(prices))
    yield f"With {cluster.hours} hours of work at {prices.money(prices.hour)}, it comes to {total}."
    yield from off_peak_words(found)
    if not found.refusals and answers.second_place is SecondPlace.BACKUPS and answers.has_data:
        yield "It survives a fire only once the cluster file names your off-site storage."
    if found.refusals and "page_ms" not in answers.given and any(each.need.processors > 2 for each in cluster.sizes):
        guess = f"These sizes rest on a guess of {answers.page_ms:g} ms of processor time per request."
        yield f"{guess} If you measure less, give that as `page_ms`."

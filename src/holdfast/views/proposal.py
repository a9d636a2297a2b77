"""Render a proposal for the terminal: the load, a comparison of the alternatives, and the verdict."""

import re
import shlex
from collections.abc import Iterator, Sequence
from functools import partial
from math import ceil, isinf

from rich.text import Text

from holdfast.design.planning.alternatives import MANUAL_RESPONSE_S, SITE_DOWNTIME_S, rebuild_times_s
from holdfast.design.planning.answers import Answers, Extra, Hosting, SecondPlace
from holdfast.design.planning.proposal import Alternative, Proposal, Remedy, Size
from holdfast.design.planning.propose import OFF_PEAK
from holdfast.design.planning.questions import QUESTIONS
from holdfast.design.planning.reading import assumptions, format_answer
from holdfast.design.planning.units import MONTH_S, format_estimate, format_months, format_rough_duration
from holdfast.views.page import BLANK, Line, Page, columns, make_line
from holdfast.views.text import capitalize_first, counted, join_names, unique

CONDITION_PREFIX = "only if "
FREE_TEXT_KEYS = ("software", "name", "notes")
# Matches quantities that are not a single number.
VAGUE_QUANTITY = r"(?i)\b(few|several|couple|little|not much|slow|hardly)|[0-9] ?(-|–|to|or) ?[0-9]"
_point_line = partial(make_line, indent=2, hang=2)


def proposal_lines(proposal: Proposal) -> Page:
    """Render the complete output of `holdfast init`."""
    lines = [*_needs_lines(proposal), BLANK] if proposal.advice else []
    if proposal.alternatives:
        lines += [*_alternative_lines(proposal), BLANK]
    lines += _verdict_lines(proposal)
    if proposal.cluster:
        lines += map(_point_line, _cost_details(proposal, proposal.cluster))
    if other := suggest_alternative(proposal):
        lines += [BLANK, make_line((other, "bold"))]
    aim = "For a plan that fits" if proposal.refusals else "To pay less"
    lines += _section_lines(
        f"{aim}, add one of these to the command", [_describe_remedy(proposal, fix) for fix in proposal.remedies]
    )
    lines += _section_lines("Before you decide", () if proposal.refusals else proposal.advice)
    lines += _section_lines(
        "Open questions", open_points(proposal, assumed=bool(proposal.advice or proposal.remedies))
    )
    return Page((*lines, BLANK))


def suggest_alternative(proposal: Proposal) -> str:
    """Recommend an alternative that meets the goals and costs less than the cluster, wages included; else return "".

    Only stated goals count: an assumed goal must not sell a cluster to somebody who does not need one.
    """
    prices, given = proposal.prices, proposal.answers.given.keys()
    others = (option for option in proposal.alternatives if not option.by_holdfast or option == proposal.cluster)
    suitable = (option for option in others if given.isdisjoint(dict(option.misses)))
    best = min(suitable, key=lambda option: option.with_work(prices), default=None)
    if best is None or best.by_holdfast:
        return ""
    caveat = f" The catch: {'; '.join(reason for _, reason in best.misses)}." if best.misses else ""
    return (
        f"You may not need Holdfast: {best.name} meets the goals that you gave, for about "
        f"{prices.money(best.monthly)} a month, or {prices.money(best.with_work(prices))} with wages.{caveat}"
    )


def _describe_remedy(proposal: Proposal, remedy: Remedy) -> str:
    """Describe a remedy, its result, and the `holdfast init` options that apply it."""
    options = (arg for key, text in remedy.change.answers.items() for arg in ("-a", f"{key}={text}"))
    if not proposal.cluster and ("traffic" not in proposal.answers.given or "software" in remedy.change.answers):
        # The sizes are still unknown, or include applications that the remedy excludes.
        command = shlex.join(("--ask", *options))
        return (
            f"{capitalize_first(remedy.change.words)}. "
            f"For a price, give the traffic and sizes to plan for: `{command}`"
        )
    result = f"a {remedy.cluster.name}, for about {proposal.prices.money(remedy.cluster.monthly)} a month"
    return f"{capitalize_first(remedy.change.words)}. That gives {result}: `{shlex.join(options)}`"


def describe_purchase(proposal: Proposal, cluster: Alternative) -> Iterator[str]:
    """Yield sentences on whether the existing servers suffice, and on the cost of new hardware."""
    owned, required, costs = proposal.answers.existing, sum(size.count for size in cluster.sizes), dict(cluster.costs)
    if owned:
        yield f"You have {counted(owned, 'server')}{f', and the plan needs {required}' if required > owned else ''}."
        expense = "power" if proposal.answers.hosting is Hosting.OWN else "rent"
        yield f"The {expense} that you pay today comes on top of this price, and is not counted against your budget."
        yield from _assess_hardware(proposal.answers, cluster)
        if owned > required:
            yield f"The plan uses only {required}: keep the rest as spares."
            if costs.keys() & {"servers", "disks"}:
                yield "A spare needs the same upgrade before it can step in. That is not in the price."
    if (monthly := costs.get("servers", 0) + costs.get("disks", 0)) and proposal.answers.hosting is Hosting.OWN:
        total = proposal.prices.money(60 * monthly)
        at_once = ", most of it at once" if "servers" in costs else ""
        yield f"The new hardware and its power cost about {total} over five years{at_once}."


def _assess_hardware(answers: Answers, cluster: Alternative) -> Iterator[str]:
    hardware, sizes = answers.existing_size, [size for size in cluster.sizes for _ in range(size.count)]
    for need, size in {size.need: size for size in sizes[: answers.existing]}.items():
        if not hardware:
            yield f"The size of your hardware is unknown. The price holds only if each server has {need}."
        elif not hardware.runs(need):
            yield (
                f"With {hardware}, yours are too small: it takes {need}. "
                "New ones are in the price; an upgrade may do."
            )
        elif size.need.disk_gb > hardware.disk_gb:
            yield _describe_disk_shortage(answers, size, hardware.disk_gb)
        else:
            yield f"Your hardware is large enough: it takes {need}."


def _describe_disk_shortage(answers: Answers, size: Size, disk_gb: float) -> str:
    """Describe how long the existing disks will last, assuming linear growth of the data."""
    free_gb = disk_gb - size.today_gb
    lasts_s = answers.horizon_s * free_gb / (size.need.disk_gb - size.today_gb) if free_gb > 0 else 0
    timing = (
        f"in about {format_months(lasts_s)}" if lasts_s >= MONTH_S else "almost at once" if lasts_s else "already"
    )
    guessed = any(key.endswith("_growth") for key, _ in assumptions(answers))
    return (
        f"Your disks of {disk_gb:,g} GB are too small {timing}. With backups and room to work, a server needs "
        f"{ceil(size.today_gb):,} GB today and {size.need.disk_gb:,} GB in {format_months(answers.horizon_s)}"
        f"{', at an assumed growth' if guessed else ''}. The price includes new disks of that size."
    )


def describe_off_peak_saving(proposal: Proposal) -> Iterator[str]:
    """Yield sentences on the saving from renting the full size only during rare peaks."""
    if off_peak := proposal.off_peak:
        yield (
            f"That price carries your peak at any time. Between peaks, {join_names(list(map(str, off_peak.sizes)))} "
            f"carry {OFF_PEAK} times the usual traffic, for about {proposal.prices.money(off_peak.monthly)} a month. "
            "If you can foresee the peaks, pay for the full size on those days only: resize at your provider, one "
            "server at a time. Holdfast does not do that for you."
        )
        if any(refusal.key == "budget" for refusal in proposal.refusals):
            yield "To get that plan, give the full price as your budget."


def list_conditions(proposal: Proposal) -> Iterator[str]:
    """Yield the conditions that the plan relies on but Holdfast does not provide."""
    needed = [text for _, text in proposal.answers.unused if text.startswith(CONDITION_PREFIX)]
    if any(app.name == "Magento" for app in proposal.answers.apps):
        needed.append(f"{CONDITION_PREFIX}you rent OpenSearch, which Magento requires")
    if needed:
        yield f"This plan holds {join_names(needed)}. Any cost of that comes on top."
    if Extra.OTHER in proposal.answers.extras:
        extras = join_names([f'"{text}"' for key, text in proposal.answers.unused if key == "extras"])
        yield f"Nothing is planned or priced for {extras}. If that takes a service of its own, rent it separately."
    if "horizon" in proposal.answers.given:
        yield (
            f"These sizes and this price last for {format_months(proposal.answers.horizon_s)} only. "
            "Plan again before then."
        )
    if proposal.cluster and not proposal.refusals and proposal.cluster.tight(proposal.answers):
        yield "A repair by hand meets your limit for outages with little margin. Rehearse it, or pay for failover."
    if proposal.cluster and not proposal.refusals:
        yield from _describe_fire_recovery(proposal.answers)
    if ("notes", proposal.answers.notes) in proposal.answers.unused:
        yield f'The plan was not checked against your note, "{proposal.answers.notes}".'
    if proposal.load.bucket_gb:
        yield (
            "Uploads are in object storage, which your software must support. The price includes "
            f"{proposal.load.bucket_gb:,.0f} GB there, but no download fees, which can cost more. Holdfast neither "
            "moves them nor backs them up: switch on versioning, and copy the bucket to another provider."
        )
        if proposal.answers.on_disk:
            yield f"The plan assumes that {proposal.answers.on_disk:.0%} stay on the servers, as working files."


def _describe_fire_recovery(answers: Answers) -> Iterator[str]:
    """Yield a warning if recovery from a fire exceeds the outage limit, which is meant for a dead server."""
    length_s, action = sum(rebuild_times_s(answers)), "restores the off-site backups, once there are new servers"
    if answers.second_place is SecondPlace.STANDBY:
        length_s, action = MANUAL_RESPONSE_S[answers.staff], "switches sites, which Holdfast never does by itself"
    if answers.second_place is not SecondPlace.NONE and length_s > answers.outage_s:
        yield (
            f"Your limit of {format_rough_duration(answers.outage_s)} is met for a dead server, but not for a fire. "
            f"That takes about {format_rough_duration(length_s)}: a person {action}."
        )


def open_points(proposal: Proposal, assumed: bool = True) -> list[str]:
    """List the answers to review: unused ones, interpreted ones and, if ``assumed`` is set, defaults."""
    answers = proposal.answers
    unused = (f'"{text}" ({key})' for key, text in answers.unused if not text.startswith(CONDITION_PREFIX))
    answered = {key: text.partition(" (")[0] for key, text in answers.given.items() if key not in FREE_TEXT_KEYS}
    interpreted = {
        key: format_answer(answers, key)
        for key in answered
        if QUESTIONS[key].menu or re.search(VAGUE_QUANTITY, answered[key])
    }
    points = {
        "Not used, so check whether it changes the plan": unused,
        "Interpreted, so confirm or correct": (
            f'"{answered[key]}" as {value} ({key})'
            for key, value in interpreted.items()
            if not all(part in answered[key].lower() for part in value.lower().split(", "))
        ),
        "Assumed, so confirm or correct": (f"{key}: {value}" for key, value in assumptions(answers) if assumed),
    }
    sentences = [f"{title}: {text}." for title, items in points.items() if (text := "; ".join(items))]
    if proposal.cluster and (habits := proposal.load.habits):
        key = "peak" if answers.rush else "traffic"
        sentences.append(
            f"The sizes rest on a guess of {join_names(habits)}. To correct it, give `{key}` in requests."
        )
    return [*sentences, *(_software_questions(answers, proposal.cluster) if proposal.cluster else ())]


def _software_questions(answers: Answers, cluster: Alternative) -> Iterator[str]:
    apps = [app for app in answers.apps if not app.software.fixed]
    if names := unique(app.name.replace("other", "your software") for app in apps):
        yield (
            f"The folders, memory and speed of {join_names(names)} are guesses, and the first cluster file "
            "runs a sample instead. Try your own code in a lab before you buy."
        )
        if cluster.sizes[0].count > 1:
            yield (
                "Can each application run on several servers at once? The plan depends on it. If it keeps "
                "sessions, timers or an index in its own process, change that, or do without failover."
            )
    if apps and sum(app.count for app in answers.apps if app.database.engine) > 1:
        yield (
            "Do any of your applications share tables? Each gets a database of its own. Programs that share one "
            "must be a single application with its workers, or ask each other over HTTP."
        )
    if names := unique(app.name for app in apps if app.layout.cron):
        yield f"Cron jobs are required for {join_names(names)}. Switch on `schedule` once your code is in place."
    if any("queue" in answers.caches(app) for app in apps):
        yield "Which command starts your background jobs? Write it under `workers`."


def _section_lines(title: str, points: Sequence[str]) -> Iterator[Line]:
    if points:
        yield from (BLANK, make_line((title, "bold")), *(_point_line(f"- {point}") for point in points))


def _needs_lines(proposal: Proposal) -> Iterator[Line]:
    (traffic, _), *factors = proposal.load.factors
    steps = " ".join(f"{figure} {meaning}" for figure, meaning in factors)
    result = f"{format_estimate(proposal.load.planned_per_s)} requests a second"
    yield make_line((f"For {proposal.answers}", "bold"))
    yield _point_line(f"Load: {traffic} {steps} ≈ {result}.")
    keys = (key for key in proposal.answers.given if key not in FREE_TEXT_KEYS)
    if understood := "; ".join(f"{key}: {format_answer(proposal.answers, key)}" for key in keys):
        yield _point_line(f"Understood: {understood}.")


def _alternative_lines(proposal: Proposal) -> Iterator[Line]:
    upper = ("", proposal.prices.currency, "work", "a server", "down")
    lower = ("", "a month", "a month", "dies", "a year", "misses")
    rows = [
        _alternative_row(option, option == proposal.cluster and not proposal.refusals)
        for option in proposal.alternatives
    ]
    yield make_line(("Alternatives", "bold"), " (Holdfast builds the single server and the clusters)")
    yield from columns([*([Text(title, "dim") for title in head] for head in (upper, lower)), *rows], indent=2)
    site_outage = format_rough_duration(SITE_DOWNTIME_S[proposal.answers.hosting])
    legend = f"Estimates; prices of {proposal.prices.date}, without tax and traffic fees."
    legend += f" Downtime includes {site_outage} a year without power or network, unless a second site takes over."
    counts = [sum(size.count for size in option.sizes) for option in proposal.alternatives if option.by_holdfast]
    legend += " More servers can cost less, because each is smaller." if counts != sorted(counts) else ""
    yield make_line((legend, "dim"), indent=2)
    yield BLANK
    for index, option in enumerate(proposal.alternatives):
        work = (
            "" if any(earlier.work == option.work for earlier in proposal.alternatives[:index]) else f" {option.work}"
        )
        survives = option.survives[0].lower() + option.survives[1:]
        yield _point_line((option.name, "bold"), f": survives {survives}{work}")


def _alternative_row(option: Alternative, chosen: bool) -> list[Text]:
    outage = "stays down" if isinf(option.outage_s) else format_rough_duration(option.outage_s)
    times = (
        text.replace(" minutes", " min").replace(" hours", " h")
        for text in (outage, format_rough_duration(option.downtime_s))
    )
    cells = (
        option.name,
        f"{option.monthly:,}",
        f"{option.hours} h",
        *times,
        ", ".join(dict(option.misses)) or "nothing",
    )
    return [Text(cell, "bold" if chosen else "") for cell in cells]


def _verdict_lines(proposal: Proposal) -> Iterator[Line]:
    if proposal.cluster and not proposal.refusals:
        price = proposal.prices.money(proposal.cluster.monthly)
        yield make_line((f"A {proposal.cluster.name} meets your goals on paper, for about {price} a month", "bold"))
    first = "No plan fits these answers, because" if proposal.cluster else "Holdfast does not fit you, because"
    for index, refusal in enumerate(proposal.refusals):
        yield make_line((f"{'Also,' if index else first} {refusal.because}.", "bold"))
        if refusal.instead not in ("", *(earlier.instead for earlier in proposal.refusals[:index])):
            yield make_line(refusal.instead, indent=2)


def _cost_details(proposal: Proposal, cluster: Alternative) -> Iterator[str]:
    answers, prices = proposal.answers, proposal.prices
    yield from (*map(str, cluster.sizes), *describe_purchase(proposal, cluster), *list_conditions(proposal))
    yield "Costs: " + (", ".join(f"{item} {cost:,}" for item, cost in cluster.costs) or "none")
    total = prices.money(cluster.with_work(prices))
    yield f"With {cluster.hours} hours of work at {prices.money(prices.hour)}, it comes to {total}."
    yield from describe_off_peak_saving(proposal)
    if not proposal.refusals and answers.second_place is SecondPlace.BACKUPS and answers.has_data:
        yield "It survives a fire only once the cluster file names your off-site storage."
    if (
        proposal.refusals
        and "page_ms" not in answers.given
        and any(size.need.processors > 2 for size in cluster.sizes)
    ):
        guess = f"These sizes rest on a guess of {answers.page_ms:g} ms of processor time per request."
        yield f"{guess} If you measure less, give that as `page_ms`."

"""The switch to the other site. The operator only begins a new term; the servers do the rest by themselves."""

from collections.abc import Callable, Iterator, Mapping
from datetime import UTC, datetime

from holdfast.design.cluster_status import newest_term
from holdfast.design.design import Design
from holdfast.model import site_state
from holdfast.model.member import Member
from holdfast.model.probes import Reading, State
from holdfast.model.site_state import Term
from holdfast.model.task import Task
from holdfast.runner.errors import RunError
from holdfast.runner.fleet import Connect, Fleet, connected, each_host, observe
from holdfast.runner.operation import Operation
from holdfast.wire.base import Wire

Readings = Mapping[Member, Reading]
START_TIMEOUT_S = 20.0
_CACHES = "caches start empty, with the sessions and queued jobs in them"


def keepers(design: Design) -> tuple[Member, ...]:
    """Return the members that keep the term; `switch` needs their readings."""
    return tuple(each for each in design.members if design.components[each.component].leading.begin_term)


def in_charge(readings: Readings) -> str:
    """Return the site that is in charge, "" when no reading tells."""
    return newest_term(readings).site


async def stands_by(site: Design, fleet: Fleet) -> bool:
    """Tell whether the hosts of one site say that the other one is in charge; False without sites."""
    if not site.spec.site:
        return False
    return in_charge(await observe(site, fleet, frozenset(keepers(site)))) not in ("", site.spec.site.name)


def switch(
    design: Design, to: str, lost: bool, readings: Readings, reached: Callable[[str], object] = str
) -> Operation:
    """Return how a site comes to be in charge; ``lost``: without the other one. Raises RunError when it cannot.

    ``reached`` hears each milestone, again at every look.
    """
    heard = {each: readings[each] for each in keepers(design) if site_state.TERM in readings[each].facts}
    near = {each: reading for each, reading in heard.items() if design.spec.host(each.host).site == to}
    far = {each: reading for each, reading in heard.items() if each not in near}
    other = next(each.name for each in design.spec.sites if each.name != to)
    if 2 * len(near) <= len(design.spec.at(to).hosts):
        raise RunError(f"most hosts of {to} must answer for it to take over; holdfast status says what is wrong")
    now = newest_term(heard)
    # The same command again goes on with its term. Only giving the other site up in the middle needs a new one.
    again = now.site == to and (not lost or all(_serves(each, now) for each in near.values()))
    term = now if again else Term(now.number + 1, to, lost)
    if not again and not lost and (reasons := list(_obstacles(design, heard))):
        way = f"Nothing was changed. If {other} is gone: holdfast site switch {to} --lost {other}"
        raise RunError("\n  ".join((f"{to} cannot take over without loss now:", *reasons)) + f"\n{way}")
    command = design.components[min(near).component].leading.begin_term
    assert command

    def pending(found: Readings) -> list[Member]:
        for milestone in _milestones(found[min(near)], term):
            reached(milestone)
        return [each for each in near if not _serves(found[each], term)]

    promote = Task(
        min(near),
        command(term),
        what=f"term {term.number}: {to} takes over from {other}",
        why=_loss(near, far, to, other) if lost else f"{other} stops writing, {to} catches up, then takes writes",
        interrupts=_CACHES if lost else f"writes pause for a few seconds; {_CACHES}",
        pending=pending,
    )
    fence = (_fence(far, command(term), term, other),) if lost and far else ()
    return Operation(f"site switch {to}" + f" --lost {other}" * lost, (*fence, promote))


def backup_starts(site: Design) -> dict[Member, tuple[str, ...]]:
    """Return the commands that start the backups of a site that has taken over."""
    able = ((each, site.components[each.component].backups.start_due) for each in site.members)
    return {each: argv for each, make in able if make and (argv := make(site.contexts[each]))}


async def start_backups(site: Design, connect: Connect, without: frozenset[str]) -> list[str]:
    """Run those commands; return the hosts where that failed. The switch stands all the same."""
    starts = backup_starts(site)

    async def start(host: str, wire: Wire) -> bool:
        said = [await wire.run(argv, timeout_s=START_TIMEOUT_S) for each, argv in starts.items() if each.host == host]
        return not any(each.exit_code for each in said)

    async with connected(site, connect, without) as fleet:
        started, _ = await each_host(fleet, start)
    return sorted({each.host for each in starts if not started.get(each.host)})


def against_removal(design: Design, site: str, readings: Readings) -> Iterator[str]:
    """Say why a site cannot be removed now: the other one must be in charge, and have finished taking over."""
    other, term = next(each.name for each in design.spec.sites if each.name != site), newest_term(readings)
    way = f"With the previous file, run holdfast site switch {other}; add --lost {site} if {site} is gone"
    asked = (each for each in keepers(design.at(other)) if each in readings)
    if term.site == site:
        yield f"site {site} is in charge, and has the newest data. {way}"
    elif idle := [each.host for each in asked if not _serves(readings[each], term)]:
        yield f"{other} must take writes before {site} leaves, and {', '.join(idle)} cannot confirm that. {way}"


def _fence(far: Readings, argv: tuple[str, ...], term: Term, other: str) -> Task:
    def writes(reading: Reading) -> bool:
        return reading.facts.get(site_state.TERM) != str(term.number) or bool(reading.facts[site_state.WRITING])

    return Task(
        min(far),
        argv,
        what=f"term {term.number}: {other} stops serving",
        why=f"{min(far).host} still answers, and may not learn of the switch from {term.site}",
        interrupts=f"nobody can write until {term.site} has taken over",
        pending=lambda found: [each for each in far if writes(found[each])],
    )


def _milestones(reading: Reading, term: Term) -> Iterator[str]:
    if reading.state is State.OK and reading.facts[site_state.TERM] == str(term.number):
        yield "new term agreed"
        yield from (f"{layer} writable" for layer in reading.facts[site_state.WRITING].split(", ") if layer)


def _serves(reading: Reading, term: Term) -> bool:
    facts = reading.facts
    return reading.state is State.OK and facts[site_state.TERM] == str(term.number) and not facts[site_state.AWAITED]


def _obstacles(design: Design, heard: Readings) -> Iterator[str]:
    yield from (f"{each.name} does not answer" for each in keepers(design) if each not in heard)
    yield from sorted({each.facts[site_state.NOT_READY] for each in heard.values()} - {""})


def complete_until(readings: Readings) -> dict[str, datetime]:
    """Return by layer the moment until which the standby site has all that was written."""
    facts = (each for reading in readings.values() for each in reading.facts.items())
    found = sorted((float(text), name) for name, text in facts if name.startswith(site_state.UNTIL))
    return {name.removeprefix(site_state.UNTIL): datetime.fromtimestamp(until, UTC) for until, name in found}


def _transactions(readings: Readings) -> dict[str, int]:
    """Return by layer how many transactions a site has."""
    facts = (each for reading in readings.values() for each in reading.facts.items())
    found = sorted((int(text), name) for name, text in facts if name.startswith(site_state.TRANSACTIONS))
    return {name.removeprefix(site_state.TRANSACTIONS): count for count, name in found}


def _loss(near: Readings, far: Readings, to: str, other: str) -> str:
    known = complete_until(near) if in_charge(near) != to else {}
    here, there = _transactions(near), _transactions(far)
    has = [
        f"{to} has {layer} until {until:%Y-%m-%d %H:%M:%S}.{until.microsecond // 1000:03} UTC, "
        f"{(datetime.now(UTC) - until).total_seconds():.0f} s ago. "
        for layer, until in known.items()
    ]
    lacks = [
        f"So far {other} has up to {max(there[layer] - here[layer], 0):,} more transactions in {layer}. "
        for layer in known
        if layer in here and layer in there
    ]
    awaited = {layer for each in near.values() for layer in each.facts[site_state.AWAITED].split(", ") if layer}
    never = sorted(awaited - known.keys()) if in_charge(near) != to else []
    lacks += [f"{to} does not report a complete copy of {layer}: much of it may be missing. " for layer in never]
    return "".join(has + lacks) + (
        f"Data that only {other} has is lost. If {other} still runs but neither {to} nor this computer reaches it, "
        "both sites will write: make sure that it is off"
    )

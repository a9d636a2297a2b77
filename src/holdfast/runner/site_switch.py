"""Switch to the other site. The operator only begins a new term; the servers do the rest by themselves."""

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
from holdfast.runner.fleet import Connect, Fleet, connected, observe, run_on_hosts
from holdfast.runner.operation import Operation
from holdfast.wire.base import Wire

Readings = Mapping[Member, Reading]
START_TIMEOUT_S = 20.0
_CACHES_NOTE = "caches start empty, with the sessions and queued jobs in them"


def find_term_keepers(design: Design) -> tuple[Member, ...]:
    """Return the members that keep the term; `plan_site_switch` needs their readings."""
    return tuple(member for member in design.members if design.components[member.component].leading.begin_term)


def find_site_in_charge(readings: Readings) -> str:
    """Return the site that is in charge, or "" if no reading shows it."""
    return newest_term(readings).site


async def is_standby_site(site: Design, fleet: Fleet) -> bool:
    """Return whether a site's hosts report that the other site is in charge; False for a cluster without sites."""
    if not site.spec.site:
        return False
    readings = await observe(site, fleet, frozenset(find_term_keepers(site)))
    return find_site_in_charge(readings) not in ("", site.spec.site.name)


def plan_site_switch(
    design: Design, to: str, lost: bool, readings: Readings, on_milestone: Callable[[str], object] = str
) -> Operation:
    """Return the operation that puts site ``to`` in charge. Raises RunError if that is not possible.

    ``lost`` gives up the other site. ``on_milestone`` is called with every milestone reached so far, at every poll.
    """
    keeper_readings = {
        member: readings[member] for member in find_term_keepers(design) if site_state.TERM in readings[member].facts
    }
    new_site = {
        member: reading for member, reading in keeper_readings.items() if design.spec.host(member.host).site == to
    }
    old_site = {member: reading for member, reading in keeper_readings.items() if member not in new_site}
    other = next(site.name for site in design.spec.sites if site.name != to)
    if 2 * len(new_site) <= len(design.spec.at(to).hosts):
        raise RunError(f"most hosts of {to} must answer for it to take over; holdfast status says what is wrong")
    current_term = newest_term(keeper_readings)
    # A repeated command continues its term. Only giving up the other site midway needs a new one.
    resumes = current_term.site == to and (
        not lost or all(_is_serving(reading, current_term) for reading in new_site.values())
    )
    term = current_term if resumes else Term(current_term.number + 1, to, lost)
    if not resumes and not lost and (reasons := list(_list_switch_obstacles(design, keeper_readings))):
        hint = f"Nothing was changed. If {other} is gone: holdfast site switch {to} --lost {other}"
        raise RunError("\n  ".join((f"{to} cannot take over without loss now:", *reasons)) + f"\n{hint}")
    command = design.components[min(new_site).component].leading.begin_term
    assert command

    def pending(current: Readings) -> list[Member]:
        for milestone in _milestones(current[min(new_site)], term):
            on_milestone(milestone)
        return [member for member in new_site if not _is_serving(current[member], term)]

    promote = Task(
        min(new_site),
        command(term),
        what=f"term {term.number}: {to} takes over from {other}",
        why=_describe_data_loss(new_site, old_site, to, other)
        if lost
        else f"{other} stops writing, {to} catches up, then takes writes",
        interrupts=_CACHES_NOTE if lost else f"writes pause for a few seconds; {_CACHES_NOTE}",
        pending=pending,
    )
    fence = (_make_fence_task(old_site, command(term), term, other),) if lost and old_site else ()
    lost_option = f" --lost {other}" if lost else ""
    return Operation(f"site switch {to}{lost_option}", (*fence, promote))


def build_backup_start_commands(site: Design) -> dict[Member, tuple[str, ...]]:
    """Return the commands that start the backups of a site that has taken over."""
    candidates = ((member, site.components[member.component].backups.start_due) for member in site.members)
    return {
        member: argv for member, make_argv in candidates if make_argv and (argv := make_argv(site.contexts[member]))
    }


async def start_backups(site: Design, connect: Connect, without: frozenset[str]) -> list[str]:
    """Start a site's backups; return the hosts where that failed. A failure does not undo the switch."""
    starts = build_backup_start_commands(site)

    async def start(host: str, wire: Wire) -> bool:
        results = [
            await wire.run(argv, timeout_s=START_TIMEOUT_S) for member, argv in starts.items() if member.host == host
        ]
        return not any(result.exit_code for result in results)

    async with connected(site, connect, without) as fleet:
        started, _ = await run_on_hosts(fleet, start)
    return sorted({member.host for member in starts if not started.get(member.host)})


def list_removal_obstacles(design: Design, site: str, readings: Readings) -> Iterator[str]:
    """Yield the reasons why a site cannot be removed now: the other must be in charge and have fully taken over."""
    other = next(site_spec.name for site_spec in design.spec.sites if site_spec.name != site)
    term = newest_term(readings)
    hint = f"With the previous file, run holdfast site switch {other}; add --lost {site} if {site} is gone"
    other_keepers = (member for member in find_term_keepers(design.at(other)) if member in readings)
    if term.site == site:
        yield f"site {site} is in charge, and has the newest data. {hint}"
    elif not_ready := [member.host for member in other_keepers if not _is_serving(readings[member], term)]:
        yield f"{other} must take writes before {site} leaves, and {', '.join(not_ready)} cannot confirm that. {hint}"


def _make_fence_task(old_site: Readings, argv: tuple[str, ...], term: Term, other: str) -> Task:
    def may_write(reading: Reading) -> bool:
        return reading.facts.get(site_state.TERM) != str(term.number) or bool(reading.facts[site_state.WRITING])

    return Task(
        min(old_site),
        argv,
        what=f"term {term.number}: {other} stops serving",
        why=f"{min(old_site).host} still answers, and may not learn of the switch from {term.site}",
        interrupts=f"nobody can write until {term.site} has taken over",
        pending=lambda current: [member for member in old_site if may_write(current[member])],
    )


def _milestones(reading: Reading, term: Term) -> Iterator[str]:
    if reading.state is State.OK and reading.facts[site_state.TERM] == str(term.number):
        yield "new term agreed"
        yield from (f"{layer} writable" for layer in reading.facts[site_state.WRITING].split(", ") if layer)


def _is_serving(reading: Reading, term: Term) -> bool:
    facts = reading.facts
    return reading.state is State.OK and facts[site_state.TERM] == str(term.number) and not facts[site_state.AWAITED]


def _list_switch_obstacles(design: Design, keeper_readings: Readings) -> Iterator[str]:
    yield from (
        f"{member.name} does not answer" for member in find_term_keepers(design) if member not in keeper_readings
    )
    yield from sorted({reading.facts[site_state.NOT_READY] for reading in keeper_readings.values()} - {""})


def complete_until(readings: Readings) -> dict[str, datetime]:
    """Return, by layer, the time up to which the standby site has all writes."""
    facts = (fact for reading in readings.values() for fact in reading.facts.items())
    timestamps = sorted((float(text), name) for name, text in facts if name.startswith(site_state.UNTIL))
    return {name.removeprefix(site_state.UNTIL): datetime.fromtimestamp(until, UTC) for until, name in timestamps}


def _count_transactions(readings: Readings) -> dict[str, int]:
    """Return a site's transaction count by layer."""
    facts = (fact for reading in readings.values() for fact in reading.facts.items())
    counts = sorted((int(text), name) for name, text in facts if name.startswith(site_state.TRANSACTIONS))
    return {name.removeprefix(site_state.TRANSACTIONS): count for count, name in counts}


def _describe_data_loss(new_site: Readings, old_site: Readings, to: str, other: str) -> str:
    complete_times = complete_until(new_site) if find_site_in_charge(new_site) != to else {}
    new_counts, old_counts = _count_transactions(new_site), _count_transactions(old_site)
    coverage = [
        f"{to} has {layer} until {until:%Y-%m-%d %H:%M:%S}.{until.microsecond // 1000:03} UTC, "
        f"{(datetime.now(UTC) - until).total_seconds():.0f} s ago. "
        for layer, until in complete_times.items()
    ]
    gaps = [
        f"So far {other} has up to {max(old_counts[layer] - new_counts[layer], 0):,} more transactions in {layer}. "
        for layer in complete_times
        if layer in new_counts and layer in old_counts
    ]
    awaited = {
        layer for reading in new_site.values() for layer in reading.facts[site_state.AWAITED].split(", ") if layer
    }
    incomplete = sorted(awaited - complete_times.keys()) if find_site_in_charge(new_site) != to else []
    gaps += [f"{to} does not report a complete copy of {layer}: much of it may be missing. " for layer in incomplete]
    return "".join(coverage + gaps) + (
        f"Data that only {other} has is lost. If {other} still runs but neither {to} nor this computer reaches it, "
        "both sites will write: make sure that it is off"
    )

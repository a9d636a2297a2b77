"""Switch to the other site.

A *term* is a numbered period during which one site is in charge. The *term keepers* are the members that store
the current term. To switch, the operator's computer only announces a new term. The servers then stop the writes at
the old site and promote the new site by themselves.
"""

from collections.abc import Callable, Iterator, Mapping
from datetime import UTC, datetime

from holdfast.core.contract.hooks import site_state
from holdfast.core.contract.hooks.site_state import Term
from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import Reading, State
from holdfast.core.contract.task import Task
from holdfast.core.design.design import Design
from holdfast.core.errors import RunError
from holdfast.core.fleet import Connect, Fleet, connect_fleet, observe, run_on_hosts
from holdfast.core.operation import Operation
from holdfast.core.status.status import newest_term
from holdfast.host.counters import MARGIN_TEXT
from holdfast.ssh.connection import Wire

Readings = Mapping[Member, Reading]
START_TIMEOUT_S = 20.0
_CACHES_NOTE = "caches start empty, so their sessions and queued jobs are lost"


def find_term_keepers(design: Design) -> tuple[Member, ...]:
    """Return the members that store which site is in charge (the term). `plan_site_switch` needs their readings."""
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
    design: Design,
    target_site: str,
    is_other_lost: bool,
    readings: Readings,
    on_milestone: Callable[[str], object] = lambda _milestone: None,
) -> Operation:
    """Return the operation that puts site ``target_site`` in charge. Raises RunError if that is not possible.

    ``is_other_lost`` means that the other site is given up without waiting for its latest writes. At every poll,
    ``on_milestone`` is called with each milestone that has been reached so far, such as "new term agreed".
    """
    keepers = [member for member in find_term_keepers(design) if site_state.TERM_FACT in readings[member].facts]
    keeper_readings = {member: readings[member] for member in keepers}
    new_site_readings = {
        member: readings[member] for member in keepers if design.spec.host(member.host).site == target_site
    }
    old_site_readings = {member: readings[member] for member in keepers if member not in new_site_readings}
    other_site = next(site.name for site in design.spec.sites if site.name != target_site)
    has_majority = 2 * len(new_site_readings) > len(design.spec.at(target_site).hosts)
    if not has_majority:
        raise RunError(
            f"{target_site} can take over only if a majority of its hosts answers; holdfast status says what is wrong"
        )
    current_term = newest_term(keeper_readings)
    # If the current term already names the target site, an earlier switch began that term, and this one resumes it.
    # However, a new term is needed if the other site is declared lost while that switch is still unfinished.
    is_resuming = current_term.site == target_site and (
        not is_other_lost or all(_is_serving(reading, current_term) for reading in new_site_readings.values())
    )
    term = current_term if is_resuming else Term(current_term.number + 1, target_site, is_other_lost)
    is_new_planned_switch = not is_resuming and not is_other_lost
    if is_new_planned_switch and (reasons := list(_list_switch_obstacles(design, keeper_readings))):
        hint = f"Nothing was changed. If {other_site} is gone: holdfast site switch {target_site} --lost {other_site}"
        raise RunError("\n  ".join((f"{target_site} cannot take over without losing data:", *reasons)) + f"\n{hint}")
    first_keeper = min(new_site_readings)
    make_argv = design.components[first_keeper.component].leading.begin_term
    assert make_argv

    def list_pending_members(current: Readings) -> list[Member]:
        for milestone in _list_milestones(current[first_keeper], term):
            on_milestone(milestone)
        return [member for member in new_site_readings if not _is_serving(current[member], term)]

    if is_other_lost:
        reason = _describe_data_loss(design, new_site_readings, old_site_readings, target_site, other_site)
        reason += f". So that no id is given twice, each counter of a database skips {MARGIN_TEXT}"
    else:
        reason = f"{other_site} stops writing, {target_site} catches up, then takes writes"
    promote_task = Task(
        first_keeper,
        make_argv(term),
        description=f"term {term.number}: {target_site} takes over from {other_site}",
        reason=reason,
        interruption=_CACHES_NOTE if is_other_lost else "writes pause for a few seconds",
        pending=list_pending_members,
    )
    steps: tuple[Task, ...] = (promote_task,)
    if is_other_lost and old_site_readings:
        steps = (_make_fence_task(old_site_readings, make_argv(term), term, other_site), promote_task)
    lost_option = f" --lost {other_site}" if is_other_lost else ""
    return Operation(f"site switch {target_site}{lost_option}", steps)


def build_backup_start_commands(site: Design) -> dict[Member, tuple[str, ...]]:
    """Return the commands that start the backups of a site that has taken over."""
    return site.hook_results(lambda engine: engine.backups.start_due)


async def start_backups(site: Design, connect: Connect, excluded_hosts: frozenset[str]) -> list[str]:
    """Start a site's backups; return the hosts where that failed. A failure does not undo the switch."""
    commands = build_backup_start_commands(site)

    async def start(host: str, wire: Wire) -> bool:
        results = [
            await wire.run(argv, timeout_s=START_TIMEOUT_S)
            for member, argv in commands.items()
            if member.host == host
        ]
        return not any(result.exit_code for result in results)

    async with connect_fleet(site, connect, excluded_hosts) as fleet:
        started, _ = await run_on_hosts(fleet, start)
    return sorted({member.host for member in commands if not started.get(member.host)})


def list_removal_obstacles(design: Design, site: str, readings: Readings) -> Iterator[str]:
    """Yield the reasons why a site cannot be removed now. The other site must be in charge and have taken over."""
    other_site = next(site_spec.name for site_spec in design.spec.sites if site_spec.name != site)
    term = newest_term(readings)
    hint = (
        f"With the previous cluster file, run holdfast site switch {other_site}; add --lost {site} if {site} is gone"
    )
    other_keepers = (member for member in find_term_keepers(design.at(other_site)) if member in readings)
    if term.site == site:
        yield f"site {site} is in charge, and has the newest data. {hint}"
    elif unready_hosts := [member.host for member in other_keepers if not _is_serving(readings[member], term)]:
        host_list = ", ".join(unready_hosts)
        yield f"cannot remove {site} until {host_list} can confirm that {other_site} takes writes. {hint}"


def _make_fence_task(old_site_readings: Readings, argv: tuple[str, ...], term: Term, old_site_name: str) -> Task:
    """Return the task that tells the old site about the new term, and waits until that site has stopped writing."""

    def may_write(reading: Reading) -> bool:
        knows_term = reading.facts.get(site_state.TERM_FACT) == str(term.number)
        return not knows_term or bool(reading.facts[site_state.WRITING_FACT])

    return Task(
        min(old_site_readings),
        argv,
        description=f"term {term.number}: {old_site_name} stops serving",
        reason=f"{min(old_site_readings).host} still answers, but {term.site} may be unable to notify it",
        interruption=f"nobody can write until {term.site} has taken over",
        pending=lambda current: [member for member in old_site_readings if may_write(current[member])],
    )


def _list_milestones(reading: Reading, term: Term) -> Iterator[str]:
    if _is_in_term(reading, term):
        yield "new term agreed"
        yield from (f"{layer} writable" for layer in reading.facts[site_state.WRITING_FACT].split(", ") if layer)


def _is_in_term(reading: Reading, term: Term) -> bool:
    """Return whether a member is healthy and reports that ``term`` is in force."""
    return reading.state is State.OK and reading.facts[site_state.TERM_FACT] == str(term.number)


def _is_serving(reading: Reading, term: Term) -> bool:
    """Return whether a member is in ``term``, and reports that all layers of its site accept writes."""
    return _is_in_term(reading, term) and not reading.facts[site_state.NOT_WRITING_FACT]


def _list_switch_obstacles(design: Design, keeper_readings: Readings) -> Iterator[str]:
    yield from (
        f"{member.name} does not answer" for member in find_term_keepers(design) if member not in keeper_readings
    )
    yield from sorted({reading.facts[site_state.NOT_READY_FACT] for reading in keeper_readings.values()} - {""})


def _find_highest_by_layer(readings: Readings, prefix: str) -> dict[str, float]:
    """Return, for each layer, the highest number that any member reports as the fact ``prefix`` + layer."""
    facts = (fact for reading in readings.values() for fact in reading.facts.items())
    numbers = sorted((float(text), name.removeprefix(prefix)) for name, text in facts if name.startswith(prefix))
    # The highest number comes last, so the dictionary keeps it.
    return {layer: number for number, layer in numbers}


def find_replicated_until(readings: Readings) -> dict[str, datetime]:
    """Return, by layer, the time up to which the standby site has all writes."""
    unix_times = _find_highest_by_layer(readings, site_state.COMPLETE_UNTIL_PREFIX)
    return {layer: datetime.fromtimestamp(unix_time, UTC) for layer, unix_time in unix_times.items()}


def _describe_data_loss(
    design: Design, new_site_readings: Readings, old_site_readings: Readings, new_name: str, old_name: str
) -> str:
    warning = (
        f"Data that only {old_name} has is lost. If {old_name} still runs but neither {new_name} "
        f"nor this computer reaches it, both sites will take writes: make sure that {old_name} is off"
    )
    if find_site_in_charge(new_site_readings) == new_name:
        return warning
    sentences, replicated_until = [], find_replicated_until(new_site_readings)
    for layer, until in replicated_until.items():
        time_text = f"{until:%Y-%m-%d %H:%M:%S}.{until.microsecond // 1000:03} UTC"
        age_s = (datetime.now(UTC) - until).total_seconds()
        sentences.append(f"{new_name} has all writes to {layer} up to {time_text}, {age_s:.0f} s ago")
    new_counts = _find_highest_by_layer(new_site_readings, site_state.TRANSACTIONS_PREFIX)
    old_counts = _find_highest_by_layer(old_site_readings, site_state.TRANSACTIONS_PREFIX)
    for layer in replicated_until:
        if layer in new_counts and layer in old_counts:
            lost_count = max(old_counts[layer] - new_counts[layer], 0)
            sentences.append(f"So far {old_name} has up to {lost_count:,.0f} more transactions in {layer}")
    read_only_layers = {
        layer
        for reading in new_site_readings.values()
        for layer in reading.facts[site_state.NOT_WRITING_FACT].split(", ")
        if layer
    }
    caches = (layer.name for layer in design.spec.of_kind("cache"))
    for layer in sorted(read_only_layers.difference(replicated_until, caches)):
        sentences.append(f"{new_name} does not report a complete copy of {layer}: much of it may be missing")
    return ". ".join((*sentences, warning))

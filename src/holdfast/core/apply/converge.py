"""Apply a plan to the servers, stage by stage.

A *stage* is a group of components that start together. Its changed members must be healthy before the next stage
begins; see `gate.py`.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from itertools import chain, dropwhile
from typing import Unpack

from holdfast import __version__
from holdfast.common.grouping import group_by_key
from holdfast.core.apply import gate
from holdfast.core.apply.acting import act, act_on_hosts, install_program, run_concurrently
from holdfast.core.apply.applications import apply_separately, find_separate_components, select_followers
from holdfast.core.apply.drain import drained, find_dependent_clients, undrain_members
from holdfast.core.apply.file_locks import wait_for_file_locks
from holdfast.core.apply.gate import (
    count_standbys,
    is_leader,
    members_receiving_copy,
    observe_members,
    wait_for,
    wait_for_standbys,
)
from holdfast.core.apply.idle import kept_idle
from holdfast.core.apply.key_pairs import ensure_key_pairs
from holdfast.core.context import RunContext
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import (
    Archive,
    Directory,
    Effect,
    File,
    Once,
    Package,
    Part,
    Step,
    Unit,
    User,
    key_of,
)
from holdfast.core.contract.probes import Reading, State
from holdfast.core.design.design import Design
from holdfast.core.errors import GateError, RunError
from holdfast.core.fleet import Fleet, inspect_hosts
from holdfast.core.plan.plan import FOREIGN_KEY_PREFIX, PAUSE_KEY_PREFIX, Change, Plan, member_changes
from holdfast.core.poolers import RESTART_HINT, renew_poolers
from holdfast.core.remote_tasks import carry_out, run_once
from holdfast.core.service.requests import ActRequest
from holdfast.state.formats import EARLY_LEDGER_FORMAT, LEDGER_FORMAT

# A stage that still has changes after this many rounds will never converge.
MAX_ROUNDS = 5


async def apply(ctx: RunContext, plan: Plan, keep_going: bool = False) -> None:
    """Make the changes of a plan. Raises RunError at the first failure; running it again resumes from there.

    With ``keep_going``, the failure of one application is raised only after the others have been changed. If the
    apply is repeated, it stops at the same unhealthy member instead of breaking another one.
    """
    await install_prerequisites(ctx, plan)
    ctx = await ensure_key_pairs(ctx)
    await stop_foreign_services(ctx, plan)
    await _deliver_releases(ctx, plan)
    await ctx.trial.begin(ctx)
    stages = stages_from_first_change(ctx.design, plan)
    removals = [change for change in plan.changes if change.action == "-"]
    readings = await observe_members(ctx, ctx.reachable_members(*chain(*stages)))
    # Applications go last, so that no database or other engine restarts while a broken application is a member short.
    separate_names = find_separate_components(ctx.design) if keep_going else []
    for stage in stages:
        names = [name for name in stage if name not in separate_names]
        await _apply_stage(ctx, names, readings, require_healthy_peers=keep_going)

    async def apply_one(name: str) -> None:
        if name in chain(*stages):
            await _apply_stage(ctx, (name,), readings, require_healthy_peers=True)
        if own_removals := [change for change in removals if change.member.component == name]:
            await _remove_obsolete(ctx, own_removals)

    await apply_separately(ctx, plan, separate_names, apply_one)
    # Once for all hosts and applications, so that these waits do not add up.
    await gate.wait_until_stable(ctx, _started_applications(ctx, plan))
    other_removals = [change for change in removals if change.member.component not in separate_names]
    await _remove_obsolete(
        ctx, other_removals, design=ctx.design.digest, design_version=__version__, format=LEDGER_FORMAT
    )


def _started_applications(ctx: RunContext, plan: Plan) -> list[Member]:
    """Return the members of applications that a plan starts or restarts; all if it only finishes an apply."""
    changes = [change for change in plan.changes if change.action != "-"]
    started = {change.member for change in changes if _interrupts([change]) or change.key.startswith("unit:")}
    names = (name for name, component in ctx.design.components.items() if component.kind == "app")
    return [member for member in ctx.reachable_members(*names) if member in started or not changes]


def stages_from_first_change(design: Design, plan: Plan) -> tuple[tuple[str, ...], ...]:
    """Return the first stage that has a change, and all later stages. The earlier stages are up to date."""
    changed = {change.member.component for change in plan.changes}
    return tuple(dropwhile(changed.isdisjoint, design.stages))


async def apply_component(ctx: RunContext, *stage: str) -> None:
    """Bring the named components, which must all belong to the same stage, to the design. Raises RunError."""
    members = ctx.reachable_members(*stage)
    changes = (change for pending in (await fetch_current_changes(ctx, members)).values() for change in pending)
    plan = Plan(ctx.design.spec.name, ctx.design.digest, tuple(changes))
    await install_prerequisites(ctx, plan)
    await _deliver_releases(ctx, plan)
    await _apply_stage(ctx, stage, await observe_members(ctx, members))


async def apply_system_components(ctx: RunContext) -> None:
    """Bring the system components, such as the firewall, to the design. Raises RunError."""
    for stage in ctx.design.stages:
        # Apply a stage's components together: one may be unhealthy until another has set up the WireGuard tunnel.
        if names := [name for name in stage if ctx.design.components[name].system]:
            await apply_component(ctx, *names)


async def install_prerequisites(ctx: RunContext, plan: Plan) -> None:
    """Install Holdfast's program, the files marked ``early`` and all packages, before any engine is configured."""
    await install_program(ctx, {change.member.host for change in plan.changes})
    parts = _select_changed_parts(
        ctx, plan, lambda part: isinstance(part, Package) or (isinstance(part, File) and part.early)
    )
    if hosts := sorted({member.host for member in parts for part in parts[member] if isinstance(part, Package)}):
        ctx.report(f"installing packages on {', '.join(hosts)}")
    await act_on_hosts(ctx, parts)


async def _deliver_releases(ctx: RunContext, plan: Plan) -> None:
    """Deliver new releases to all hosts in parallel, so that no member is drained during a transfer.

    A live release that is damaged is repaired later, when its member is changed.
    """
    non_interrupting_plan = replace(
        plan, changes=tuple(change for change in plan.changes if not _interrupts([change]))
    )
    await act_on_hosts(ctx, _select_changed_parts(ctx, non_interrupting_plan, lambda part: isinstance(part, Archive)))


def _select_changed_parts(
    ctx: RunContext, plan: Plan, is_selected: Callable[[Part], bool]
) -> dict[Member, list[Part]]:
    """Return the parts that a plan changes and that ``is_selected`` accepts, by member."""
    changed = {(change.member, change.key) for change in plan.changes}
    return {
        member: [part for part in member_parts if is_selected(part) and (member, key_of(part)) in changed]
        for member, member_parts in ctx.design.parts.items()
        if member.host in ctx.fleet.wires
    }


async def stop_foreign_services(ctx: RunContext, plan: Plan) -> None:
    """Stop and disable conflicting services that Holdfast does not manage. The operator has already agreed."""
    for host, wire in ctx.fleet.wires.items():
        units = [
            change.key.removeprefix(FOREIGN_KEY_PREFIX) for change in plan.takeovers if change.member.host == host
        ]
        if units:
            ctx.report(f"{host}: stopping and disabling {', '.join(units)}")
            await act(ctx, host, wire, {"stop": units})


async def pause_old_services(ctx: RunContext, plan: Plan) -> None:
    """Stop and disable the services in `Plan.pauses`, the last stage first. The apply starts them again.

    The hosts' ledgers keep the early format until all services have stopped, so an interrupted pause is repeated.
    """
    if not plan.pauses:
        return
    await _remove_obsolete(ctx, (), format=EARLY_LEDGER_FORMAT)
    # Packages may take long to install, or fail. The site is still up meanwhile.
    await install_prerequisites(ctx, plan)
    await _deliver_releases(ctx, plan)
    ctx.report("the pause begins: stopping all services")
    for changes in group_by_key((change.member.component, change) for change in reversed(plan.pauses)).values():
        stops = [replace(change, key=change.key.replace(PAUSE_KEY_PREFIX, "unit:", 1)) for change in changes]
        await _remove_obsolete(ctx, stops)
    await _remove_obsolete(ctx, (), format=LEDGER_FORMAT)


async def _apply_stage(
    ctx: RunContext,
    stage: Sequence[str],
    initial_readings: Mapping[Member, Reading],
    require_healthy_peers: bool = False,
) -> None:
    """Make the changes of a stage in rounds. Each round inspects the hosts again, as one change can cause another.

    For example, an engine reports that a new parameter needs a restart only after it has loaded that parameter.
    Changes that interrupt nobody go first. ``initial_readings`` were taken before the first change.

    With ``require_healthy_peers``, an application's member is interrupted only if its up-to-date peers are healthy.
    Otherwise each repetition of a failed apply would break one more member.
    """
    members = ctx.reachable_members(*stage)
    changed_members: dict[Member, None] = {}
    readings = dict(initial_readings)
    for _ in range(MAX_ROUNDS):
        changes = await fetch_current_changes(ctx, members)
        if not changes:
            await wait_for(ctx, changed_members)
            return
        # Wait for members that are copying their data, because they defer their steps until the copy is complete.
        await wait_for(ctx, changed_members, members_receiving_copy)
        if pending_once := find_pending_once_parts(ctx.design, members, changes):
            await _run_once_parts(ctx, pending_once, changes)
            continue
        due_changes = {member: select_due_changes(ctx.design, member, pending) for member, pending in changes.items()}
        # Treat a member as serving unless all its readings were DOWN: if it was up before, it may be back soon.
        fresh_readings = await observe_members(
            ctx, tuple(member for member in due_changes if _interrupts(due_changes[member]))
        )
        readings |= {member: reading for member, reading in fresh_readings.items() if reading.state is not State.DOWN}
        parallel_members, serial_members = split_by_interruption(ctx.design, members, due_changes, readings)
        waiting_members = select_followers(ctx.design, parallel_members, readings)
        if first_members := tuple(member for member in parallel_members if member not in waiting_members):
            changed_members |= dict.fromkeys(first_members)
            await _change_together(ctx, first_members, due_changes)
            awaited_names = {member.component for member in waiting_members}
            readings |= await wait_for(ctx, (member for member in first_members if member.component in awaited_names))
            continue
        if require_healthy_peers:
            names = {member.component for member in serial_members}
            peers = ctx.reachable_members(*(name for name in names if ctx.design.components[name].kind == "app"))
            await wait_for(ctx, (peer for peer in peers if peer not in changes))
        # Before interrupting a member, wait until those already changed are healthy.
        await wait_for(ctx, (member for member in changed_members if member not in changes))
        for member in serial_members:
            # Fetch the changes again, because changing an earlier member may have completed some of them. For
            # example, a leader that has to restart before its replicas is restarted with the first replica's change.
            if remaining := (await fetch_current_changes(ctx, (member,))).get(member):
                await _change_alone(ctx, member, select_due_changes(ctx.design, member, remaining))
    recurring = "; ".join(change.description for pending in changes.values() for change in pending)
    raise GateError(f"{', '.join(stage)} does not converge; these changes keep coming back: {recurring}")


async def fetch_current_changes(ctx: RunContext, members: tuple[Member, ...]) -> dict[Member, tuple[Change, ...]]:
    """Return the current changes by member; the plan may be out of date by the time they are made."""
    hosts = {member.host for member in members}
    fleet = Fleet({host: wire for host, wire in ctx.fleet.wires.items() if host in hosts}, {})
    host_states, failures = await inspect_hosts(ctx.design, fleet, ctx.values, frozenset(members))
    if failures:
        raise RunError("; ".join(f"{host}: {reason}" for host, reason in failures.items()))
    by_member = {
        member: member_changes(member, ctx.design.parts[member], host_states[member.host], {}) for member in members
    }
    return {member: changes for member, changes in by_member.items() if changes}


def find_pending_once_parts(
    design: Design, members: Iterable[Member], changes: Mapping[Member, Iterable[Change]]
) -> dict[Member, list[Once]]:
    """Return the `Once` parts that still have to run, each assigned to the first member that needs it.

    A `Once` part is a command that runs on only one host. It counts as done if any member no longer needs it.
    A part without `Once.mark` is assigned to every member that needs it.
    """
    changed = {(member, change.key) for member in changes for change in changes[member]}
    parts = [(member, part) for member in sorted(members) for part in design.parts[member] if isinstance(part, Once)]
    covered = {(member.component, key_of(part)) for member, part in parts if (member, key_of(part)) not in changed}
    pending: dict[Member, list[Once]] = {}
    for member, part in parts:
        is_covered = part.mark and (member.component, key_of(part)) in covered
        if (member, key_of(part)) in changed and not is_covered:
            pending.setdefault(member, []).append(part)
            covered.add((member.component, key_of(part)))
    return pending


async def _run_once_parts(
    ctx: RunContext, pending_once: Mapping[Member, list[Once]], changes: Mapping[Member, Iterable[Change]]
) -> None:
    """Install the users, folders and files that `Once` parts need, and run those parts. No unit is changed yet."""
    keys = {(member, change.key) for member in pending_once for change in changes[member]}
    parts = {
        member: [
            part
            for part in ctx.design.parts[member]
            if (member, key_of(part)) in keys and _is_needed_before_once(part, once_parts)
        ]
        for member, once_parts in pending_once.items()
    }
    await act_on_hosts(ctx, parts)
    for member, once_parts in pending_once.items():
        try:
            for part in once_parts:
                await run_once(ctx, member, part)
        finally:
            # Half a migration changes the schema too.
            if await renew_poolers(ctx.design, ctx.fleet, member.component, ctx.report):
                ctx.report(f"running web processes have prepared statements for the former schema; {RESTART_HINT}")


def _is_needed_before_once(part: Part, once_parts: Iterable[Once]) -> bool:
    if isinstance(part, File):
        return not part.unit or any(part.path in once.required_files for once in once_parts)
    return isinstance(part, (User, Directory))


def select_due_changes(design: Design, member: Member, changes: tuple[Change, ...]) -> tuple[Change, ...]:
    """Return the changes of a member that are due now.

    A step that interrupts the member is deferred until all other changes have been made, because they may make the
    step unnecessary or harmless. For example, they may fix a parameter that prevents a start.
    """
    deferred_keys = {key_of(part) for part in design.parts[member] if _is_interrupting_step(part)}
    return tuple(change for change in changes if change.key not in deferred_keys) or changes


def _is_interrupting_step(part: Part) -> bool:
    return isinstance(part, Step) and part.effect >= Effect.RESTART


def split_by_interruption(
    design: Design,
    members: Iterable[Member],
    changes: Mapping[Member, tuple[Change, ...]],
    readings: Mapping[Member, Reading],
) -> tuple[tuple[Member, ...], tuple[Member, ...]]:
    """Return the members that can be changed in parallel, and those to change one by one (the leader last)."""
    changing_members = [member for member in members if member in changes]
    serial_members = {
        member for member in changing_members if _interrupts(changes[member]) and _is_serving(member, readings)
    }
    parallel_members = tuple(member for member in changing_members if member not in serial_members)
    return parallel_members, tuple(sorted(serial_members, key=lambda member: _change_order(design, member, readings)))


def _change_order(design: Design, member: Member, readings: Mapping[Member, Reading]) -> tuple[bool, bool, Member]:
    """Return a sort key that puts idle members first, then members with running jobs, and the leader last."""
    has_running_jobs = member in readings and bool(readings[member].restart_waits_s)
    return is_leader(design, member, readings), has_running_jobs, member


def _interrupts(changes: Iterable[Change]) -> bool:
    return any(change.effect >= Effect.RESTART for change in changes)


def _is_serving(member: Member, readings: Mapping[Member, Reading]) -> bool:
    # A member in an unknown state may be serving, so it is changed alone.
    return member in readings and readings[member].state is not State.DOWN


async def _change_together(
    ctx: RunContext, members: tuple[Member, ...], changes: Mapping[Member, tuple[Change, ...]]
) -> None:
    ctx.report(f"changing {', '.join(member.name for member in members)}")
    parts = {member: _select_parts_to_apply(ctx.design, member, changes[member]) for member in members}
    # A step may affect all members, so steps run only after every host has accepted its files.
    steps = {member: [part for part in parts[member] if _is_step_after_files(part)] for member in members}
    other_parts = {member: [part for part in parts[member] if not _is_step_after_files(part)] for member in members}
    # An application whose web server is down may still run jobs.
    async with kept_idle(ctx, (member for member in members if _interrupts(changes[member]))):
        await act_on_hosts(ctx, other_parts, find_units_to_restart(changes))
    await act_on_hosts(ctx, steps)
    # These were down, so they needed no drain. But their clients must learn that they have changed.
    await undrain_members(ctx, (member for member in members if _interrupts(changes[member])))


def _is_step_after_files(part: Part) -> bool:
    return isinstance(part, Step) and not part.needs_only_packages


async def _change_alone(ctx: RunContext, member: Member, changes: Iterable[Change]) -> None:
    await wait_for_file_locks(ctx, member)
    # An application restarts with its pooler and with its shared folders.
    async with kept_idle(ctx, (member, *find_dependent_clients(ctx.design, member))):
        await _change_idle_member(ctx, member, changes)
    await ctx.trial.in_use(ctx, member)


async def _change_idle_member(ctx: RunContext, member: Member, changes: Iterable[Change]) -> None:
    await ctx.trial.before_change(ctx, member)
    ctx.report(f"changing {member.name}")
    standby_count = await count_standbys(ctx, member.component)
    if await switch_over(ctx, member):
        await wait_for_standbys(ctx, member.component, standby_count)
    async with drained(ctx, member):
        parts = _select_parts_to_apply(ctx.design, member, changes)
        await act_on_hosts(ctx, {member: parts}, find_units_to_restart({member: changes}))
        if await gate.needs_steps(ctx, member):
            # The member is waiting for a step that `select_due_changes` has deferred, such as the restart for a
            # parameter that has just changed.
            steps = [part for part in ctx.design.parts[member] if _is_interrupting_step(part)]
            await act_on_hosts(ctx, {member: steps})
            # A step that depends on the other site may still be needed afterwards. Do not wait for that step here:
            # the next round of `_apply_stage` runs it again.
            await wait_for(ctx, (member,), gate.recovering_members)
        await ctx.trial.before_use(ctx, member)
    await wait_for_standbys(ctx, member.component, standby_count)


async def restart(ctx: RunContext, component: str) -> None:
    """Restart all units of a component, one member after the other, the leader last. Raises RunError."""
    members = ctx.reachable_members(component)
    readings = await observe_members(ctx, members)
    for member in sorted(members, key=lambda member: _change_order(ctx.design, member, readings)):
        units = [part for part in ctx.design.parts[member] if isinstance(part, Unit) and part.running]
        changes = [Change(member, key_of(unit), "~", Effect.RESTART, description="requested") for unit in units]
        await _change_alone(ctx, member, changes)


def find_units_to_restart(changes: Mapping[Member, Iterable[Change]]) -> dict[Member, list[str]]:
    """Return, by member, the units to restart explicitly. Restarts caused by a changed file are not included."""
    units = {
        member: [change.key for change in pending if change.key.startswith("unit:") and _interrupts([change])]
        for member, pending in changes.items()
    }
    return {member: [key.removeprefix("unit:") for key in keys] for member, keys in units.items()}


def _select_parts_to_apply(design: Design, member: Member, changes: Iterable[Change]) -> list[Part]:
    """Return the parts to send, in design order. Units and non-interrupting steps are sent even if unchanged."""
    keys = {change.key for change in changes}
    return [
        part
        for part in design.parts[member]
        if key_of(part) in keys
        or isinstance(part, Unit)
        or (isinstance(part, Step) and not _is_interrupting_step(part))
    ]


async def switch_over(ctx: RunContext, member: Member) -> bool:
    """If a member is the leader, hand that role to a peer. Return whether it was the leader. Raises RunError."""
    component = ctx.design.components[member.component]
    if component.leading.switchover is None or len(ctx.design.contexts[member].peers) < 2:
        return False
    others = {host.name for host in ctx.design.contexts[member].peers} - {member.host}
    successor = next((host for host in ctx.successors.get(member.component, ()) if host in others), "")
    return await carry_out(ctx, component.leading.switchover(ctx.design.contexts[member], successor))


async def _remove_obsolete(ctx: RunContext, removals: Sequence[Change], **ledger_entries: Unpack[ActRequest]) -> None:
    """Remove files and units that the design no longer has. Each host adds ``ledger_entries`` to its ledger."""

    def make_request(host: str) -> ActRequest:
        keys = [change.key for change in removals if change.member.host == host]
        return {
            "remove": [key.removeprefix("file:") for key in keys if key.startswith("file:")],
            "stop": [key.removeprefix("unit:") for key in keys if key.startswith("unit:")],
            **ledger_entries,
        }

    await run_concurrently({host: act(ctx, host, wire, make_request(host)) for host, wire in ctx.fleet.wires.items()})

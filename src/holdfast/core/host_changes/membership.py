"""Add members to a running cluster and remove them. Every action is idempotent, as an apply can stop anywhere.

Members join and leave in phases; a `Phase` is one step from one design to the next. A component is *regrouped* in a
phase if it is replicated and gains or loses a member.
"""

import asyncio
from collections.abc import Iterable, Iterator, Mapping
from contextlib import nullcontext
from dataclasses import replace

from holdfast.common.text import unique
from holdfast.core.apply import converge, removal
from holdfast.core.apply.acting import act_on_hosts
from holdfast.core.apply.drain import drain_member, local_services_drained, undrained_after_failure
from holdfast.core.apply.file_locks import wait_for_file_locks
from holdfast.core.apply.gate import members_in_roles, observe_members, unhealthy_members, wait_for
from holdfast.core.apply.idle import kept_idle
from holdfast.core.context import RunContext
from holdfast.core.contract.component import HostCommand
from holdfast.core.contract.context import bindings_of_kind
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import Certificate, Directory, Effect, File, Part, Unit, User, key_of
from holdfast.core.contract.probes import Reading, State
from holdfast.core.contract.services import ServiceProxyTerms
from holdfast.core.design.design import Design
from holdfast.core.design.layout import data_folders_of
from holdfast.core.fleet import Fleet
from holdfast.core.host_changes.phases import MIN_QUORUM_GROUP, Phase
from holdfast.core.host_changes.transfers import list_histories
from holdfast.core.plan.plan import Change
from holdfast.features.sites.switch import is_standby_site

COMMAND_TIMEOUT_S = 120.0


async def join(ctx: RunContext, phase: Phase) -> None:
    """Start the new members that need a copy of the data, one at a time. Raises RunError.

    This happens before any running member is restarted. All other changes are left to the apply that follows.
    """
    design = ctx.design
    start_order = [name for stage in design.stages for name in stage]
    await converge.apply_system_components(ctx)
    # The routers are reloaded next, and may then reach a running service only through a proxy that is new.
    proxies = bindings_of_kind(design.bindings, ServiceProxyTerms)
    for name in unique(binding.server.component for binding in proxies):
        await converge.apply_component(ctx, name)
    running_members = tuple(member for member in ctx.reachable_members(*start_order) if member not in phase.joining)
    # If backups, logs or metrics move to other hosts, set up those hosts first. The former hosts no longer receive
    # data, so this cannot wait until a database has joined, which may take hours. A layer's further components only
    # get their units now, because their steps may need a shared folder that has yet to join.
    keepers = [
        member
        for transfer in phase.transfers
        for member, _ in list_histories(ctx, transfer.component, transfer.target)
        if member.component != transfer.component
    ]
    growing_components = (*phase.regrouped_components, *(member.component for member in keepers))
    await _announce_new_members(ctx, unique((*running_members, *keepers)), growing_components)
    for name in dict.fromkeys(transfer.component for transfer in phase.transfers):
        await converge.apply_component(ctx, name)
    prerequisites = {
        binding.server.component
        for binding in design.bindings
        if binding.need.starts_first
        and binding.client in phase.joining
        and binding.client.component in phase.regrouped_components
    }
    for name in start_order:
        if name in phase.regrouped_components and phase.staying_members(name):
            for member in sorted(phase.joining.intersection(design.members_of(name))):
                await _admit(ctx, member)
        elif name in prerequisites:
            await converge.apply_component(ctx, name)


async def _announce_new_members(
    ctx: RunContext, members: tuple[Member, ...], growing_components: tuple[str, ...]
) -> None:
    """Tell the running ``members`` about the new ones, so that peers admit them and routers find them.

    Only the changes that need at most a reload are applied.
    """
    ctx.report("introducing the new members to the running ones")
    changes = await converge.fetch_current_changes(ctx, members)
    # Change one host at a time, so that the other hosts keep serving while it reloads.
    for host in ctx.fleet.wires:
        parts = {}
        for member in (member for member in changes if member.host == host):
            is_growing = member.component in growing_components
            parts[member] = non_interrupting_parts(ctx.design, member, changes[member], is_growing)
        await act_on_hosts(ctx, parts)


def non_interrupting_parts(
    design: Design, member: Member, changes: Iterable[Change], is_group_growing: bool
) -> list[Part]:
    """Return the changed parts of a member that need at most a reload, and the running units that may be reloaded.

    ``is_group_growing`` means that the member's component is gaining members. In that case, units that have not
    been started are included too. The reason is that a component with a single member runs no voting service,
    and that service must start before the first new member can reach a quorum.
    """
    effects = {change.key: change.effect for change in changes}

    def is_non_interrupting(part: Part) -> bool:
        if isinstance(part, Unit):
            effect = effects.get(key_of(part), Effect.RELOAD)
            return effect is Effect.RELOAD or (is_group_growing and part.running and effect is Effect.NONE)
        changed = key_of(part) in effects and effects[key_of(part)] <= Effect.RELOAD
        return changed and isinstance(part, (User, Directory, Certificate, File))

    return [part for part in design.parts[member] if is_non_interrupting(part)]


async def _admit(ctx: RunContext, member: Member) -> None:
    ctx.report(f"{member.name} joins")
    single_host_fleet = Fleet({member.host: ctx.fleet.wires[member.host]}, unreachable={})
    await converge.apply_component(replace(ctx, fleet=single_host_fleet), member.component)
    await wait_for(ctx, (member,))


async def leave(ctx: RunContext, phase: Phase) -> None:
    """Remove the members that leave in a phase, at one site. Raises RunError.

    Leaders among them switch over first. Then the members are stopped, clients before the servers that they use.
    """
    design = ctx.design
    for name in phase.regrouped_components:
        for member in sorted(phase.leaving.intersection(design.members_of(name))):
            await _step_down(ctx, phase, member)
        await _prepare_to_shrink(ctx, phase, name)
    for name in removal.stop_order(design):
        members = tuple(phase.leaving.intersection(design.members_of(name)))
        if name not in phase.after.components:
            # The whole component is removed: stop all members together, so that none notices the loss of its peers.
            await asyncio.gather(
                *(removal.stop_member(ctx, member) for member in members if member.host in ctx.fleet.wires)
            )
            continue
        readings = await observe_members(ctx, members)
        leaders = members_in_roles(readings, design.components[name].leading.roles)
        # Remove unreachable members first: while they belong to the group, their missing votes endanger the quorum.
        order = sorted(members, key=lambda member: (member.host in ctx.fleet.wires, member in leaders, member))
        for retired_count, member in enumerate(order):
            group_size = len(design.members_of(name)) - retired_count
            await _retire(ctx, phase, member, readings[member], group_size)
    # Lift the fencing of the leaving hosts last, because such a host can do harm until its members have stopped.
    for host, argv in list_forget_commands(phase):
        if host in ctx.fleet.wires:
            await ctx.fleet.run(host, argv, COMMAND_TIMEOUT_S)


def list_forget_commands(phase: Phase) -> Iterator[tuple[str, tuple[str, ...]]]:
    """Yield (host to run on, argv) for each ``forget`` command, which lifts the fencing of a leaving host.

    A member that has fenced a host runs this command only if it leaves too. Members that stay lift the fencing
    when they get their new settings.
    """
    for member in sorted(phase.leaving):
        if make_argv := phase.before.components[member.component].membership.forget:
            for leaving_host in phase.released:
                yield member.host, make_argv(phase.before.contexts[member], leaving_host)


async def _step_down(ctx: RunContext, phase: Phase, member: Member) -> None:
    """Wait until the staying members are healthy, then switch over to one of them if ``member`` is the leader."""
    await wait_for(ctx, phase.staying_members(member.component))
    if member.host in ctx.fleet.wires:
        await converge.switch_over(ctx, member)


async def _prepare_to_shrink(ctx: RunContext, phase: Phase, component: str) -> None:
    """Let one of the staying members prepare for the smaller group, if the component loses a member."""
    staying = next((member for member in phase.staying_members(component) if member.host in ctx.fleet.wires), None)
    if staying and phase.leaving.intersection(ctx.design.members_of(component)):
        make_argv = ctx.design.components[component].membership.prepare_to_shrink
        if argv := make_argv(phase.after.contexts[staying]):
            await ctx.fleet.run(staying.host, argv, COMMAND_TIMEOUT_S)


async def _retire(ctx: RunContext, phase: Phase, member: Member, reading: Reading, group_size: int) -> None:
    """Stop a member, and expel it from its group, which has ``group_size`` members including this one."""
    engine, staying_members = ctx.design.components[member.component], phase.staying_members(member.component)
    # Do not wait for a leader at a standby site, because the leader may be at the other site.
    needs_leader = engine.leading.switchover and not await is_standby_site(ctx.design, ctx.fleet)

    def select_pending(readings: Mapping[Member, Reading]) -> tuple[Member, ...]:
        has_leader = not needs_leader or members_in_roles(readings, engine.leading.roles)
        return unhealthy_members(readings) if has_leader else tuple(readings)

    await wait_for(ctx, staying_members, select_pending)
    ctx.report(f"{member.name} leaves")
    expel_command = engine.membership.expel if staying_members and data_folders_of(ctx.design, member) else None
    # A member that is expelled while it runs returns errors to its clients, so it is normally stopped first. In a
    # group of two, however, stopping it would leave no quorum to expel it.
    stops_first = group_size >= MIN_QUORUM_GROUP
    if expel_command and not stops_first:
        await _expel(ctx, staying_members[0], expel_command, member)
    if member.host in ctx.fleet.wires:
        remaining_parts = () if member in phase.joining else phase.after.parts.get(member, ())
        disposable_folders = engine.membership.disposable_folders(ctx.design.contexts[member])
        await wait_for_file_locks(ctx, member)
        kept_units = [part.name for part in remaining_parts if isinstance(part, Unit)]
        draining = local_services_drained(ctx, member) if engine.membership.leaves_first else nullcontext()
        async with undrained_after_failure(ctx, member), kept_idle(ctx, (member,)):
            if reading.state is not State.DOWN:
                await drain_member(ctx, member)
            async with draining:
                await removal.stop_member(ctx, member, kept_units, disposable_folders)
    if expel_command and stops_first:
        await _expel(ctx, staying_members[0], expel_command, member)


async def _expel(ctx: RunContext, executor: Member, command: HostCommand, member: Member) -> None:
    """Run the ``command`` that expels ``member`` from its group, on the host of the remaining member ``executor``."""
    argv = command(ctx.design.contexts[executor], ctx.design.spec.host(member.host))
    await ctx.fleet.run(executor.host, argv, COMMAND_TIMEOUT_S)

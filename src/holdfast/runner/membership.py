"""Add members to a running cluster and remove them. Every action is repeatable, as an apply can stop anywhere."""

import asyncio
from collections.abc import Iterable, Iterator, Mapping
from contextlib import nullcontext
from dataclasses import replace

from holdfast.design.design import Design
from holdfast.design.layout import data_folders_of
from holdfast.design.transition import MIN_QUORUM_GROUP, Phase
from holdfast.model.contract import HostCommand
from holdfast.model.member import Member
from holdfast.model.parts import Certificate, Directory, Effect, File, Part, Unit, User, key_of
from holdfast.model.probes import Reading, State
from holdfast.runner import converge, removal
from holdfast.runner.acting import act_on_hosts
from holdfast.runner.context import RunContext
from holdfast.runner.drain import drain_member, servers_drained
from holdfast.runner.fleet import Fleet
from holdfast.runner.gate import members_in_roles, observe_only, unhealthy_members, wait_for, wait_until_idle
from holdfast.runner.plan import Change
from holdfast.runner.site_switch import is_standby_site

COMMAND_TIMEOUT_S = 120.0


async def join(ctx: RunContext, phase: Phase) -> None:
    """Start the new members that get a copy of data, one at a time, before any other is restarted. Raises RunError.

    The remaining members are left to the converge that follows.
    """
    design = ctx.design
    order = [name for stage in design.stages for name in stage]
    for stage in design.stages:
        # Apply them together: one may need the tunnel that another one sets up to become healthy.
        if system := [name for name in stage if design.components[name].system]:
            await converge.apply_component(ctx, *system)
    running = (member for name in order for member in design.of(name) if member not in phase.joining)
    await _announce_new_members(ctx, running, phase.regrouped_components)
    # Do these first: their old members are cut off by now, and a database may take hours to join.
    for name in dict.fromkeys(transfer.component for transfer in phase.transfers):
        await converge.apply_component(ctx, name)
    needed = {
        binding.server.component
        for binding in design.bindings
        if binding.need.first
        and binding.client in phase.joining
        and binding.client.component in phase.regrouped_components
    }
    for name in order:
        if name in phase.regrouped_components and phase.staying_members(name):
            for member in sorted(phase.joining.intersection(design.of(name))):
                await _admit(ctx, member)
        elif name in needed:
            await converge.apply_component(ctx, name)


async def _announce_new_members(ctx: RunContext, members: Iterable[Member], regrouped: tuple[str, ...]) -> None:
    """Announce new members to running ones, with reloads only, so that peers admit them and routers find them."""
    ctx.say("introducing the new members to the running ones")
    changes = await converge.stage_changes(ctx, tuple(member for member in members if member.host in ctx.fleet.wires))
    # Host by host, so that the others keep serving while one reloads.
    for host in ctx.fleet.wires:
        member_parts = [
            (member, non_interrupting_parts(ctx.design, member, member_changes, member.component in regrouped))
            for member, member_changes in changes.items()
            if member.host == host
        ]
        await act_on_hosts(ctx, {host: member_parts})


def non_interrupting_parts(design: Design, member: Member, changes: Iterable[Change], grows: bool) -> list[Part]:
    """Return the changed parts of a member that need a reload at most, and the running units that may get one.

    If the member's group ``grows``, also return the units that it has to start: a lone member runs no voting
    service, and the first member to join would wait in vain for a quorum.
    """
    effects = {change.key: change.effect for change in changes}

    def is_quiet(part: Part) -> bool:
        if isinstance(part, Unit):
            effect = effects.get(key_of(part), Effect.RELOAD)
            return effect is Effect.RELOAD or (grows and part.running and effect is Effect.NONE)
        changed = key_of(part) in effects and effects[key_of(part)] <= Effect.RELOAD
        return changed and isinstance(part, (User, Directory, Certificate, File))

    return [part for part in design.parts[member] if is_quiet(part)]


async def _admit(ctx: RunContext, member: Member) -> None:
    ctx.say(f"{member.name} joins")
    await converge.apply_component(
        replace(ctx, fleet=Fleet({member.host: ctx.fleet.wires[member.host]}, {})), member.component
    )
    await wait_for(ctx, (member,))


async def leave(ctx: RunContext, phase: Phase) -> None:
    """Remove members from one site: move leaders away, then stop clients before their servers. Raises RunError."""
    design = ctx.design
    for name in phase.regrouped_components:
        for member in sorted(phase.leaving.intersection(design.of(name))):
            await _step_down(ctx, phase, member)
    for name in removal.stop_order(design):
        members = tuple(phase.leaving.intersection(design.of(name)))
        if name not in phase.after.components:
            # The whole component goes: stop all members together, so that none notices the loss of its peers.
            await asyncio.gather(
                *(removal.stop_member(ctx, member) for member in members if member.host in ctx.fleet.wires)
            )
            continue
        readings = await observe_only(ctx, members)
        leaders = members_in_roles(readings, design.components[name].leading.roles)
        # Unreachable members go first, because each vote that they keep counts against the quorum.
        ordered = sorted(members, key=lambda member: (member.host in ctx.fleet.wires, member in leaders, member))
        for retired_count, member in enumerate(ordered):
            await _retire(ctx, phase, member, readings[member], len(design.of(name)) - retired_count)
    # This comes last, because a leaving host can do harm until its members have stopped.
    for host, argv in forget_commands(phase):
        if host in ctx.fleet.wires:
            await ctx.fleet.run(host, argv, COMMAND_TIMEOUT_S)


def forget_commands(phase: Phase) -> Iterator[tuple[str, tuple[str, ...]]]:
    """Yield (host, argv) to make leaving members forget the released hosts. Staying members get new settings."""
    for member in sorted(phase.leaving):
        if forget := phase.before.components[member.component].membership.forget:
            yield from (
                (member.host, forget(phase.before.contexts[member], released_host))
                for released_host in phase.released
            )


async def _step_down(ctx: RunContext, phase: Phase, member: Member) -> None:
    """Wait until the staying members are healthy, then switch over to one of them if ``member`` is the leader."""
    await wait_for(ctx, phase.staying_members(member.component))
    if member.host in ctx.fleet.wires:
        await converge.switch_over(ctx, member)


async def _retire(ctx: RunContext, phase: Phase, member: Member, reading: Reading, group_size: int) -> None:
    engine, staying = ctx.design.components[member.component], phase.staying_members(member.component)
    # A standby site's leader may be at the other site.
    needs_leader = engine.leading.switchover and not await is_standby_site(ctx.design, ctx.fleet)

    def pending(readings: Mapping[Member, Reading]) -> tuple[Member, ...]:
        has_leader = not needs_leader or members_in_roles(readings, engine.leading.roles)
        return unhealthy_members(readings) if has_leader else tuple(readings)

    await wait_for(ctx, staying, pending)
    ctx.say(f"{member.name} leaves")
    expel = engine.membership.expel if staying and data_folders_of(ctx.design, member) else None
    # A member expelled while running returns errors to its clients. But if one of two stops, no quorum can expel it.
    stops_first = group_size >= MIN_QUORUM_GROUP
    if expel and not stops_first:
        await _run_host_command(ctx, staying[0], expel, member)
    if member.host in ctx.fleet.wires:
        if reading.state is not State.DOWN:
            await wait_until_idle(ctx, member)
            await drain_member(ctx, member)
        remaining_parts = () if member in phase.joining else phase.after.parts.get(member, ())
        discard = engine.membership.disposable(ctx.design.contexts[member])
        async with servers_drained(ctx, member) if engine.membership.leaves_first else nullcontext():
            await removal.stop_member(
                ctx, member, [part.name for part in remaining_parts if isinstance(part, Unit)], discard
            )
    if expel and stops_first:
        await _run_host_command(ctx, staying[0], expel, member)


async def _run_host_command(ctx: RunContext, executor: Member, command: HostCommand, member: Member) -> None:
    argv = command(ctx.design.contexts[executor], ctx.design.spec.host(member.host))
    await ctx.fleet.run(executor.host, argv, COMMAND_TIMEOUT_S)

"""Move a layer's leader to another host."""

import asyncio
from collections.abc import Mapping
from functools import partial

from holdfast.cli.terminal import say
from holdfast.core.apply.gate import members_in_roles, refuse_unknown_leader
from holdfast.core.apply.idle import wait_until_idle
from holdfast.core.apply.steps import show_and_perform
from holdfast.core.cluster import Cluster
from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import Reading
from holdfast.core.contract.task import Task
from holdfast.core.design.design import Design
from holdfast.core.errors import RunError
from holdfast.core.lock import locked
from holdfast.core.opening import site_in_charge
from holdfast.core.operation import Action, Operation


def switch_over(cluster: Cluster, layer: str, target_host: str, yes: bool) -> None:
    """Move a layer's leader to ``target_host``, or to any healthy host if none is given. Raises RunError."""
    design = cluster.design
    component = _find_switchover_component(design, layer)
    site = site_in_charge(cluster)
    members = design.at(site).members_of(component)
    hosts = [member.host for member in members]
    if target_host and target_host not in hosts:
        site_prefix = f"at {site}, which is in charge, " if site else ""
        raise RunError(f"{site_prefix}{component} does not run on {target_host}; it runs on {', '.join(hosts)}")
    operation = asyncio.run(plan_switchover(cluster, members, target_host))
    if operation.steps:
        show_and_perform(cluster, operation, yes)
    leaders = members_in_roles(asyncio.run(cluster.observe(members)), design.components[component].leading.roles)
    say(f"{', '.join(member.name for member in leaders) or 'nobody'} leads now. Next: holdfast status")


async def plan_switchover(cluster: Cluster, members: tuple[Member, ...], target_host: str) -> Operation:
    """Return the operation that moves the leader of ``members`` to ``target_host``.

    If an interrupted switchover is still running, this waits for it and returns an operation without steps. Raises
    RunError, LockedError, UnreachableError.
    """
    design, component = cluster.design, members[0].component
    readings = await cluster.observe(members)
    if not members_in_roles(readings, design.components[component].leading.roles):
        # There is no leader, so an interrupted switchover may still be running on a server.
        layer = design.contexts[members[0]].layer.name
        resumed_operation = Operation(switchover_command(layer, target_host), steps=())
        async with cluster.open_fleet() as fleet, locked(fleet, resumed_operation.command) as running_tasks:
            is_running = bool(running_tasks)
        if is_running:
            await cluster.carry_out(resumed_operation)
            return resumed_operation
        # The interrupted switchover may have finished just now.
        readings = await cluster.observe(members)
    return make_switchover_operation(design, component, target_host, readings)


def _find_switchover_component(design: Design, layer: str) -> str:
    component = design.member_name_for(layer)
    if not component or design.components[component].leading.switchover is None:
        switchable_layers = [
            name for name in design.spec.layers if design.components[design.member_name_for(name)].leading.switchover
        ]
        raise RunError(
            f"layer {layer} has no leader that can be switched over; layers with one: {', '.join(switchable_layers)}"
        )
    return component


def make_switchover_operation(
    design: Design, component: str, to_host: str, readings: Mapping[Member, Reading]
) -> Operation:
    """Return the operation that moves a component's leadership to ``to_host``, or to any host if ``to_host`` is "".

    The operation has no steps if ``to_host`` is already the leader. Raises RunError if there is no leader.
    """
    engine = design.components[component]
    refuse_unknown_leader(readings, engine.leading.roles)
    leaders = members_in_roles(readings, engine.leading.roles)
    if engine.leading.switchover is None or not leaders:
        raise RunError(f"{component} has no {' or '.join(engine.leading.roles)} at present; nothing to switch over")
    context = design.contexts[leaders[0]]
    steps: list[Action | Task] = []
    if context.host.name != to_host:
        if engine.guard_unit(context):
            wait = partial(wait_until_idle, members=(leaders[0],))
            steps.append(Action(wait, "wait for running jobs", "the move would stop them"))
        steps.append(engine.leading.switchover(context, to_host))
    return Operation(switchover_command(context.layer.name, to_host), tuple(steps))


def switchover_command(layer: str, to_host: str) -> str:
    """Return the command line that identifies a switchover, so that a later run can resume it."""
    return f"switchover --layer {layer}" + (f" --to {to_host}" if to_host else "")

"""Remove Holdfast from servers. Packages, users and data are kept."""

import asyncio
from collections.abc import Iterable

from holdfast.core.apply.gate import members_in_roles, observe_members
from holdfast.core.context import RunContext
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import Unit
from holdfast.core.design.design import Design
from holdfast.core.service.requests import RETIRE, RetireRequest


def stop_order(design: Design) -> list[str]:
    """Return the components in the order in which to stop them: clients come before their servers.

    Components that direct visitors to a host (``leaves_first``) come before all others. System components, such as
    the firewall, are left out; `clear_host` removes them.
    """
    names = (name for stage in reversed(design.stages) for name in stage if not design.components[name].system)
    return sorted(names, key=lambda name: not design.components[name].membership.leaves_first)


async def remove_cluster(ctx: RunContext) -> None:
    """Stop all members, each leader after its replicas, and remove Holdfast from all hosts. Raises RunError."""
    for name in stop_order(ctx.design):
        engine = ctx.design.components[name]
        members = ctx.reachable_members(name)
        readings = await observe_members(ctx, members) if engine.leading.roles else {}
        leaders = members_in_roles(readings, engine.leading.roles)
        for member in sorted(members, key=lambda member: member in leaders):
            suffix = ", which has the newest data" if member in leaders and engine.leading.switchover else ""
            ctx.report(f"stopping {member.name}{suffix}")
            await stop_member(ctx, member)
    for host in ctx.fleet.wires:
        await clear_host(ctx, host)


async def remove_site(ctx: RunContext) -> None:
    """Stop the members of a standby site, and remove Holdfast from its reachable hosts. Raises RunError."""
    for name in stop_order(ctx.design):
        await asyncio.gather(*(stop_member(ctx, member) for member in ctx.reachable_members(name)))
    for host in ctx.fleet.wires:
        await clear_leaving_host(ctx, host)


async def stop_member(
    ctx: RunContext, member: Member, kept_units: Iterable[str] = (), folders_to_delete: Iterable[str] = ()
) -> None:
    """Stop and disable a member's units except ``kept_units``, then delete the ``folders_to_delete``.

    Raises RunError.
    """
    request = RetireRequest(
        vault=ctx.vault_id, member=member.name, keep=list(kept_units), discard=list(folders_to_delete)
    )
    answer = await ctx.ask(member.host, RETIRE, request)
    for note in answer.get("notes", ()):
        ctx.report(f"{member.host}: {note}")


async def clear_leaving_host(ctx: RunContext, host: str) -> None:
    """Delete the disposable folders of a host's system components, then call `clear_host`. Raises RunError.

    This is for a host that leaves a running cluster, after its other members have stopped.
    """
    for member in ctx.design.members_on(host):
        engine = ctx.design.components[member.component]
        if engine.system and (folders := engine.membership.disposable_folders(ctx.design.contexts[member])):
            await stop_member(ctx, member, folders_to_delete=folders)
    await clear_host(ctx, host)


async def clear_host(ctx: RunContext, host: str) -> None:
    """Remove Holdfast completely from a host, and restore the files that it had replaced. Raises RunError."""
    ctx.report(f"clearing {host}")
    system_members = [
        member for member in ctx.design.members_on(host) if ctx.design.components[member.component].system
    ]
    units = [part for member in system_members for part in ctx.design.parts[member] if isinstance(part, Unit)]
    # Holdfast has masked the units that the design says must not run.
    masked_units = [unit.name for unit in units if not unit.running]
    request = RetireRequest(
        vault=ctx.vault_id, system=[member.name for member in system_members], unmask=masked_units
    )
    answer = await ctx.ask(host, RETIRE, request)
    for path in answer["kept_files"]:
        ctx.report(f"{host}: {path} was changed by hand; it is left alone")

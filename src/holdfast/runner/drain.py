"""Drain a member, so that clients stop using it before it is changed, and undrain it afterwards."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass

from holdfast.design.design import Design
from holdfast.model.component import Drain
from holdfast.model.member import Member
from holdfast.model.probes import State
from holdfast.model.terms import SharedFolderTerms
from holdfast.runner.context import RunContext
from holdfast.runner.errors import RunError
from holdfast.runner.gate import observe_members
from holdfast.wire.base import WireError

COMMAND_TIMEOUT_S = 30.0


@dataclass(frozen=True, slots=True)
class Drainer:
    """A client that can drain and undrain a member, with the commands for both."""

    client: Member
    drain: Drain


def find_drainers(ctx: RunContext, member: Member) -> tuple[Drainer, ...]:
    """Return every reachable client that can drain a member."""
    clients: list[Drainer] = []
    for binding in ctx.design.bindings:
        make_drain = ctx.design.components[binding.client.component].drain
        if binding.server == member and make_drain is not None and binding.client.host in ctx.fleet.wires:
            drain = make_drain(ctx.design.contexts[binding.client], member)
            clients += [Drainer(binding.client, drain)] if drain else []
    return tuple(dict.fromkeys(clients))


async def drain_member(ctx: RunContext, member: Member) -> None:
    """Make all clients stop using a member. Raises RunError."""
    clients = find_drainers(ctx, member)
    if clients:
        ctx.report(f"draining {member.name}")
        await asyncio.gather(
            *(ctx.fleet.run(drainer.client.host, drainer.drain.drain_argv, COMMAND_TIMEOUT_S) for drainer in clients)
        )
        await asyncio.sleep(max(drainer.drain.settle_s for drainer in clients))


async def undrain_member(ctx: RunContext, member: Member) -> None:
    """Make all clients use a member again. Raises RunError."""
    clients = find_drainers(ctx, member)
    await asyncio.gather(
        *(ctx.fleet.run(drainer.client.host, drainer.drain.undrain_argv, COMMAND_TIMEOUT_S) for drainer in clients)
    )


@asynccontextmanager
async def drained(ctx: RunContext, member: Member) -> AsyncIterator[None]:
    """Drain a member for the duration of a block; it stays drained if the block fails. Raises RunError."""
    await drain_member(ctx, member)
    async with AsyncExitStack() as stack:
        for client in find_folder_clients(ctx.design, member):
            await stack.enter_async_context(_drained_if_redundant(ctx, client))
        yield
    await undrain_member(ctx, member)


def find_folder_clients(design: Design, member: Member) -> tuple[Member, ...]:
    """Return the members that lose a shared folder while ``member``, which mounts the folder, restarts."""
    mounts = (binding for binding in design.bindings if isinstance(binding.offer.terms, SharedFolderTerms))
    return tuple(dict.fromkeys(binding.client for binding in mounts if binding.server == member))


@asynccontextmanager
async def _drained_if_redundant(ctx: RunContext, member: Member) -> AsyncIterator[None]:
    """Drain a member that is not itself being changed, provided that a healthy peer can do its work.

    A failure to drain or undrain is ignored. Such failures are expected on a new edge host, whose load balancer is
    not running yet. If the member stays drained by mistake, `holdfast status` shows that, and the drain expires.
    """
    peers = (Member(member.component, host.name) for host in ctx.design.contexts[member].peers)
    readings = await observe_members(
        ctx, tuple(peer for peer in peers if peer != member and find_drainers(ctx, peer))
    )
    healthy_peer = next((peer for peer, reading in readings.items() if reading.state is State.OK), None)
    try:
        if healthy_peer:
            with suppress(RunError):
                # An interrupted command may have left that peer drained.
                await undrain_member(ctx, healthy_peer)
                await drain_member(ctx, member)
        yield
    finally:
        with suppress(RunError, WireError):
            await undrain_member(ctx, member)


@asynccontextmanager
async def local_services_drained(ctx: RunContext, member: Member) -> AsyncIterator[None]:
    """Drain the services that ``member`` uses on its own host, for the duration of a block. Raises RunError."""
    design = ctx.design
    servers = (binding.server for binding in design.contexts[member].bindings if binding.server.host == member.host)
    candidates = (design.components[server.component].drain_host(design.contexts[server]) for server in servers)
    drains = [drain for drain in candidates if drain]
    for drain in drains:
        await ctx.fleet.run(member.host, drain.drain_argv, COMMAND_TIMEOUT_S)
        await asyncio.sleep(drain.settle_s)
    yield
    for drain in drains:
        await ctx.fleet.run(member.host, drain.undrain_argv, COMMAND_TIMEOUT_S)

"""Drain a member, so that clients stop using it before it is changed, and undrain it afterwards."""

import asyncio
from collections.abc import AsyncIterator, Iterable
from contextlib import AsyncExitStack, asynccontextmanager, suppress

from holdfast.config.spec import ApplicationOptions
from holdfast.core.apply.gate import observe_members, unhealthy_members
from holdfast.core.context import RunContext
from holdfast.core.contract.context import Drain
from holdfast.core.contract.kinds import PooledSqlTerms, SharedFolderTerms
from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import State
from holdfast.core.design.design import Design
from holdfast.core.errors import RejectedError, RunError
from holdfast.ssh.connection import WireError

COMMAND_TIMEOUT_S = 30.0


def find_drains(ctx: RunContext, member: Member) -> dict[Member, Drain]:
    """Return the commands that drain and undrain a member, for each reachable client that has such commands."""
    drains = {}
    for client in (binding.client for binding in ctx.design.bindings if binding.server == member):
        make_drain = ctx.design.components[client.component].drain
        if make_drain and client.host in ctx.fleet.wires:
            drains[client] = make_drain(ctx.design.contexts[client], member)
    return {client: drain for client, drain in drains.items() if drain}


async def drain_member(ctx: RunContext, member: Member) -> None:
    """Make all clients stop using a member. Raises RunError."""
    context = ctx.design.contexts[member]
    options = context.layer.options
    # An application's only server must go on serving while its workers finish their jobs.
    if isinstance(options, ApplicationOptions) and options.queues_jobs and len(context.peers) == 1:
        return
    if drains := {client: drain for client, drain in find_drains(ctx, member).items() if drain.drain_argv}:
        ctx.report(f"draining {member.name}")
        await asyncio.gather(
            *(ctx.fleet.run(client.host, drain.drain_argv, COMMAND_TIMEOUT_S) for client, drain in drains.items())
        )
        await asyncio.sleep(max(drain.settle_s for drain in drains.values()))


async def undrain_member(ctx: RunContext, member: Member) -> None:
    """Make all clients use a member again. Raises RunError."""
    drains = find_drains(ctx, member)
    await asyncio.gather(
        *(ctx.fleet.run(client.host, drain.undrain_argv, COMMAND_TIMEOUT_S) for client, drain in drains.items())
    )


async def undrain_members(ctx: RunContext, members: Iterable[Member]) -> None:
    """Undrain members after a failure, on every client that still answers."""
    for member in members:
        for client, drain in find_drains(ctx, member).items():
            with suppress(RunError, WireError):
                await ctx.fleet.run(client.host, drain.undrain_argv, COMMAND_TIMEOUT_S)


@asynccontextmanager
async def undrained_after_failure(ctx: RunContext, member: Member) -> AsyncIterator[None]:
    """If the block fails, undrain a member that is still healthy."""
    try:
        yield
    except RejectedError:
        raise
    except (RunError, WireError):
        if find_drains(ctx, member) and not unhealthy_members(await observe_members(ctx, (member,))):
            await undrain_members(ctx, (member,))
        raise


@asynccontextmanager
async def drained(ctx: RunContext, member: Member) -> AsyncIterator[None]:
    """Drain a member for the duration of a block; after a failure, only an unhealthy one stays drained."""
    async with undrained_after_failure(ctx, member), AsyncExitStack() as stack:
        await drain_member(ctx, member)
        for client in find_dependent_clients(ctx.design, member):
            await stack.enter_async_context(_drained_if_redundant(ctx, client))
        yield
    await undrain_member(ctx, member)


def find_dependent_clients(design: Design, member: Member) -> tuple[Member, ...]:
    """Return the members that lose their shared folder or their pooler while ``member`` restarts."""
    kinds = (SharedFolderTerms, PooledSqlTerms)
    bindings = (binding for binding in design.bindings if isinstance(binding.offer.terms, kinds))
    return tuple(dict.fromkeys(binding.client for binding in bindings if binding.server == member))


@asynccontextmanager
async def _drained_if_redundant(ctx: RunContext, member: Member) -> AsyncIterator[None]:
    """Drain a member that is not itself being changed, provided that a healthy peer can do its work.

    A failure to drain or undrain is ignored. Such failures are expected on a new edge host, whose load balancer is
    not running yet. If the member stays drained by mistake, `holdfast status` reports it until the drain expires.
    """
    peers = (Member(member.component, host.name) for host in ctx.design.contexts[member].peers)
    readings = await observe_members(ctx, tuple(peer for peer in peers if peer != member and find_drains(ctx, peer)))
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
    async with AsyncExitStack() as stack:
        for drain in drains:
            # These drains have no timer that ends them, so they are undone after a failure too.
            stack.push_async_callback(ctx.fleet.run, member.host, drain.undrain_argv, COMMAND_TIMEOUT_S)
            await ctx.fleet.run(member.host, drain.drain_argv, COMMAND_TIMEOUT_S + drain.waits_s)
            await asyncio.sleep(drain.settle_s)
        yield

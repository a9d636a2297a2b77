"""Draining: clients stop using a member before it is touched, and use it again afterwards."""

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
from holdfast.runner.gate import observe_only
from holdfast.wire.base import WireError

COMMAND_TIMEOUT_S = 30.0


@dataclass(frozen=True, slots=True)
class Drainer:
    """A client that can take a member out of use and put it back."""

    client: Member
    drain: Drain


def drainers(ctx: RunContext, member: Member) -> tuple[Drainer, ...]:
    """Return every reachable client that can take a member out of use."""
    found: list[Drainer] = []
    for binding in ctx.design.bindings:
        make = ctx.design.components[binding.client.component].drain
        if binding.server == member and make is not None and binding.client.host in ctx.fleet.wires:
            drain = make(ctx.design.contexts[binding.client], member)
            found += [Drainer(binding.client, drain)] if drain else []
    return tuple(dict.fromkeys(found))


async def take_out(ctx: RunContext, member: Member) -> None:
    """Have all clients stop using a member. Raises RunError."""
    found = drainers(ctx, member)
    if found:
        ctx.say(f"draining {member.name}")
        await asyncio.gather(*(ctx.fleet.run(each.client.host, each.drain.out, COMMAND_TIMEOUT_S) for each in found))
        await asyncio.sleep(max(each.drain.settle_s for each in found))


async def put_back(ctx: RunContext, member: Member) -> None:
    """Have all clients use a member again. Raises RunError."""
    found = drainers(ctx, member)
    await asyncio.gather(*(ctx.fleet.run(each.client.host, each.drain.back, COMMAND_TIMEOUT_S) for each in found))


@asynccontextmanager
async def drained(ctx: RunContext, member: Member) -> AsyncIterator[None]:
    """Keep a member out of use for a while; it stays out when it did not become healthy. Raises RunError."""
    await take_out(ctx, member)
    async with AsyncExitStack() as stack:
        for user in folder_users(ctx.design, member):
            await stack.enter_async_context(_spared(ctx, user))
        yield
    await put_back(ctx, member)


def folder_users(design: Design, member: Member) -> tuple[Member, ...]:
    """Return the members that lose a shared folder while this one, which mounts it, restarts."""
    mounts = (each for each in design.bindings if isinstance(each.offer.terms, SharedFolderTerms))
    return tuple(dict.fromkeys(each.client for each in mounts if each.server == member))


@asynccontextmanager
async def _spared(ctx: RunContext, member: Member) -> AsyncIterator[None]:
    """Keep a member that does not change out of use, if another one can do its work.

    Failures are ignored: a new edge host cannot drain yet, and a drain that stays shows in the status and expires.
    """
    peers = (Member(member.component, host.name) for host in ctx.design.contexts[member].peers)
    readings = await observe_only(ctx, tuple(each for each in peers if each != member and drainers(ctx, each)))
    stand_in = next((each for each, reading in readings.items() if reading.state is State.OK), None)
    try:
        if stand_in:
            with suppress(RunError):
                # A command that was killed may have left it drained.
                await put_back(ctx, stand_in)
                await take_out(ctx, member)
        yield
    finally:
        with suppress(RunError, WireError):
            await put_back(ctx, member)


@asynccontextmanager
async def servers_drained(ctx: RunContext, member: Member) -> AsyncIterator[None]:
    """Have the servers behind a member let go of their clients for a while. Raises RunError."""
    design = ctx.design
    servers = (each.server for each in design.contexts[member].bindings if each.server.host == member.host)
    found = (design.components[each.component].drain_host(design.contexts[each]) for each in servers)
    drains = [drain for drain in found if drain]
    for drain in drains:
        await ctx.fleet.run(member.host, drain.out, COMMAND_TIMEOUT_S)
        await asyncio.sleep(drain.settle_s)
    yield
    for drain in drains:
        await ctx.fleet.run(member.host, drain.back, COMMAND_TIMEOUT_S)

"""Draining: clients stop using a member before it is touched, and use it again afterwards."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass

from holdfast.model.component import Drain
from holdfast.model.member import Member
from holdfast.runner.context import RunContext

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
    yield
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

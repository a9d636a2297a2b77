"""Draining: clients stop using a member before it is touched, and use it again afterwards."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass

from holdfast.model.component import Drain
from holdfast.model.member import Member
from holdfast.runner.site import RunError, Site


@dataclass(frozen=True, slots=True)
class Power:
    """A client that can take a member out of use and put it back."""

    client: Member
    drain: Drain


def powers(site: Site, member: Member) -> tuple[Power, ...]:
    """Return every reachable client that can take a member out of use."""
    found: list[Power] = []
    for binding in site.design.bindings:
        make = site.design.components[binding.client.component].drain
        if binding.server == member and make is not None and binding.client.host in site.fleet.wires:
            drain = make(site.design.contexts[binding.client], member)
            found += [Power(binding.client, drain)] if drain else []
    return tuple(dict.fromkeys(found))


async def take_out(site: Site, member: Member) -> None:
    """Have all clients stop using a member. Raises RunError."""
    found = powers(site, member)
    if found:
        site.say(f"draining {member.name}")
        await asyncio.gather(*(_run(site, each.client, each.drain.out) for each in found))
        await asyncio.sleep(max(each.drain.settle_s for each in found))


@asynccontextmanager
async def drained(site: Site, member: Member) -> AsyncIterator[None]:
    """Keep a member out of use for a while; it stays out when it did not become healthy. Raises RunError."""
    await take_out(site, member)
    yield
    await asyncio.gather(*(_run(site, each.client, each.drain.back) for each in powers(site, member)))


@asynccontextmanager
async def servers_drained(site: Site, member: Member) -> AsyncIterator[None]:
    """Have the servers behind a member let go of their clients for a while. Raises RunError."""
    design = site.design
    servers = (each.server for each in design.contexts[member].bindings if each.server.host == member.host)
    found = (design.components[each.component].drain_host(design.contexts[each]) for each in servers)
    drains = [drain for drain in found if drain]
    for drain in drains:
        await _run(site, member, drain.out)
        await asyncio.sleep(drain.settle_s)
    yield
    for drain in drains:
        await _run(site, member, drain.back)


async def _run(site: Site, client: Member, argv: tuple[str, ...]) -> None:
    done = await site.fleet.wires[client.host].run(argv, timeout_s=30)
    if done.exit_code:
        raise RunError(f"{client.host}: {' '.join(argv)}: {(done.stderr or done.stdout).strip()}")

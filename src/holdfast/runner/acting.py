"""Having hosts bring parts about, side by side; `converge.py` decides which, and when."""

import asyncio
from collections.abc import Awaitable, Mapping
from types import MappingProxyType
from typing import Any

from holdfast import __version__
from holdfast.model.member import Member
from holdfast.model.parts import Archive, Part
from holdfast.runner import agent, gate, send_archive
from holdfast.runner.agent import AskError
from holdfast.runner.context import RunContext
from holdfast.runner.errors import RunError
from holdfast.runner.manifest import to_act
from holdfast.runner.releases import pieces_of
from holdfast.wire.base import Wire, WireError

# By host: members, and which of their parts.
Requests = dict[str, list[tuple[Member, list[Part]]]]


async def act_on_hosts(
    ctx: RunContext,
    requests: Requests,
    restart: Mapping[Member, list[str]] = MappingProxyType({}),
) -> None:
    """Bring parts about on several hosts side by side. Raises RunError when all have ended."""

    async def one(host: str, members: list[tuple[Member, list[Part]]]) -> None:
        for archive in [part for _, parts in members for part in parts if isinstance(part, Archive)]:
            await _unpack(ctx, host, archive)
        data = [
            {
                "name": member.name,
                "parts": [to_act(part, ctx.values) for part in parts if not isinstance(part, Archive)],
                "restart": restart.get(member, []),
            }
            for member, parts in members
        ]
        if any(each["parts"] or each["restart"] for each in data):
            await act(ctx, host, ctx.fleet.wires[host], {"members": data})

    await side_by_side({host: one(host, members) for host, members in requests.items()})


async def side_by_side(work: Mapping[str, Awaitable[None]]) -> None:
    """Do something on each host. Raises RunError when all have ended: nobody is cut off because another failed."""
    ends = await asyncio.gather(*work.values(), return_exceptions=True)
    reasons: dict[str, list[str]] = {}
    for host, end in zip(work, ends, strict=True):
        if isinstance(end, RunError):
            reasons.setdefault(str(end).removeprefix(f"{host}: "), []).append(host)
        elif end is not None:
            raise end
    if reasons:
        raise RunError("\n".join(f"{', '.join(hosts)}: {reason}" for reason, hosts in reasons.items()))


async def _unpack(ctx: RunContext, host: str, archive: Archive) -> None:
    """Have a host unpack an archive. Raises RunError naming the machine and the reason."""
    wire, packed = ctx.fleet.wires[host], ctx.packed(archive.digest)
    try:
        await send_archive.send_pieces(host, wire, archive.path, pieces_of(packed), ctx.packed, ctx.tell)
        await send_archive.send(wire, packed, path=archive.path, beside=archive.beside, unit=archive.unit)
    except (AskError, WireError) as error:
        raise RunError(f"{host}: {error}") from error


async def act(ctx: RunContext, host: str, wire: Wire, request: dict[str, Any]) -> None:
    """Send one request to act, telling its events. Raises RunError naming the machine and the reason."""
    whole = {"remove": [], "stop": [], "members": [], "vault": ctx.vault, "version": __version__} | request
    starting = ""
    try:
        async for event in agent.events(wire, "act", whole):
            starting = event.get("unit", "")
            if event["event"] in ("unit", "step", "note"):
                words = event.get("text") or f"{event.get('action', 'step')} {event.get('unit') or event.get('name')}"
                ctx.say(f"{host}: {words}")
    except AskError as error:
        cause = await gate.last_error(ctx, host, starting) if starting else ""
        raise RunError(f"{host}: {error}" + (f"\nlast error of {starting}: {cause}" if cause else "")) from error
    except WireError as error:
        raise RunError(f"{host}: {error}") from error

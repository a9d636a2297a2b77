"""Send parts of the design to several hosts concurrently, and have the hosts apply them.

A *part* is one item on a server, such as a package, file or unit.
`converge.py` decides which parts to send, and when.
"""

import asyncio
from collections.abc import Awaitable, Iterable, Mapping, Sequence
from types import MappingProxyType

from holdfast import __version__
from holdfast.common.grouping import group_by_key
from holdfast.core import agent
from holdfast.core.agent import HelperError
from holdfast.core.apply import gate, send_archive
from holdfast.core.context import RunContext
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import Archive, Link, Part, Program, key_of
from holdfast.core.errors import RunError
from holdfast.core.manifest import serialize_for_act, serialize_for_look
from holdfast.core.service.protocol import Data
from holdfast.core.service.requests import ACT, LOOK, ActRequest, LookRequest
from holdfast.ssh.connection import Wire, WireError
from holdfast.state.releases import pieces_of


async def act_on_hosts(
    ctx: RunContext,
    parts_by_member: Mapping[Member, Sequence[Part]],
    units_to_restart: Mapping[Member, list[str]] = MappingProxyType({}),
) -> None:
    """Apply parts on several hosts concurrently, and restart each member's units in ``units_to_restart``.

    If any host fails, RunError is raised after all hosts have finished.
    """

    async def act_on_host(host: str, members: list[tuple[Member, Sequence[Part]]]) -> None:
        for archive in [part for _, parts in members for part in parts if isinstance(part, Archive)]:
            await _unpack(ctx, host, archive)
        member_requests = [
            {
                "name": member.name,
                "parts": [_serialize(ctx, member, part) for part in parts if not isinstance(part, Archive)],
                "restart": units_to_restart.get(member, []),
            }
            for member, parts in members
        ]
        if any(request["parts"] or request["restart"] for request in member_requests):
            await act(ctx, host, ctx.fleet.wires[host], {"members": member_requests})

    by_host = group_by_key((member.host, (member, parts)) for member, parts in parts_by_member.items() if parts)
    await run_concurrently({host: act_on_host(host, members) for host, members in by_host.items()})


def _serialize(ctx: RunContext, member: Member, part: Part) -> Data:
    """Serialize a part. The link to a release also gets the times at which its archives were selected.

    Web servers make ETag and Last-Modified of a file's time, so it must be the same on all hosts.
    """
    data = serialize_for_act(part, ctx.values)
    if isinstance(part, Link):
        archives = {each.path: each for each in ctx.design.parts[member] if isinstance(each, Archive)}
        if release := archives.get(part.target):
            digests = {path: archives[path].digest for path in (release.path, release.beside) if path}
            data["times"] = {path: int(ctx.archive_path(digest).stat().st_mtime) for path, digest in digests.items()}
    return data


async def install_program(ctx: RunContext, hosts: Iterable[str]) -> None:
    """Install this version of Holdfast's server-side program on the reachable ``hosts``. Raises RunError.

    Each host is first asked whether it already has this version. The plan does not always show that, because a plan
    for a single component does not include the program.
    """

    async def install_on_host(member: Member, program: Program) -> None:
        # A "look" request compares parts with their state on the host, and changes nothing.
        request: LookRequest = {"parts": [serialize_for_look(program, {})], "partial": True}
        answer = await ctx.ask(member.host, LOOK, request)
        if answer["states"][key_of(program)]["state"] != "same":
            await act_on_hosts(ctx, {member: [program]})

    reachable_hosts = ctx.fleet.wires.keys() & hosts
    await run_concurrently(
        {
            member.host: install_on_host(member, part)
            for member, parts in ctx.design.parts.items()
            for part in parts
            if isinstance(part, Program) and member.host in reachable_hosts
        }
    )


async def run_concurrently(work: Mapping[str, Awaitable[None]]) -> None:
    """Await the work of all hosts concurrently. ``work`` is keyed by host name.

    A failure on one host does not interrupt the others. When all have finished, a single RunError reports the
    failures, grouped by reason.
    """
    results = await asyncio.gather(*work.values(), return_exceptions=True)
    hosts_by_reason: dict[str, list[str]] = {}
    for host, result in zip(work, results, strict=True):
        if isinstance(result, RunError):
            hosts_by_reason.setdefault(str(result).removeprefix(f"{host}: "), []).append(host)
        elif result is not None:
            raise result
    if hosts_by_reason:
        raise RunError("\n".join(f"{', '.join(hosts)}: {reason}" for reason, hosts in hosts_by_reason.items()))


async def _unpack(ctx: RunContext, host: str, archive: Archive) -> None:
    """Send an archive to a host and unpack it there. Raises RunError with the host and the reason."""
    wire, archive_file = ctx.fleet.wires[host], ctx.archive_path(archive.digest)
    try:
        await send_archive.send_pieces(
            host, wire, archive.path, pieces_of(archive_file), ctx.archive_path, ctx.on_event
        )
        await send_archive.send_for_unpacking(
            wire, archive_file, path=archive.path, beside=archive.beside, unit=archive.unit
        )
    except (HelperError, WireError) as error:
        raise RunError(f"{host}: {error}") from error


async def act(ctx: RunContext, host: str, wire: Wire, request: ActRequest) -> None:
    """Have a host make the changes in ``request`` (see `service/act.py`), and report its progress to the operator.

    Raises RunError with the host and the reason. If the failure occurred while a unit was being started, the message
    includes the last error from that unit's journal.
    """
    defaults: ActRequest = {"remove": [], "stop": [], "members": [], "vault": ctx.vault_id, "version": __version__}
    starting_unit = ""
    try:
        async for event in agent.events(wire, ACT, defaults | request):
            starting_unit = event.get("unit", "")
            if event["event"] in ("unit", "step", "note"):
                # A note has a text, a unit has an action such as "restart", and a step has a name.
                action = f"{event.get('action', 'step')} {event.get('unit') or event.get('name')}"
                ctx.report(f"{host}: {event.get('text') or action}")
    except HelperError as error:
        cause = await gate.fetch_last_error(ctx, host, starting_unit) if starting_unit else ""
        raise RunError(f"{host}: {error}" + (f"\nlast error of {starting_unit}: {cause}" if cause else "")) from error
    except WireError as error:
        raise RunError(f"{host}: {error}") from error

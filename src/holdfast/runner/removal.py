"""Taking Holdfast off servers. Packages, users and data stay."""

from collections.abc import Iterable

from holdfast.design.design import Design
from holdfast.model.member import Member
from holdfast.model.parts import Unit
from holdfast.runner import agent
from holdfast.runner.agent import AskError, Data
from holdfast.runner.gate import in_roles, observe_only
from holdfast.runner.site import RunError, Site
from holdfast.wire.base import WireError


def stop_order(design: Design) -> list[str]:
    """Return the components in the order they stop: clients before their servers; none of the system."""
    names = (name for stage in reversed(design.stages) for name in stage if not design.components[name].system)
    return sorted(names, key=lambda name: not design.components[name].membership.leaves_first)


async def remove_cluster(site: Site) -> None:
    """Stop all members, each leader after its replicas, and clear all hosts. Raises RunError."""
    for name in stop_order(site.design):
        engine = site.design.components[name]
        members = tuple(member for member in site.design.of(name) if member.host in site.fleet.wires)
        leaders = in_roles(await observe_only(site, members), engine.leading.roles) if engine.leading.roles else ()
        for member in sorted(members, key=leaders.__contains__):
            newest = ", which has the newest data" if member in leaders and engine.leading.handover else ""
            site.say(f"stopping {member.name}{newest}")
            await stop(site, member)
    for host in site.fleet.wires:
        await clear(site, host)


async def stop(site: Site, member: Member, keep: Iterable[str] = (), discard: Iterable[str] = ()) -> None:
    """Stop and disable the units of a member but those to ``keep``; then ``discard`` folders. Raises RunError."""
    await _ask(site, member.host, {"member": member.name, "keep": list(keep), "discard": list(discard)})


async def clear(site: Site, host: str) -> None:
    """Remove all of Holdfast from a host, and put back the files that it had replaced. Raises RunError."""
    site.say(f"clearing {host}")
    system = [member for member in site.design.on(host) if site.design.components[member.component].system]
    units = [part for member in system for part in site.design.parts[member] if isinstance(part, Unit)]
    masked = [unit.name for unit in units if not unit.running]
    answer = await _ask(site, host, {"system": [member.name for member in system], "unmask": masked})
    for path in answer["left"]:
        site.say(f"{host}: {path} was changed by hand; it is left alone")


async def _ask(site: Site, host: str, request: Data) -> Data:
    try:
        return await agent.ask(site.fleet.wires[host], "retire", request | {"vault": site.vault})
    except (AskError, WireError) as error:
        raise RunError(f"{host}: {error}") from error

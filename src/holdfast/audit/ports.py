"""Open ports, tried from outside, from server to server, and as each server tells itself, against the design."""

import asyncio
import socket
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from ipaddress import ip_address, ip_network

from holdfast.audit.facts import Listener
from holdfast.audit.result import AuditFinding, Check, Severity, Unknown
from holdfast.design.design import Design
from holdfast.model.component import Flow
from holdfast.runner import agent
from holdfast.runner.fleet import Fleet, each_host
from holdfast.runner.onhost.connect import OPEN, tried
from holdfast.wire.base import Wire

NAME = "open ports"
# Tried from outside whatever servers say of themselves; what is dropped there is told by its silence.
COMMON, SILENCE_S = range(1, 1025), 1.0
# Above, UDP ports belong to questions that a program has just asked; two others to clients of DHCP.
LASTING_UDP, DHCP_CLIENTS = 32768, (68, 546)
Target = tuple[str, int]


@dataclass(frozen=True, slots=True)
class Tried:
    """Attempts to connect, by where they came from ("" for outside), and those that were taken.

    ``here``: the addresses from which this computer made its own.
    """

    attempts: Mapping[str, tuple[Target, ...]]
    taken: Mapping[str, frozenset[Target]]
    here: frozenset[str] = frozenset()


def _public(design: Design) -> dict[str, str]:
    """Return the public addresses that hosts have beside their own."""
    return {host.name: host.public for host in design.spec.hosts if host.public}


def _admits(flow: Flow, addresses: Collection[str]) -> bool:
    """Tell whether a flow is for any network, or for one that has one of some addresses."""
    return not flow.networks or any(ip_address(at) in ip_network(each) for at in addresses for each in flow.networks)


def expected(design: Design, source: str, here: Collection[str] = ()) -> frozenset[Target]:
    """Return which addresses and TCP ports a host may reach by the design; for "", a stranger at ``here``."""
    address, public = {host.name: host.address for host in design.spec.hosts}, _public(design)
    origins = [each[source] for each in (address, public) if source in each] if source else here
    tcp = (each for each in design.flows if each.protocol == "tcp")
    own = [each for each in tcp if each.source in ("", source) and _admits(each, origins)]
    found = {(address[each.target], each.port) for each in own if each.target != source}
    found |= {(public[each.target], each.port) for each in own if not each.source and each.target in public}
    if vip := design.spec.entry.vip:
        # The floating address is on one of the edge hosts.
        edge = design.spec.hosts_of("edge")
        found |= {(vip, each.port) for each in own if not each.source and each.target in edge}
    return frozenset(found)


def attempts(design: Design, heard: Mapping[str, Iterable[int]]) -> Mapping[str, tuple[Target, ...]]:
    """Return what is to be tried from where; ``heard``: the ports on which each host listens."""
    address = {host.name: host.address for host in design.spec.hosts}
    vip = (design.spec.entry.vip,) if design.spec.entry.vip else ()
    public = _public(design)
    every = (*address.items(), *public.items())
    # Whoever connects there is taken for a member.
    transient = [each for each in design.flows if each.transient]
    spared = {(at, each.port) for each in transient for host, at in every if host == each.target}
    ports = {port for own in heard.values() for port in own}
    ports |= {each.port for each in design.flows if each.protocol == "tcp"}
    outside = (*(address | public).values(), *vip)
    found = {"": [(each, port) for each in outside for port in sorted({*COMMON, *ports})]}
    for source in heard:
        found[source] = [(at, port) for host, at in every if host != source for port in sorted(ports)]
    return {source: tuple(each for each in own if each not in spared) for source, own in found.items()}


async def try_ports(design: Design, fleet: Fleet, heard: Mapping[str, Iterable[int]]) -> tuple[Tried, dict[str, str]]:
    """Try all ports from here and from every host; return also which hosts could not, and why."""
    targets = attempts(design, heard)
    known = {port for own in heard.values() for port in own}

    async def one(host: str, wire: Wire) -> frozenset[Target]:
        answer = await agent.ask(wire, "connect", {"targets": targets[host]})
        return frozenset((address, port) for address, port, how in answer["tried"] if how == OPEN)

    def outside() -> frozenset[Target]:
        # Where somebody listens, a lost packet must not hide it.
        likely = [each for each in targets[""] if each[1] in known]
        others = [each for each in targets[""] if each[1] not in known]
        found = tried(likely) | tried(others, SILENCE_S)
        return frozenset(each for each, how in found.items() if how == OPEN)

    here = asyncio.create_task(asyncio.to_thread(outside))
    asked = Fleet({host: wire for host, wire in fleet.wires.items() if host in heard}, {})
    taken, failures = await each_host(asked, one)
    origins = frozenset(filter(None, map(_origin_towards, {address for address, _ in targets[""]})))
    return Tried(targets, {"": await here} | taken, origins), out_of_reach(design, await here, heard) | failures


def _origin_towards(address: str) -> str:
    """Return the address of this computer on its route to another one; "" without a route. Nothing is sent."""
    with suppress(OSError), socket.socket(type=socket.SOCK_DGRAM) as line:
        line.connect((address, 1))
        return str(line.getsockname()[0])
    return ""


def out_of_reach(design: Design, taken: Iterable[Target], hosts: Iterable[str]) -> dict[str, str]:
    """Return the hosts that took no connection from this computer, and why that is no proof of closed ports."""
    reached = {address for address, _ in taken}
    tried_at = {host.name: host.external_address for host in map(design.spec.host, hosts)}
    why = "this computer reaches no port at {}, so it was not scanned from outside; is its public address set?"
    return {host: why.format(address) for host, address in tried_at.items() if address not in reached}


def judge(design: Design, listening: Mapping[str, Iterable[Listener]], found: Tried) -> tuple[AuditFinding, ...]:
    """Return each port that is open without a need, with who reaches it."""
    names = {at: host.name for host in design.spec.hosts for at in (host.address, host.public) if at}
    reached: dict[tuple[str, str, int], list[str]] = {}
    for source, taken in sorted(found.taken.items()):
        for address, port in sorted(taken - expected(design, source, found.here)):
            reached.setdefault((names.get(address, address), "tcp", port), []).append(source)
    programs = {
        (host, each.protocol, each.port): each.program
        for host, own in listening.items()
        for each in own
        if each.protocol == "tcp" or (each.port < LASTING_UDP and each.port not in DHCP_CLIENTS)
    }
    wanted = {(each.target, each.protocol, each.port) for each in design.flows}
    # What the floating address shows is on one of the hosts, and most often found there as well.
    own = {port for host, _, port in reached if host in names.values()}
    strange = {
        each for each in {*reached, *(programs.keys() - wanted)} if each[0] in names.values() or each[2] not in own
    }
    limited = {(each.target, str(each.protocol), each.port): each.networks for each in design.flows if each.networks}
    return tuple(
        _finding(port, reached.get(port, []), programs.get(port), limited.get(port, ())) for port in sorted(strange)
    )


def _finding(
    port: tuple[str, str, int], sources: list[str], program: str | None, networks: tuple[str, ...]
) -> AuditFinding:
    host, protocol, number = port
    why = f"though it is only for {', '.join(networks)}" if networks else "and nothing in the design needs it"
    if "" in sources:
        severity, what = Severity.HIGH, f"is open to everybody, {why}"
    elif sources:
        severity, what = Severity.MEDIUM, f"is open to other servers, {why}"
    else:
        severity, what = Severity.LOW, "has a listener that nothing needs; only the firewall blocks it"
    who = f"{program or 'a program'} listens" if program is not None else "the server reports no listener"
    names = [each or "outside" for each in dict.fromkeys(sources)]
    evidence = f"{who}; it accepted a connection from {', '.join(names)}" if names else who
    stop = () if networks else (f"stop the listener ({program or 'see ss -tulpn'})",)
    close = ("holdfast apply removes firewall rules that were added by hand",) if sources else ()
    remedy = "; ".join((*stop, *close))
    return AuditFinding(
        NAME, f"{number}/{protocol}", severity, f"port {number}/{protocol} {what}", evidence, remedy, (host,)
    )


def checks(found: Tried, failures: Mapping[str, str]) -> Iterable[Check | Unknown]:
    """Yield how much was tried, and from where nothing could be."""
    between = sum(len(own) for source, own in found.attempts.items() if source in found.taken and source)
    looked_at = f"{len(found.attempts[''])} ports tried from outside, {between} between servers, and every listener"
    yield Check(NAME, looked_at)
    yield from (Unknown(NAME, why, (host,)) for host, why in failures.items())

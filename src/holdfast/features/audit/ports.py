"""Compare the open ports with the connections that the design allows, which are called *flows*.

Open ports are found in three ways: this computer scans the servers from outside, the servers scan each other, and
each server reports its own listening sockets.
"""

import asyncio
import socket
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from ipaddress import ip_address, ip_network
from itertools import product

from holdfast.common.finding import Finding, Severity
from holdfast.core import agent
from holdfast.core.contract.context import Flow
from holdfast.core.design.design import Design
from holdfast.core.fleet import Fleet, run_on_hosts
from holdfast.core.service.connect import OPEN, try_connections
from holdfast.core.service.requests import CONNECT, ConnectRequest
from holdfast.features.audit.facts import Listener
from holdfast.features.audit.types import Check, IncompleteCheck, make_finding
from holdfast.ssh.connection import Wire

CHECK_NAME = "open ports"
# The well-known ports are scanned from outside even if no server reports a listener on them. A port without a known
# listener counts as filtered if it does not answer within CONNECT_TIMEOUT_S.
WELL_KNOWN_PORTS, CONNECT_TIMEOUT_S = range(1, 1025), 1.0
# UDP sockets on these ports are not services: an ephemeral port waits for the answer to a program's own query, and
# ports 68 and 546 belong to DHCP clients.
FIRST_EPHEMERAL_PORT, DHCP_CLIENT_PORTS = 32768, (68, 546)
# In place of a host's name, this stands for the operator's computer, which is outside the cluster.
OUTSIDE = ""
# An address and a TCP port.
Target = tuple[str, int]


@dataclass(frozen=True, slots=True)
class PortScan:
    """The result of a port scan.

    - ``attempts``, ``accepted``: the targets that were tried, and those that accepted the connection. Both are keyed
      by the host that connected, or by `OUTSIDE`.
    - ``local_addresses``: the source addresses that this computer used.
    """

    attempts: Mapping[str, tuple[Target, ...]]
    accepted: Mapping[str, frozenset[Target]]
    local_addresses: frozenset[str] = frozenset()


def _public_addresses(design: Design) -> dict[str, str]:
    """Return the public address of each host that has one, by host name."""
    return {host.name: host.public for host in design.spec.hosts if host.public}


def _admits_any(flow: Flow, addresses: Collection[str]) -> bool:
    """Return whether one of ``addresses`` is in the flow's networks. A flow without networks admits any address."""
    return not flow.networks or any(
        ip_address(address) in ip_network(network) for address in addresses for network in flow.networks
    )


def expected_targets(design: Design, source: str, client_addresses: Collection[str] = ()) -> frozenset[Target]:
    """Return the addresses and TCP ports that the design allows the host ``source`` to reach.

    If ``source`` is `OUTSIDE`, the result is for an outside client at ``client_addresses``.
    """
    private_addresses = {host.name: host.address for host in design.spec.hosts}
    public_addresses = _public_addresses(design)
    if source:
        client_addresses = {private_addresses[source], design.spec.host(source).external_address}
    # A flow without a source is open to every client.
    tcp_flows = (flow for flow in design.flows if flow.protocol == "tcp")
    flows = [flow for flow in tcp_flows if flow.source in ("", source) and _admits_any(flow, client_addresses)]
    targets = {(private_addresses[flow.target], flow.port) for flow in flows if flow.target != source}
    targets |= {
        (public_addresses[flow.target], flow.port)
        for flow in flows
        if not flow.source and flow.target in public_addresses
    }
    if vip := design.spec.edge.vip:
        # The floating address (VIP) is on one of the edge hosts.
        edge_hosts = design.spec.hosts_of("edge")
        targets |= {(vip, flow.port) for flow in flows if not flow.source and flow.target in edge_hosts}
    return frozenset(targets)


def scan_targets(design: Design, listening_ports: Mapping[str, Iterable[int]]) -> Mapping[str, tuple[Target, ...]]:
    """Return the targets to scan, keyed by the host that connects to them, or by `OUTSIDE`.

    ``listening_ports`` has, for each host, the TCP ports on which that host reports a listener.
    """
    private_addresses = {host.name: host.address for host in design.spec.hosts}
    vip = (design.spec.edge.vip,) if design.spec.edge.vip else ()
    public_addresses = _public_addresses(design)
    host_addresses = (*private_addresses.items(), *public_addresses.items())
    # Skip the ports that are open only while one member transfers data to another. The program that listens there
    # would mistake the scan for the start of the transfer.
    transient_ports = {(flow.target, flow.port) for flow in design.flows if flow.transient}
    excluded_targets = {
        (address, port) for owner, port in transient_ports for host, address in host_addresses if host == owner
    }
    ports = {port for host_ports in listening_ports.values() for port in host_ports}
    ports |= {flow.port for flow in design.flows if flow.protocol == "tcp"}
    external_addresses = (*(private_addresses | public_addresses).values(), *vip)
    targets = {OUTSIDE: product(external_addresses, sorted({*WELL_KNOWN_PORTS, *ports}))}
    for source in listening_ports:
        peer_addresses = [address for host, address in host_addresses if host != source]
        targets[source] = product(peer_addresses, sorted(ports))
    return {
        source: tuple(target for target in candidates if target not in excluded_targets)
        for source, candidates in targets.items()
    }


async def scan_ports(
    design: Design, fleet: Fleet, listening_ports: Mapping[str, Iterable[int]]
) -> tuple[PortScan, dict[str, str]]:
    """Scan the ports from this computer and from every host. Return the scan, and the errors by host."""
    targets = scan_targets(design, listening_ports)
    known_ports = {port for host_ports in listening_ports.values() for port in host_ports}

    async def scan_from_host(host: str, wire: Wire) -> frozenset[Target]:
        answer = await agent.ask(wire, CONNECT, ConnectRequest(targets=targets[host]))
        return frozenset((address, port) for address, port, outcome in answer["outcomes"] if outcome == OPEN)

    def scan_from_outside() -> frozenset[Target]:
        # Ports with a known listener get the longer default timeout, so that a lost packet cannot hide them.
        listening_targets = [(address, port) for address, port in targets[OUTSIDE] if port in known_ports]
        other_targets = [(address, port) for address, port in targets[OUTSIDE] if port not in known_ports]
        outcomes = try_connections(listening_targets) | try_connections(other_targets, CONNECT_TIMEOUT_S)
        return frozenset(target for target, outcome in outcomes.items() if outcome == OPEN)

    outside_scan = asyncio.create_task(asyncio.to_thread(scan_from_outside))
    scanning_fleet = Fleet({host: wire for host, wire in fleet.wires.items() if host in listening_ports}, {})
    accepted, scan_errors = await run_on_hosts(scanning_fleet, scan_from_host)
    scanned_addresses = {address for address, _ in targets[OUTSIDE]}
    local_addresses = frozenset(_source_address_for(address) for address in scanned_addresses) - {""}
    accepted_from_outside = await outside_scan
    scan = PortScan(targets, {OUTSIDE: accepted_from_outside} | accepted, local_addresses)
    return scan, find_unscanned_hosts(design, accepted_from_outside, listening_ports) | scan_errors


def _source_address_for(address: str) -> str:
    """Return this computer's source address for reaching ``address``, or "" without a route. Nothing is sent."""
    with suppress(OSError), socket.socket(type=socket.SOCK_DGRAM) as udp_socket:
        udp_socket.connect((address, 1))
        return str(udp_socket.getsockname()[0])
    return ""


def find_unscanned_hosts(design: Design, accepted: Iterable[Target], hosts: Iterable[str]) -> dict[str, str]:
    """Return a reason for each host that accepted no connection from this computer, and so was not really scanned."""
    reached_addresses = {address for address, _ in accepted}
    scanned_addresses = {host.name: host.external_address for host in map(design.spec.host, hosts)}
    reason = (
        "this computer cannot reach any port at {}, so the host was not scanned from outside; "
        "is its public address set?"
    )
    return {
        host: reason.format(address)
        for host, address in scanned_addresses.items()
        if address not in reached_addresses
    }


def judge_ports(design: Design, listening: Mapping[str, Iterable[Listener]], scan: PortScan) -> tuple[Finding, ...]:
    """Return a finding for each open port that the design does not need, saying from where the port was reached."""
    host_by_address = {
        address: host.name for host in design.spec.hosts for address in (host.address, host.public) if address
    }
    sources_by_port: dict[tuple[str, str, int], list[str]] = {}
    for source, accepted in sorted(scan.accepted.items()):
        for address, port in sorted(accepted - expected_targets(design, source, scan.local_addresses)):
            sources_by_port.setdefault((host_by_address.get(address, address), "tcp", port), []).append(source)
    programs = {
        (host, listener.protocol, listener.port): listener.program
        for host, listeners in listening.items()
        for listener in listeners
        if listener.protocol == "tcp"
        or (listener.port < FIRST_EPHEMERAL_PORT and listener.port not in DHCP_CLIENT_PORTS)
    }
    designed_ports = {(flow.target, flow.protocol, flow.port) for flow in design.flows}
    # Each port is identified by (host, protocol, port number). A port on the floating address has that address in
    # place of the host. It is left out if the same number is open on a host, because that is usually one listener.
    ports_open_on_hosts = {port for host, _, port in sources_by_port if host in host_by_address.values()}
    unexpected_ports = {
        (host, protocol, port)
        for host, protocol, port in {*sources_by_port, *(programs.keys() - designed_ports)}
        if host in host_by_address.values() or port not in ports_open_on_hosts
    }
    allowed_networks = {
        (flow.target, str(flow.protocol), flow.port): flow.networks for flow in design.flows if flow.networks
    }
    return tuple(
        _port_finding(key, sources_by_port.get(key, []), programs.get(key), allowed_networks.get(key, ()))
        for key in sorted(unexpected_ports)
    )


def _port_finding(
    port_key: tuple[str, str, int], sources: list[str], program: str | None, networks: tuple[str, ...]
) -> Finding:
    """Return the finding for one port. ``port_key`` is (host, protocol, port number).

    ``sources`` are the hosts that reached the port, and may include `OUTSIDE`. ``program`` is None if the server
    reports no listener, and "" if the listener's name is unknown. ``networks`` are the client networks that the
    design allows to reach the port.
    """
    host, protocol, number = port_key
    reason = f"though only {', '.join(networks)} should reach it" if networks else "and the design does not need it"
    if OUTSIDE in sources:
        severity, summary = Severity.HIGH, f"is open to everybody, {reason}"
    elif sources:
        severity, summary = Severity.MEDIUM, f"is open to other servers, {reason}"
    else:
        severity, summary = Severity.LOW, "has a listener that nothing needs; only the firewall blocks it"
    listener_text = f"{program or 'a program'} listens" if program is not None else "the server reports no listener"
    names = [source or "outside" for source in dict.fromkeys(sources)]
    evidence = f"{listener_text}; it accepted a connection from {', '.join(names)}" if names else listener_text
    listener_remedy = () if networks else (f"stop the listener ({program or 'see ss -tulpn'})",)
    firewall_remedy = ("holdfast apply removes firewall rules that were added by hand",) if sources else ()
    remedy = "; ".join((*listener_remedy, *firewall_remedy))
    return make_finding(
        CHECK_NAME, f"{number}/{protocol}", severity, f"port {number}/{protocol} {summary}", evidence, remedy, host
    )


def summarize_checks(scan: PortScan, scan_errors: Mapping[str, str]) -> Iterable[Check | IncompleteCheck]:
    """Yield the scope of the scan, and an `IncompleteCheck` for each host where it failed."""
    internal_count = sum(
        len(targets) for source, targets in scan.attempts.items() if source in scan.accepted and source != OUTSIDE
    )
    outside_count = len(scan.attempts[OUTSIDE])
    scope = (
        f"{outside_count} ports tried from outside, {internal_count} between servers; all listening sockets checked"
    )
    yield Check(CHECK_NAME, scope)
    yield from (IncompleteCheck(CHECK_NAME, reason, (host,)) for host, reason in scan_errors.items())

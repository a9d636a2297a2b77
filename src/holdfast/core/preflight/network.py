"""List the network paths that a design needs, and evaluate the results of testing them. All functions are pure."""

from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import NamedTuple

from holdfast.common.finding import Finding
from holdfast.common.grouping import group_by_key
from holdfast.config.spec import Spec
from holdfast.core.contract.context import TUNNEL_PACKET_BYTES
from holdfast.core.design.design import Design
from holdfast.core.preflight.addresses import NO_ARP_REMEDY, outer_address
from holdfast.core.preflight.findings import Check, refusal, warning
from holdfast.core.preflight.types import Connectivity, Echo, Identity, Route, Target

# The round-trip times above which the preflight warns. The limit within a site is low, because every commit waits for
# such a round trip. Commits do not wait for the other site.
ROUND_TRIP_WARN_S, CROSS_SITE_ROUND_TRIP_WARN_S = 0.01, 0.2
# The preflight warns if this many packets are lost. One or two are normal on a busy machine, because a late reply
# counts as a lost packet.
LOST_PACKETS_WARN = 3
_IN_ALL_FIREWALLS = "in the provider's firewall and on the servers"
# The name of a source host, and a port that it must reach.
NetworkPath = tuple[str, Target]


def list_required_paths(
    design: Design, sources: Collection[str], targets: Collection[str]
) -> tuple[NetworkPath, ...]:
    """Return the network paths that the design needs from the hosts in ``sources`` to those in ``targets``.

    If the cluster uses a tunnel, only the tunnel's own port can be tested, because the tunnel is not set up yet.
    """
    spec = design.spec
    flows = (flow for flow in design.flows if flow.target in targets and flow.source in sources)
    paths = {
        (flow.source, Target(flow.target, outer_address(spec, spec.host(flow.target)), flow.protocol, flow.port))
        for flow in flows
        if not spec.wireguard or flow.outside
    }
    source_names = sorted(sources)
    vrrp_pairs = {(source, target.host) for source, target in paths if target.protocol == "vrrp"}
    # Test VRRP in only one direction per pair of hosts. It has no ports, so a stateful firewall would treat the
    # packets of the second test as replies to the first, and let them pass.
    reverse_pairs = {
        (source, target)
        for source, target in vrrp_pairs
        if (target, source) in vrrp_pairs
        and not _is_initiator(source_names.index(source), source_names.index(target))
    }
    return tuple(
        (source, target)
        for source, target in sorted(paths)
        if target.protocol != "vrrp" or (source, target.host) not in reverse_pairs
    )


def _is_initiator(source_index: int, target_index: int) -> bool:
    """Return whether the source, rather than the target, sends the test packets for this pair of hosts.

    The arguments are positions in the sorted list of hosts. If the distance between them is odd, the earlier host
    sends; otherwise the later one does. With three or more hosts, every host then receives at least one test.
    """
    is_distance_odd = (target_index - source_index) % 2 == 1
    return source_index < target_index if is_distance_odd else source_index >= target_index


def public_targets(design: Design, hosts: Collection[str]) -> tuple[Target, ...]:
    """Return the public ports of ``hosts``. Skip hosts that the operator's computer cannot reach directly."""
    spec = design.spec
    flows = (flow for flow in design.flows if flow.target in hosts and not flow.source and flow.protocol == "tcp")
    targets = set()
    for flow in flows:
        host = spec.host(flow.target)
        is_directly_reachable = host.public or not (host.ssh or spec.ssh.jump)
        if flow.port != spec.ssh.port and is_directly_reachable and not spec.edge.is_behind_balancer:
            targets.add(Target(host.name, host.external_address, "tcp", flow.port))
    return tuple(sorted(targets))


def format_ports(targets: Iterable[Target]) -> str:
    """Format the targets' ports by protocol: ``TCP 2379, 2380 and UDP 51820``."""
    ports = group_by_key((target.protocol.upper(), str(target.port)) for target in sorted(set(targets)))
    return " and ".join(f"{protocol} {', '.join(numbers)}" for protocol, numbers in ports.items())


class _PathFailure(NamedTuple):
    """A host and address at which a test failed, with the error."""

    host: str
    address: str
    error: str
    is_vrrp: bool


def check_blocked_paths(results: Mapping[str, Connectivity]) -> Iterator[Finding]:
    """Check for paths that got no reply. Sending hosts with the same failure are reported together."""
    failed_targets = group_by_key(
        ((source, _PathFailure(target.host, target.address, echo.error, is_vrrp=target.protocol == "vrrp")), target)
        for source, result in sorted(results.items())
        for target, echo in result.echoes
        if echo.error
    )
    sources_by_failure = group_by_key(
        ((failure, format_ports(targets)), source) for (source, failure), targets in failed_targets.items()
    )
    blocked_pairs = {(source, failure.host) for source, failure in failed_targets if not failure.is_vrrp}
    reachable_pairs = {(source, route.host) for source, result in results.items() for route in result.routes}
    fully_blocked_pairs = blocked_pairs - reachable_pairs
    for (failure, ports), sources in sources_by_failure.items():
        host, address, error, is_vrrp = failure
        if not is_vrrp:
            problem = f"{', '.join(sources)} cannot reach it at {address} on {ports}: {error}"
            remedy = f"allow this traffic between the hosts, {_IN_ALL_FIREWALLS}"
            if any((source, host) not in reachable_pairs for source in sources):
                remedy = f"check subnets and routes, and {remedy}"
            yield refusal(Check.REACH, host, problem, remedy)
        # Report VRRP separately only if other traffic passes; a completely blocked path was reported above.
        elif peers := [source for source in sources if (source, host) not in fully_blocked_pairs]:
            problem = f"VRRP (IP protocol 112) does not pass between it and {', '.join(peers)}"
            remedy = f"allow that protocol {_IN_ALL_FIREWALLS}; or remove `vip` and use a load balancer"
            yield refusal(Check.VRRP, host, problem, remedy)


def check_seen_addresses(spec: Spec, source: str, result: Connectivity) -> Iterator[Finding]:
    """Check for replies from the wrong host, and for packets that arrive with an unexpected source address."""
    expected_address = outer_address(spec, spec.host(source))
    for target, echo in result.echoes:
        if echo.host and echo.host != target.host:
            problem = f"its address {target.address} leads to {echo.host}"
            yield refusal(Check.ADDRESS, target.host, problem, "correct the addresses in the cluster file")
        elif echo.host and echo.source != expected_address:
            problem = (
                f"its packets arrive from {echo.source}, and the other hosts will expect them from {expected_address}"
            )
            remedy = (
                f"give the host the address {echo.source} in the cluster file, "
                f"or set src {expected_address} on its routes and turn off NAT"
            )
            yield refusal(Check.ADDRESS, source, problem, remedy)


def check_mtu_black_holes(spec: Spec, results: Mapping[str, Connectivity]) -> Iterator[Finding]:
    """Check for paths that deliver small packets but silently drop full-size ones."""
    holes = [(source, route) for source, route in _list_routes(results) if route.max_packet_bytes < route.mtu]
    holes_by_target = group_by_key(((route.host, route.mtu), (source, route)) for source, route in holes)
    for (host, mtu), host_holes in holes_by_target.items():
        sources = ", ".join(source for source, _ in host_holes)
        problem = f"packets of {mtu} bytes from {sources} are dropped, so connections would hang"
        max_packet_bytes = min(route.max_packet_bytes for _, route in host_holes)
        remedy = "set the MTU of the interfaces to that of their network"
        if max_packet_bytes:
            remedy += f"; the largest packet that arrived had {max_packet_bytes} bytes"
        # On a lossy path, large packets may have been lost by chance, so that is only a warning. With a tunnel, it is
        # enough that the tunnel's smaller packets pass.
        is_harmful = not spec.wireguard or max_packet_bytes < TUNNEL_PACKET_BYTES
        is_certain = any(not route.lost for _, route in host_holes)
        make_finding = refusal if is_harmful and is_certain else warning
        yield make_finding(Check.MTU, host, problem, remedy)


def check_packet_loss(results: Mapping[str, Connectivity]) -> Iterator[Finding]:
    """Check how many packets were lost between each pair of hosts."""
    for (host, peer), routes in _group_routes_by_pair(results).items():
        if (lost := sum(route.lost for route in routes)) >= LOST_PACKETS_WARN:
            problem = (
                f"{lost} of {sum(route.sent for route in routes)} test packets between {host} and {peer} were lost"
            )
            remedy = "check cables, load and rate limits: loss causes needless failovers"
            yield warning(Check.LOSS, (host, peer), problem, remedy)


def check_latency(spec: Spec, results: Mapping[str, Connectivity]) -> Iterator[Finding]:
    """Check the round-trip time between each pair of hosts, using the faster of the two directions."""
    for pair, routes in _group_routes_by_pair(results).items():
        round_trip_s = min(route.round_trip_s for route in routes)
        problem = f"a round trip between {' and '.join(pair)} takes {round_trip_s * 1000:.0f} ms"
        if len({spec.host(name).site for name in pair}) > 1:
            if round_trip_s > CROSS_SITE_ROUND_TRIP_WARN_S:
                problem += ", so the standby site will lag"
                yield warning(Check.DELAY, pair, problem, "choose sites that are closer together")
        elif round_trip_s > ROUND_TRIP_WARN_S:
            remedy = "keep the hosts of a site in one region; use a second site for distant hosts"
            yield warning(Check.DELAY, pair, f"{problem}, which delays every commit", remedy)


def _list_routes(results: Mapping[str, Connectivity]) -> list[tuple[str, Route]]:
    return [(source, route) for source, result in sorted(results.items()) for route in result.routes]


def _group_routes_by_pair(results: Mapping[str, Connectivity]) -> dict[tuple[str, ...], list[Route]]:
    return group_by_key((tuple(sorted((source, route.host))), route) for source, route in _list_routes(results))


def check_mtus(site: Spec, identities: Mapping[str, Identity]) -> Iterator[Finding]:
    """Check that the interfaces of a site have the same MTU.

    Sending test packets would not reveal a difference, because TCP negotiates the smaller size.
    """
    known_hosts = (host for host in site.hosts if host.name in identities)
    interfaces = {host.name: identities[host.name].interface_with(host.address) for host in known_hosts}
    hosts = group_by_key((interface.mtu, name) for name, interface in interfaces.items() if interface)
    if len(hosts) > 1 and not site.wireguard:
        problem = "their MTUs differ: " + "; ".join(
            f"{mtu} on {', '.join(host_names)}" for mtu, host_names in hosts.items()
        )
        names = tuple(name for host_names in hosts.values() for name in host_names)
        yield warning(Check.MTU, names, problem, "set all interfaces to the MTU of their network")


def check_public_ports(
    identities: Mapping[str, Identity], echoes: Iterable[tuple[Target, Echo]]
) -> Iterator[Finding]:
    """Check the public ports as seen from the operator's computer.

    An unreachable port is only a warning, because a firewall may block that computer on purpose.
    """
    results_by_address = group_by_key(((target.host, target.address), (target, echo)) for target, echo in echoes)
    for (host, address), results in results_by_address.items():
        wrong_hosts = {echo.host for _, echo in results} - {"", host}
        failed = [target for target, echo in results if echo.error]
        if wrong_hosts:
            problem = f"its address {address} leads to {min(wrong_hosts)}"
            yield refusal(Check.ADDRESS, host, problem, "correct the addresses in the cluster file")
        elif len(failed) == len(results) and not identities[host].interface_with(address):
            problem = f"no interface has the address {address}, and this computer cannot reach the host at it"
            yield warning(
                Check.ADDRESS,
                host,
                problem,
                f"correct the address, or allow {format_ports(failed)} {_IN_ALL_FIREWALLS}",
            )
        elif failed:
            problem = f"this computer cannot reach it on {format_ports(failed)}, so visitors may be blocked too"
            yield warning(Check.REACH, host, problem, f"allow these ports {_IN_ALL_FIREWALLS}")


def check_vip_filtering(
    vip: str, results: Mapping[str, Connectivity], seen_sources: Mapping[str, Collection[str]]
) -> Iterator[Finding]:
    """Check that datagrams with the floating address as their source arrive wherever ordinary datagrams do.

    ``results`` is keyed by sending host. ``seen_sources`` has the source addresses that each listening host saw.
    """
    reached_targets = (target for result in results.values() for target, echo in result.echoes if not echo.error)
    listening_hosts = sorted(
        {target.host for target in reached_targets if target.protocol == "udp" and target.host in seen_sources}
    )
    if listening_hosts and not any(vip in seen_sources[host] for host in listening_hosts):
        problem = (
            f"the network drops packets from the floating address {vip}, as is usual in clouds or with IP filters"
        )
        remedy = f"allow each edge host to send from that address; or {NO_ARP_REMEDY}"
        yield refusal(Check.VIP, tuple(results), problem, remedy)

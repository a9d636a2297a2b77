"""Check that the servers' identities and addresses match the cluster file. All functions are pure."""

from collections.abc import Iterator, Mapping
from ipaddress import IPv4Address, IPv4Interface
from itertools import combinations

from holdfast.common.finding import Finding
from holdfast.common.grouping import group_by_key
from holdfast.config.spec import Host, Spec
from holdfast.core.preflight.findings import Check, refusal, warning
from holdfast.core.preflight.types import Identity, InterfaceInfo, PreflightFacts

Identities = Mapping[str, Identity]
TESTED_ARCHITECTURE = "amd64"
# The identity fields that a clone shares with its original: field, display name, and how to regenerate the value.
_CLONE_FIELDS = (
    ("machine_id", "machine-id", "rm /etc/machine-id && systemd-machine-id-setup, and reboot"),
    ("host_key", "SSH host key", "rm /etc/ssh/ssh_host_* && ssh-keygen -A; accept the new key on this computer"),
    ("hostname", "hostname", "hostnamectl hostname NAME"),
)
NO_ARP_REMEDY = "set `announce` so that the provider moves the address, or remove `vip` and use a load balancer"


def outer_address(spec: Spec, host: Host) -> str:
    """Return the address at which other hosts reach ``host`` before it is set up."""
    return host.public if spec.wireguard else host.address


def check_clones(identities: Identities) -> Iterator[Finding]:
    """Check for hosts that are the same machine, and for new hosts that are clones of another."""
    for (host, first), (other_host, second) in combinations(sorted(identities.items()), 2):
        if first.instance == second.instance:
            remedy = "correct their addresses in the cluster file: each host needs a server of its own"
            yield refusal(Check.IDENTITY, (host, other_host), "these hosts are the same machine", remedy)
        elif not (first.vault and second.vault):
            # At least one of the two is new: only a host that is set up has the ID of a cluster's vault.
            for field, name, remedy in _CLONE_FIELDS:
                if getattr(first, field) and getattr(first, field) == getattr(second, field):
                    problem = f"they have the same {name}, as clones do"
                    yield warning(Check.IDENTITY, (host, other_host), problem, f"on all but one host: {remedy}")


def check_architectures(identities: Identities) -> Iterator[Finding]:
    """Check the CPU architectures: a release is built once for all hosts, and replicas copy files byte for byte."""
    hosts = group_by_key((identity.architecture, host) for host, identity in sorted(identities.items()))
    if len(hosts) > 1:
        problem = "their architectures differ: " + "; ".join(
            f"{architecture} on {', '.join(names)}" for architecture, names in hosts.items()
        )
        yield refusal(Check.ARCHITECTURE, tuple(identities), problem, "use servers of one architecture")
        return
    for host, identity in identities.items():
        if identity.architecture != TESTED_ARCHITECTURE and not identity.vault:
            problem = f"Holdfast has never been tested on {identity.architecture}"
            yield warning(
                Check.ARCHITECTURE, host, problem, f"use {TESTED_ARCHITECTURE}, or run holdfast drill prove first"
            )


def check_host_addresses(spec: Spec, host: Host, identities: Identities, facts: PreflightFacts) -> Iterator[Finding]:
    """Check that a host's address is set on one of its interfaces, and that its addresses cause no conflict."""
    identity = identities[host.name]
    if not spec.wireguard and not identity.interface_with(host.address):
        cidrs = (cidr for interface in identity.interfaces for cidr in interface.addresses)
        addresses = [cidr for cidr in cidrs if not IPv4Interface(cidr).is_loopback]
        problem = f"no interface has its address {host.address}; addresses found: {', '.join(addresses) or 'none'}"
        remedy = "bring its interface up, or correct `address`; a provider's NAT address belongs under `public`"
        yield refusal(Check.ADDRESS, host.name, problem, remedy)
    elif macs := facts.macs_by_address.get(host.address):
        problem = f"another machine ({macs[0]}) also answers for its address {host.address}"
        yield warning(
            Check.ADDRESS, host.name, problem, "unless that machine does proxy ARP, change one machine's address"
        )
    for name, other_identity in identities.items():
        is_other_machine = other_identity.instance != identity.instance
        if host.public and is_other_machine and other_identity.interface_with(host.public):
            problem = f"its public address {host.public} belongs to {name}"
            yield refusal(Check.ADDRESS, host.name, problem, "correct `public` in the cluster file")
    if not spec.wireguard:
        return
    for interface in identity.interfaces:
        if any(IPv4Interface(address).network.overlaps(spec.network) for address in interface.addresses):
            problem = f"the network of {interface.name} overlaps the tunnel's network {spec.network}"
            yield warning(Check.ADDRESS, host.name, problem, "choose another `network` in the cluster file")


def find_interface_towards(identity: Identity, address: str) -> InterfaceInfo | None:
    """Return the interface whose subnet contains ``address``, or None. ARP can resolve the address only there."""
    for interface in identity.interfaces:
        subnets = (IPv4Interface(cidr).network for cidr in interface.addresses)
        if any(subnet.prefixlen < 32 and IPv4Address(address) in subnet for subnet in subnets):
            return interface
    return None


def check_vip_interface(site: Spec, host: str, identity: Identity) -> Iterator[Finding]:
    """Check that an edge host can take over the floating address."""
    edge, names = site.edge, [interface.name for interface in identity.interfaces]
    if edge.vip and edge.interface and edge.interface not in names:
        problem = f"interface {edge.interface} is missing or down; interfaces that are up: {', '.join(names)}"
        yield refusal(Check.VIP, host, problem, "correct or remove `interface` in the edge layer")
    elif edge.vip and not edge.moved_by_provider and not find_interface_towards(identity, edge.vip):
        problem = f"the floating address {edge.vip} is in none of its subnets, so ARP cannot resolve it"
        # The address can still work in two cases. If it lies outside the cluster's network, the provider may route it
        # to the network segment of the edge hosts. If there is only one edge host, the provider may route it there.
        cannot_work = IPv4Address(edge.vip) in site.network and len(site.hosts_of("edge")) > 1
        make_finding = refusal if cannot_work else warning
        yield make_finding(Check.VIP, host, problem, NO_ARP_REMEDY)


def check_vip_unused(site: Spec, host: str, identity: Identity, facts: PreflightFacts) -> Iterator[Finding]:
    """Check that nothing uses the floating address. This applies only to a cluster that is not running yet."""
    vip, is_moved_by_provider = site.edge.vip or "", site.edge.moved_by_provider
    if interface := identity.interface_with(vip):
        problem = f"the floating address {vip} is already set on {interface.name}"
        remedy = "remove it from the server's network settings: Holdfast sets it on one host at a time"
        make_finding = warning if is_moved_by_provider else refusal
        yield make_finding(Check.VIP, host, problem, remedy)
    elif not is_moved_by_provider and (macs := facts.macs_by_address.get(vip)):
        problem = f"the floating address {vip} is in use by {macs[0]}"
        yield refusal(Check.VIP, host, problem, "choose a free address for `vip`, outside the DHCP range")


def check_domains(spec: Spec, host: str, facts: PreflightFacts) -> Iterator[Finding]:
    """Check that the resolved domains point to the cluster."""
    cluster_addresses = {cluster_host.external_address for cluster_host in spec.hosts}
    cluster_addresses |= {site.edge.vip for site in spec.by_site if site.edge.vip}
    # If the cluster is behind the user's own router or load balancer, its public address is not in the cluster file.
    has_global_address = any(IPv4Address(address).is_global for address in cluster_addresses)
    knows_public_address = has_global_address and not spec.edge.is_behind_balancer
    for name, addresses in (facts.resolved_names or {}).items():
        points_elsewhere = knows_public_address and cluster_addresses.isdisjoint(addresses)
        if name in spec.domains and (not addresses or points_elsewhere):
            problem = f"{name} points to {', '.join(addresses) or 'nothing'}, not to this cluster"
            remedy = "set its A record: visitors and the certificate authority need it"
            yield warning(Check.DNS, host, problem, remedy)

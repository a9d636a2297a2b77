"""Partial network partitions: a host reaches only some of the services on the other hosts.

These faults are nftables rules inside the host itself, so they need only SSH and no hypervisor. The rules drop only
packets to and from the cluster's other hosts. SSH and clients pass, and so does VRRP, since the floating address is
not under test here.

The *dcs* is the distributed configuration store, through which the database elects its leader.
"""

from collections.abc import Callable, Iterable

from holdfast.core.contract.hooks.faults import Fault, Hypervisor, Injection, Targets
from holdfast.core.design.design import Design
from holdfast.engines.fault_injections import drop_packets
from holdfast.testing.drills.faults.machines import SERVICE_PROMISE
from holdfast.testing.drills.faults.targets import members_offering

_DROP = "counter drop"
_ANY_ADDRESS = ""
_ACCEPT_VRRP = "ip protocol 112 accept"
# The rules of the input chain, and those of the output chain.
_Rules = tuple[tuple[str, ...], tuple[str, ...]]


def partial_partition_faults(design: Design) -> tuple[Fault, ...]:
    """Return the partial partitions that a design's layers allow."""
    dcs_ports, sql_ports = ports_of(design, "dcs"), _client_ports(design, "sql")
    ssh_port = design.spec.ssh.port
    if not dcs_ports or not sql_ports:
        return ()
    return (
        _partial_partition_fault(
            design,
            "inside-no-dcs",
            "cut {hosts} off from the other members of the dcs, and from nothing else",
            "{hosts} reaches everything except the other members of the dcs",
            target="leader",
            rules=lambda other_addresses, _second_address: _port_rules(other_addresses, dcs_ports, _DROP),
        ),
        _partial_partition_fault(
            design,
            "inside-only-dcs",
            "cut {hosts} off from the other hosts, except for their members of the dcs",
            "{hosts} reaches the dcs, but no other service on the other hosts",
            target="leader",
            rules=lambda other_addresses, _second_address: _drop_all_except(
                ssh_port, other_addresses, _port_rules(_ANY_ADDRESS, dcs_ports)
            ),
        ),
        _partial_partition_fault(
            design,
            "inside-only-sql",
            "cut the first of {hosts} off from the other hosts, except for its database's link to the second",
            "the first of {hosts} is cut off from all hosts and the dcs, but the second still streams from it",
            target="leader+sync_standby",
            rules=lambda other_addresses, second_address: _drop_all_except(
                ssh_port, other_addresses, _port_rules(second_address, sql_ports)
            ),
        ),
    )


def ports_of(design: Design, kind: str) -> tuple[int, ...]:
    """Return all TCP ports of a kind of service, such as ``dcs``: those for clients and those for peers."""
    peers = (peer for member in members_offering(design, kind) for peer in design.declarations[member].peers)
    return tuple(sorted({*_client_ports(design, kind), *(peer.port for peer in peers if peer.protocol == "tcp")}))


def _client_ports(design: Design, kind: str) -> tuple[int, ...]:
    offers = (offer for declaration in design.declarations.values() for offer in declaration.offers)
    return tuple(sorted({offer.port for offer in offers if offer.kind == kind}))


def _partial_partition_fault(
    design: Design, name: str, title: str, diagnosis: str, target: str, rules: Callable[[str, str], _Rules]
) -> Fault:
    """Return a fault that isolates the first host of ``target``, which names one or two hosts by their roles.

    ``rules`` is called with the other hosts' addresses as an nftables set, and with the address of the target's
    second host ("" if there is none).
    """
    addresses = {host.name: host.address for host in design.spec.hosts}
    tag = name.replace("-", "_")

    def injections(targets: Targets, _hypervisor: Hypervisor | None) -> tuple[Injection, ...]:
        isolated_host, *other_targets = targets.hosts
        # A target such as "leader+sync_standby" needs two hosts.
        if not other_targets and "+" in target:
            return ()
        other_addresses = _nft_set(address for host, address in addresses.items() if host != isolated_host)
        second_address = addresses[other_targets[0]] if other_targets else ""
        return (drop_packets(isolated_host, tag, *rules(other_addresses, second_address)),)

    return Fault(name, title, target, SERVICE_PROMISE, diagnosis, injections, hold_s=40.0)


def _nft_set(elements: Iterable[object]) -> str:
    return f"{{ {', '.join(map(str, elements))} }}"


def _port_rules(address: str, ports: tuple[int, ...], action: str = "accept") -> _Rules:
    """Return input and output rules for TCP packets whose source or destination port is one of ``ports``.

    ``address`` is the remote address, an nftables set of addresses, or `_ANY_ADDRESS`.
    """
    source = f"ip saddr {address} " if address else ""
    destination = f"ip daddr {address} " if address else ""
    rules = [f"tcp {field} {_nft_set(ports)} {action}" for field in ("dport", "sport")]
    return tuple(source + rule for rule in rules), tuple(destination + rule for rule in rules)


def _drop_all_except(ssh_port: int, other_addresses: str, accept_rules: _Rules) -> _Rules:
    """Return rules that drop all packets to and from ``other_addresses``, except SSH, VRRP and ``accept_rules``."""
    incoming, outgoing = accept_rules
    return (
        (f"tcp dport {ssh_port} accept", _ACCEPT_VRRP, *incoming, f"ip saddr {other_addresses} {_DROP}"),
        (f"tcp sport {ssh_port} accept", _ACCEPT_VRRP, *outgoing, f"ip daddr {other_addresses} {_DROP}"),
    )

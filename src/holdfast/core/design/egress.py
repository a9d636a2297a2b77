"""Derive a host's firewall rules for outgoing connections: which system user may connect to which port.

The rules follow from the bindings. A binding connects a member (one component on one host) to a service that it uses.
"""

from collections.abc import Mapping, Sequence

from holdfast.config.spec import Spec
from holdfast.core.contract.context import Binding, Declaration
from holdfast.core.contract.egress import AllowedPorts, EgressRules, UnauthenticatedPort, UntrustedUser
from holdfast.core.contract.kinds import Terms
from holdfast.core.contract.member import Member
from holdfast.core.design.bind import Declarations

LOOPBACK = "127.0.0.1"


def egress_rules(
    spec: Spec, host: str, declarations: Declarations, host_bindings: Sequence[Binding[Terms]]
) -> EgressRules:
    """Return the rules for outgoing connections on one host, whose members have ``host_bindings``."""
    listeners: dict[int, list[Member]] = {}
    for member, declaration in declarations.items():
        for port in declaration.listening_ports:
            listeners.setdefault(port, []).append(member)
    ports = set(listeners)
    public_ports = {
        offer.port for declaration in declarations.values() for offer in declaration.offers if offer.public
    }
    peers = (peer for declaration in declarations.values() for peer in declaration.peers)
    # Exclude WireGuard's own port, which is marked as `outside` the tunnel. The kernel attributes a WireGuard packet
    # to the user whose data it carries, so blocking that port would block all traffic of the user.
    udp_ports = {peer.port for peer in peers if peer.protocol == "udp" and not peer.outside}
    allowed_by_user = {
        untrusted_user.user.name: _allowed_ports(spec, member, untrusted_user, declaration, listeners, host_bindings)
        for member, declaration in declarations.items()
        if member.host == host
        for untrusted_user in declaration.untrusted_users
    }
    return EgressRules(
        allowed=tuple(allowed_by_user[name] for name in sorted(allowed_by_user)),
        unauthenticated=_unauthenticated_ports(spec, host, declarations, host_bindings),
        ports=tuple(sorted(ports)),
        private_ports=tuple(sorted((ports | udp_ports) - public_ports)),
    )


def _allowed_ports(
    spec: Spec,
    member: Member,
    untrusted_user: UntrustedUser,
    declaration: Declaration,
    listeners: Mapping[int, Sequence[Member]],
    bindings: Sequence[Binding[Terms]],
) -> AllowedPorts:
    used_bindings = [
        binding
        for binding in bindings
        if binding.client.component == member.component and binding.offer.kind in untrusted_user.allowed_kinds
    ]
    endpoints = {
        (LOOPBACK if binding.need.scope == "here" else binding.host.address, port)
        for binding in used_bindings
        for port in binding.offer.ports
    }
    endpoints |= {(LOOPBACK, port) for port in untrusted_user.local_ports}
    own_ports = declaration.listening_ports if untrusted_user.allowed_kinds else frozenset[int]()
    foreign_endpoints = {
        (spec.host(other.host).address, port)
        for port in own_ports
        for other in listeners[port]
        if other.component != member.component
    }
    return AllowedPorts(
        untrusted_user,
        own_ports=tuple(sorted(own_ports)),
        foreign_endpoints=tuple(sorted(foreign_endpoints)),
        endpoints=tuple(sorted(endpoints)),
    )


def _unauthenticated_ports(
    spec: Spec, host: str, declarations: Declarations, bindings: Sequence[Binding[Terms]]
) -> tuple[UnauthenticatedPort, ...]:
    """Return the cluster's unauthenticated ports, each with the users on this host that connect to it."""
    users: dict[tuple[Member, int], set[str]] = {
        (member, offer.port): set()
        for member, declaration in declarations.items()
        for offer in declaration.offers
        if offer.unauthenticated
    }
    for binding in bindings:
        if binding.offer.unauthenticated and binding.need.connects:
            users[binding.server, binding.offer.port].add(declarations[binding.client].user)
    # The user name "" stands for root, who may always connect.
    ports = (
        UnauthenticatedPort(
            spec.host(member.host).address, port, users=tuple(sorted(user_names - {""})), is_local=member.host == host
        )
        for (member, port), user_names in users.items()
    )
    return tuple(sorted(ports, key=lambda entry: (entry.address, entry.port)))

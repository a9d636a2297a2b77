"""The offers and needs that connect components, and the context that each member receives.

A *member* is one component on one host. It *offers* services to other members, and *needs* services from them.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Generic, Literal, TypeGuard, TypeVar

from holdfast.config.spec import Host, Layer, Options, Spec
from holdfast.core.contract.egress import EgressRules, UntrustedUser
from holdfast.core.contract.hooks.inspection import Scope
from holdfast.core.contract.kinds import Terms
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import Once
from holdfast.core.contract.probes import Call, Probe
from holdfast.core.contract.task import Task

Protocol = Literal["tcp", "udp", "vrrp"]
# The interface that carries a host's address in a cluster with WireGuard.
TUNNEL_INTERFACE = "wg-holdfast"
# The folder for additional *.nft files. A host also loads them when it restores its firewall after a flush.
FIREWALL_TABLES = "/etc/holdfast/firewall.d"
# The largest packet that the tunnel sends between public addresses. It equals the smallest MTU that providers use.
TUNNEL_PACKET_BYTES = 1400
T = TypeVar("T", bound=Terms)
T_co = TypeVar("T_co", bound=Terms, covariant=True)


@dataclass(frozen=True, slots=True)
class Offer(Generic[T_co]):
    """A service that a member provides on a port.

    - ``terms``: what a client must know to use the service.
    - ``public``: whether the port is open to everyone.
    - ``layer``: the layer that owns the service, if the member only routes to it; by default the member's own layer.
    - ``unauthenticated``: whether the service has no login. On the cluster's hosts, only the system users of its
      clients may then connect to it.
    """

    terms: T_co
    port: int
    public: bool = False
    layer: str = ""
    unauthenticated: bool = False

    @property
    def kind(self) -> str:
        """The kind of service, such as `sql`."""
        return self.terms.kind

    @property
    def ports(self) -> tuple[int, ...]:
        """All ports that its clients use."""
        return (self.port, *self.terms.extra_ports)


@dataclass(frozen=True, slots=True)
class Need:
    """A service that a member uses.

    - ``layer``: the layer that must provide the service; by default any layer.
    - ``scope``: where the service must run. "any" means any host of the member's own site, "here" means the member's
      own host, and "other site" means any host of the other site.
    - ``starts_first``: whether the service must start before the member.
    - ``optional``: whether the design is valid even if no member offers the service.
    - ``connects``: whether the member connects to the service. If not, it only reads the service's terms.
    - ``account``: the member's account name at the service, if the member keeps data of its own there.
    """

    kind: str
    layer: str = ""
    scope: Literal["any", "here", "other site"] = "any"
    starts_first: bool = True
    optional: bool = False
    connects: bool = True
    account: str = ""


@dataclass(frozen=True, slots=True)
class Peer:
    """A connection that members of one component make among themselves.

    - ``reason``: what the connection is for, such as "replication".
    - ``twice``: whether each small packet is sent twice, for messages that cannot wait for a TCP retransmission.
    - ``sender``: limits ``twice`` to the packets of this system user; "" for all users.
    - ``transient``: whether diagnostics must not probe the port, because a test connection has side effects. For
      example, a program may listen only briefly, and treat any client as a peer.
    - ``between_sites``: whether members at the other site connect too. The connection must then be encrypted.
    - ``outside``: whether the connection is made outside the WireGuard tunnel, between the hosts' public addresses.
      It must then be encrypted.
    """

    port: int
    reason: str
    protocol: Protocol = "tcp"
    twice: bool = False
    sender: str = ""
    transient: bool = False
    between_sites: bool = False
    outside: bool = False


@dataclass(frozen=True, slots=True)
class Admission:
    """A TCP port that is open only to the given ``networks`` outside the cluster."""

    port: int
    networks: tuple[str, ...]
    reason: str


@dataclass(frozen=True, slots=True)
class Declaration:
    """A member's offers, needs and peer connections, and the additional TCP ``ports`` that it listens on.

    - ``user``: the system user that makes the member's outgoing connections; "" for root, or if it does not matter.
    - ``untrusted_users``: the system users under which the member runs untrusted programs.
    - ``identities``: the kinds of service to which the member authenticates with a client certificate. Such a kind is
      called the *purpose* of the certificate. For each purpose, the member's host gets ``pki/PURPOSE/HOST.crt`` and
      ``.key``. To admit only these clients, a server trusts only the CA ``pki/ca/PURPOSE.crt``.
    """

    offers: tuple[Offer[Terms], ...] = ()
    needs: tuple[Need, ...] = ()
    peers: tuple[Peer, ...] = ()
    ports: tuple[int, ...] = ()
    user: str = ""
    untrusted_users: tuple[UntrustedUser, ...] = ()
    identities: tuple[str, ...] = ()
    admissions: tuple[Admission, ...] = ()

    @property
    def listening_ports(self) -> frozenset[int]:
        """All TCP ports that the member listens on."""
        peer_ports = (peer.port for peer in self.peers if peer.protocol == "tcp")
        admitted_ports = (admission.port for admission in self.admissions)
        return frozenset((*self.ports, *peer_ports, *admitted_ports, *(offer.port for offer in self.offers)))


@dataclass(frozen=True, slots=True)
class Binding(Generic[T_co]):
    """A need of ``client``, bound to the offer of ``server`` that meets it. ``host`` is the server's host."""

    client: Member
    server: Member
    host: Host
    offer: Offer[T_co]
    need: Need


def bindings_of_kind(bindings: Iterable[Binding[Terms]], terms: type[T]) -> tuple[Binding[T], ...]:
    """Return the bindings whose offer has terms of the class ``terms``."""

    def is_of_kind(binding: Binding[Terms]) -> TypeGuard[Binding[T]]:
        return isinstance(binding.offer.terms, terms)

    return tuple(binding for binding in bindings if is_of_kind(binding))


@dataclass(frozen=True, slots=True)
class Flow:
    """An incoming connection that the firewall of the host ``target`` allows.

    ``source`` is the name of a host. If it is "", any address in ``networks`` may connect, or any address at all if
    there are no networks. For the other fields, see `Peer`.
    """

    source: str
    target: str
    protocol: Protocol
    port: int
    reason: str
    twice: bool = False
    sender: str = ""
    transient: bool = False
    outside: bool = False
    networks: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Context:
    """All the information available to a member's `build` and `probes`.

    - ``spec``: the spec of the member's own site. ``layer`` and ``peers`` are limited to that site as well.
    - ``layer``: the layer that the member serves.
    - ``peers``: all hosts that run the member's component, including its own.
    - ``accounts``: the account names of those clients that keep data of their own at the member.
    - ``flows``: the connections that are allowed to the member's host.
    - ``egress``: the rules for outgoing connections of programs on the member's host.
    - ``identities``: the `Declaration.identities` of all members on the same host.
    """

    spec: Spec
    host: Host
    member: Member
    layer: Layer
    peers: tuple[Host, ...]
    bindings: tuple[Binding[Terms], ...]
    accounts: tuple[str, ...]
    flows: tuple[Flow, ...]
    egress: EgressRules
    identities: tuple[str, ...]

    @property
    def options(self) -> Options:
        """The options of the member's layer."""
        return self.layer.options

    def bindings_of(self, terms: type[T]) -> tuple[Binding[T], ...]:
        """Return this member's bindings to the services with terms of the given class, sorted by host."""
        return bindings_of_kind(self.bindings, terms)

    def endpoints(self, terms: type[T]) -> tuple[list[str], list[str]]:
        """Return the ADDRESS:PORT of a service's servers on this host, and of its servers on other hosts.

        Each host gets the second list rotated by a different amount, so that the hosts prefer different servers.
        """
        local, remote = [], []
        for binding in self.bindings_of(terms):
            if binding.host == self.host:
                local.append(f"127.0.0.1:{binding.offer.port}")
            else:
                remote.append(f"{binding.host.address}:{binding.offer.port}")
        offset = self.peers.index(self.host) % max(len(remote), 1)
        return local, [*remote[offset:], *remote[:offset]]


@dataclass(frozen=True, slots=True)
class Drain:
    """The commands that take a server out of service and return it to service.

    ``settle_s`` is the time that clients get to finish their requests after ``drain_argv``. A client that has nothing
    to do before a change leaves ``drain_argv`` empty. ``waits_s`` is how long that command may wait for requests.
    """

    drain_argv: tuple[str, ...]
    undrain_argv: tuple[str, ...]
    settle_s: float = 1.0
    waits_s: float = 0.0


@dataclass(frozen=True, slots=True)
class Neighbour:
    """Another member on the same host, as seen by a component that monitors it.

    - ``vital``: whether customers depend on the member.
    - ``services``: the member's systemd services; empty for a system component.
    - ``roles``, ``standby_roles`` and ``violations``: as in `Leading` of `core/contract/component.py`.
    - ``switchover``: the task that makes another member the leader; None if no other member could take over.
    - ``drain_host``: the commands to run before and after the host is patched; None if there are none.
    - ``application``: the name of the member's layer, if the member is an application.
    - ``make_scope``: returns what a diagnosis examines. It is a function, because few designs need the result.
    - ``traffic``: the call that reads the member's access log, if it is an edge.
    - ``guard_unit``: as in `Component`.
    - ``migration``: the command that must run after an update of the member's package.
    """

    member: Member
    vital: bool
    probes: tuple[Probe, ...]
    services: tuple[str, ...]
    roles: tuple[str, ...]
    standby_roles: tuple[str, ...]
    switchover: Task | None
    drain_host: Drain | None
    make_scope: Callable[[], Scope]
    application: str = ""
    traffic: Call | None = None
    violations: Call | None = None
    guard_unit: str = ""
    migration: Once | None = None

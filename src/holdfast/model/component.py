"""The offers and needs that connect components, and the context that each member receives."""

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Generic, Literal, TypeGuard, TypeVar

from holdfast.model.egress import EgressRules, UntrustedUser
from holdfast.model.member import Member
from holdfast.model.probes import Probe
from holdfast.model.spec import Host, Layer, Options, Spec
from holdfast.model.task import Task
from holdfast.model.terms import Terms

Protocol = Literal["tcp", "udp", "vrrp"]
# The interface that carries a host's address in a cluster with WireGuard.
TUNNEL = "wg-holdfast"
# Files *.nft in this folder are loaded again when a host repairs its flushed firewall.
FIREWALL_TABLES = "/etc/holdfast/firewall.d"
# The largest packet that the tunnel sends between public addresses: the smallest MTU that providers have.
TUNNEL_PACKET_BYTES = 1400
T = TypeVar("T", bound=Terms)
T_co = TypeVar("T_co", bound=Terms, covariant=True)


@dataclass(frozen=True, slots=True)
class Offer(Generic[T_co]):
    """A service that a member provides on a port; ``terms`` describe how to use it. ``public``: open to everyone.

    ``layer``: the layer that owns the service, if the member only routes to it; by default the member's own layer.
    ``unauthenticated``: it has no login, so on cluster hosts only its clients' system users may connect.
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
    """A service that a member uses. ``scope="here"``: on its own host. ``first``: the service must start first.

    ``layer``: the layer that must provide it; by default any. ``account``: the client's account name at the service,
    if the client needs data of its own.
    ``flow=False``: only the terms are needed, no connection is made.
    Only offers of the member's own site meet a need; with ``scope="other site"``, only those of the other site.
    """

    kind: str
    layer: str = ""
    scope: Literal["any", "here", "other site"] = "any"
    first: bool = True
    optional: bool = False
    flow: bool = True
    account: str = ""


@dataclass(frozen=True, slots=True)
class Peer:
    """A connection that members of one component make among themselves.

    ``twice``: each small packet is sent twice, for messages that cannot wait for a TCP retransmission.
    ``sender``: covers only the traffic of this system user, because the port also has other clients.
    ``transient``: the port is open only at times and treats any client as a peer, so it must not be probed.
    ``between_sites``: members at the other site also connect. The connection must be encrypted.
    ``outside``: the connection is between the hosts' public addresses. It must be encrypted.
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

    ``user``: the system user that makes its outgoing connections, "" for root or if irrelevant. ``untrusted``: the
    users under which it runs untrusted programs.

    ``identities``: the purposes (kinds of offer) for which it authenticates with a certificate. Its host then gets
    ``pki/PURPOSE/HOST.crt`` and ``.key``; a server that admits only such clients trusts only ``pki/ca/PURPOSE.crt``.
    """

    offers: tuple[Offer[Terms], ...] = ()
    needs: tuple[Need, ...] = ()
    peers: tuple[Peer, ...] = ()
    ports: tuple[int, ...] = ()
    user: str = ""
    untrusted: tuple[UntrustedUser, ...] = ()
    identities: tuple[str, ...] = ()
    admissions: tuple[Admission, ...] = ()

    @property
    def listening_ports(self) -> frozenset[int]:
        """All TCP ports that the member listens on."""
        peers = (peer.port for peer in self.peers if peer.protocol == "tcp")
        admitted = (admission.port for admission in self.admissions)
        return frozenset((*self.ports, *peers, *admitted, *(offer.port for offer in self.offers)))


@dataclass(frozen=True, slots=True)
class Binding(Generic[T_co]):
    """A need bound to the offer that meets it."""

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
    """An allowed connection. ``source`` is a host name, or "" for any address in ``networks`` (empty: anywhere).

    For the other fields, see `Peer`.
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

    ``spec``, ``layer`` and ``peers`` contain only the hosts of the member's own site.
    ``layer``: the layer it was placed for. ``accounts``: the account names of its clients that have their own data.
    ``flows``: the connections allowed to its host. ``outgoing``: the destinations allowed to programs there.
    ``identities``: the purposes for which the members of its host need certificates.
    """

    spec: Spec
    host: Host
    member: Member
    layer: Layer
    peers: tuple[Host, ...]
    bindings: tuple[Binding[Terms], ...]
    accounts: tuple[str, ...]
    flows: tuple[Flow, ...]
    outgoing: EgressRules
    identities: tuple[str, ...]

    @property
    def options(self) -> Options:
        """The options of the member's layer."""
        return self.layer.options

    def bound(self, terms: type[T]) -> tuple[Binding[T], ...]:
        """Return the services of a kind that this member uses, sorted by host."""
        return bindings_of_kind(self.bindings, terms)

    def endpoints(self, terms: type[T]) -> tuple[list[str], list[str]]:
        """Return ADDRESS:PORT of a service's local servers, and of its remote ones, rotated to spread the load."""
        local = [f"127.0.0.1:{binding.offer.port}" for binding in self.bound(terms) if binding.host == self.host]
        remote = [
            f"{binding.host.address}:{binding.offer.port}"
            for binding in self.bound(terms)
            if binding.host != self.host
        ]
        offset = self.peers.index(self.host) % max(len(remote), 1)
        return local, [*remote[offset:], *remote[:offset]]


@dataclass(frozen=True, slots=True)
class Drain:
    """The commands that take a server out of service (``out``) and return it to service (``back``)."""

    out: tuple[str, ...]
    back: tuple[str, ...]
    settle_s: float = 1.0


@dataclass(frozen=True, slots=True)
class Neighbour:
    """Another member on the same host, as seen by a component that supervises it. ``vital``: customers depend on it.

    ``services``: its services, unless it is a system component. ``switchover``: None if no member could take over as
    leader. ``application``: its layer's name, if it is an application. For the rest, see `Leading` and `Component`.
    """

    member: Member
    vital: bool
    probes: tuple[Probe, ...]
    services: tuple[str, ...]
    roles: tuple[str, ...]
    standby_roles: tuple[str, ...]
    switchover: Task | None
    drain_host: Drain | None
    application: str = ""

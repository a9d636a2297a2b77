"""The words in which components meet (offers and needs), and what each member is told."""

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Generic, Literal, TypeGuard, TypeVar

from holdfast.model.egress import Outgoing, UntrustedUser
from holdfast.model.member import Member
from holdfast.model.probes import Probe
from holdfast.model.spec import Host, Layer, Options, Spec
from holdfast.model.task import Task
from holdfast.model.terms import Terms

Protocol = Literal["tcp", "udp", "vrrp"]
# The interface that has a host's address in a cluster with WireGuard.
TUNNEL = "wg-holdfast"
# Files *.nft in this folder are loaded again when a host repairs its flushed firewall.
FIREWALL_TABLES = "/etc/holdfast/firewall.d"
# The largest packet that the tunnel sends between public addresses: the smallest MTU that providers have.
TUNNEL_PACKET_BYTES = 1400
T = TypeVar("T", bound=Terms)
T_co = TypeVar("T_co", bound=Terms, covariant=True)


@dataclass(frozen=True, slots=True)
class Offer(Generic[T_co]):
    """A service a member gives on a port; ``terms`` tell its clients how to use it. ``public``: to everybody.

    ``layer``: whose service it is, when the member only leads there; by default that of its own layer.
    ``trusting``: it believes whoever connects; so on the cluster's hosts only its clients' own system users may.
    """

    terms: T_co
    port: int
    public: bool = False
    layer: str = ""
    trusting: bool = False

    @property
    def kind(self) -> str:
        """What it is, in one word."""
        return self.terms.kind

    @property
    def ports(self) -> tuple[int, ...]:
        """All ports that its clients use."""
        return (self.port, *self.terms.further_ports)


@dataclass(frozen=True, slots=True)
class Need:
    """A service a member uses. ``scope="here"``: on its own host. ``first``: it must be up before.

    ``layer``: the layer that must give it; by default any that does. ``account``: what the client is called there, if
    it shall have data of its own.
    ``flow=False``: only the terms are needed, no connection is made.
    Only offers of the member's own site meet a need; with ``scope="other site"``, only those of the other one.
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

    ``twice``: each small packet is sent a second time, for words that cannot wait until TCP has noticed a loss.
    ``sender``: only what this system user sends to the port, which has other clients as well.
    ``transient``: the port is open only at times, and takes whoever connects for a peer: nobody may try it.
    ``between_sites``: the members at the other site make it too. It must be encrypted.
    ``outside``: it is made between the hosts' public addresses. It must be encrypted.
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
    """A TCP port that is open to some ``networks`` outside the cluster, and to nobody else."""

    port: int
    networks: tuple[str, ...]
    reason: str


@dataclass(frozen=True, slots=True)
class Declaration:
    """What a member offers and needs, how it talks to its peers, and the further TCP ``ports`` it listens on.

    ``user``: the system user by which it connects to others, "" for root or where it does not matter. ``untrusted``:
    users by which it runs programs that it does not know.

    ``identities``: the purposes for which it must be known by a certificate, each a kind of offer. Its host has the
    values ``pki/PURPOSE/HOST.crt`` and ``.key`` then; who lets in nobody else trusts ``pki/ca/PURPOSE.crt`` only.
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
    def listens(self) -> frozenset[int]:
        """All TCP ports that the member takes on its host."""
        peers = (peer.port for peer in self.peers if peer.protocol == "tcp")
        admitted = (each.port for each in self.admissions)
        return frozenset((*self.ports, *peers, *admitted, *(offer.port for offer in self.offers)))


@dataclass(frozen=True, slots=True)
class Binding(Generic[T_co]):
    """A need bound to the offer that meets it."""

    client: Member
    server: Member
    host: Host
    offer: Offer[T_co]
    need: Need


def bound(bindings: Iterable[Binding[Terms]], terms: type[T]) -> tuple[Binding[T], ...]:
    """Return those bindings whose service is of a kind, known by its terms."""

    def fits(binding: Binding[Terms]) -> TypeGuard[Binding[T]]:
        return isinstance(binding.offer.terms, terms)

    return tuple(binding for binding in bindings if fits(binding))


@dataclass(frozen=True, slots=True)
class Flow:
    """An allowed connection: ``source`` is a host's name, or "" for everybody in ``networks`` (none: anywhere).

    For the rest, see `Peer`.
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
    """All that a member's `build` and `probes` may know.

    ``spec``, ``layer`` and ``peers`` have the hosts of the member's own site only.
    ``layer``: what it was placed for. ``accounts``: what those of its clients are called that have data of their own.
    ``flows``: what comes to its host. ``outgoing``: what programs there may connect to. ``identities``: the purposes
    for which the members of its host must be known.
    """

    spec: Spec
    host: Host
    member: Member
    layer: Layer
    peers: tuple[Host, ...]
    bindings: tuple[Binding[Terms], ...]
    accounts: tuple[str, ...]
    flows: tuple[Flow, ...]
    outgoing: Outgoing
    identities: tuple[str, ...]

    @property
    def options(self) -> Options:
        """The options of the member's layer."""
        return self.layer.options

    def bound(self, terms: type[T]) -> tuple[Binding[T], ...]:
        """Return the services of a kind that this member uses, sorted by host."""
        return bound(self.bindings, terms)

    def endpoints(self, terms: type[T]) -> tuple[list[str], list[str]]:
        """Return ADDRESS:PORT of such a service on this host, and of the others in an order that spreads the load."""
        near = [f"127.0.0.1:{each.offer.port}" for each in self.bound(terms) if each.host == self.host]
        far = [f"{each.host.address}:{each.offer.port}" for each in self.bound(terms) if each.host != self.host]
        turn = self.peers.index(self.host) % max(len(far), 1)
        return near, [*far[turn:], *far[:turn]]


@dataclass(frozen=True, slots=True)
class Drain:
    """Commands that take a server out of use and put it back."""

    out: tuple[str, ...]
    back: tuple[str, ...]
    settle_s: float = 1.0


@dataclass(frozen=True, slots=True)
class Neighbour:
    """A member on the same host, as somebody knows it who looks after it. ``vital``: customers depend on it.

    ``services``: those that it runs, unless it is part of the system. ``switchover``: None when nobody could take its
    lead. ``application``: the name of its layer, if it is one. For the rest, see `Leading` and `Component`.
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

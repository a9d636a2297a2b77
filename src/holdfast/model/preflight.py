"""What a preflight asks a server, and what the server answers. Both sides import it: standard library only."""

from dataclasses import dataclass, field

# The folders for temporary files; the first one is on a disk.
TEMPORARY = ("/var/tmp", "/tmp")  # noqa: S108


@dataclass(frozen=True, slots=True)
class Card:
    """A network interface with its IPv4 addresses, each with the length of its prefix: ``10.0.0.2/24``."""

    name: str
    mtu: int
    addresses: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Identity:
    """What tells a machine from others. ``instance`` differs even in clones. ``vault``: "" until it is set up.

    ``fenced``: the TCP ports of others, as ``address:port``, that Holdfast itself keeps it from reaching.
    """

    instance: str
    machine_id: str
    host_key: str
    hostname: str
    architecture: str
    cards: tuple[Card, ...]
    vault: str = ""
    slowness: float = 1.0
    fenced: tuple[str, ...] = ()

    def card_of(self, address: str) -> Card | None:
        """Return the interface that has an address."""
        return next((card for card in self.cards for own in card.addresses if own.split("/")[0] == address), None)


@dataclass(frozen=True, slots=True)
class Place:
    """A path that Holdfast writes to, and its file system. ``free_inodes``: None where they are not counted."""

    path: str
    mount: str
    kind: str
    size_bytes: int
    free_bytes: int
    free_inodes: int | None
    read_only: bool = False
    noexec: bool = False
    immutable: bool = False


@dataclass(frozen=True, slots=True)
class Listener:
    """A port that a program has taken."""

    protocol: str
    port: int
    program: str
    unit: str


@dataclass(frozen=True, slots=True)
class Packages:
    """What apt and dpkg say.

    ``missing``: wanted and not installed. ``asked``: there was room to ask the sources. ``releases``: the code names
    of Debian's own that answered.
    ``source_errors``: of ``apt-get update``; ``update_fails``: they made it fail. ``install_error`` and ``removed``:
    of a simulated installation. ``timed_out``: apt did not finish. ``unfinished``: what dpkg has left half done.
    """

    missing: tuple[str, ...] = ()
    asked: bool = False
    releases: tuple[str, ...] = ()
    source_errors: tuple[str, ...] = ()
    update_fails: bool = False
    install_error: str = ""
    removed: tuple[str, ...] = ()
    timed_out: bool = False
    unfinished: tuple[str, ...] = ()
    locked_by: str = ""


@dataclass(frozen=True, slots=True)
class Alterations:
    """Where a server differs from Debian as it comes.

    ``overrides``: unit files and drop-ins. ``environment`` and ``limits``: what every service or command is given.
    ``damaged``: files of packages. ``shadowing``: what is found in place of Debian's own. ``preloaded``: libraries
    in every process. ``disowned``: folders for data that do not belong to their engine's user. ``pinned``:
    addresses with a permanent ARP entry.
    """

    overrides: tuple[str, ...] = ()
    environment: tuple[str, ...] = ()
    limits: tuple[str, ...] = ()
    damaged: tuple[str, ...] = ()
    shadowing: tuple[str, ...] = ()
    preloaded: tuple[str, ...] = ()
    disowned: tuple[str, ...] = ()
    pinned: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Inspection:
    """What a new server is asked.

    ``time_servers``: those of the cluster file. ``addresses``: whether a neighbour has them. ``names``: to resolve.
    ``units`` and ``ports``: what the engines claim, by member. ``data``: the folders in which they will keep data.
    ``public``: paths that the users of services need.
    """

    packages: tuple[str, ...]
    paths: tuple[str, ...]
    time_servers: tuple[str, ...]
    addresses: tuple[str, ...]
    names: tuple[str, ...]
    units: dict[str, str]
    ports: dict[str, str]
    data: tuple[str, ...] = ()
    public: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Facts:
    """What a new server says of itself.

    ``lacking``: capabilities that root does not have. ``mapped``: root is not the kernel's root.
    ``time_servers``: whether each that was asked has answered. ``resolved``: the addresses of each name; None if no
    name server answers. ``claimed``: the hardware addresses of neighbours that answer for an address.
    ``in_the_way``: services that only ``--take-over`` stops, with their ports. ``filters``: others' nftables tables
    that drop packets. ``flush_s``: None if nothing could be written. ``masked``: of the claimed units.
    ``in_use``: folders for data that hold files already. ``modes``: of the public paths that exist.
    """

    container: bool
    lacking: tuple[str, ...]
    mapped: bool
    memory_bytes: int
    available_bytes: int
    places: tuple[Place, ...]
    flush_s: float | None
    packages: Packages
    synchronised: bool
    time_servers: dict[str, bool]
    resolved: dict[str, tuple[str, ...]] | None
    default_route: bool
    claimed: dict[str, tuple[str, ...]]
    listeners: tuple[Listener, ...]
    in_the_way: dict[str, tuple[str, ...]]
    running: tuple[str, ...]
    failed: tuple[str, ...]
    filters: tuple[str, ...]
    needs_reboot: bool
    forwards_ports: bool
    accepts_passwords: bool = False
    masked: tuple[str, ...] = ()
    in_use: tuple[str, ...] = ()
    modes: dict[str, int] = field(default_factory=dict)
    alterations: Alterations = Alterations()


@dataclass(frozen=True, slots=True, order=True)
class Target:
    """A port of a host at one of its addresses. For VRRP, ``port`` is the number of the protocol."""

    host: str
    address: str
    protocol: str
    port: int


@dataclass(frozen=True, slots=True)
class Echo:
    """What came back from a target: who answered, and which address it saw as the sender's. Or else an ``error``."""

    host: str = ""
    source: str = ""
    error: str = ""


@dataclass(frozen=True, slots=True)
class Route:
    """The way to another host. ``mtu``: as the sender believes. ``passes_bytes``: the largest packet that arrived.

    ``round_trip_s``: the shortest of ``sent`` tries, of which ``lost`` got no answer.
    """

    host: str
    mtu: int
    passes_bytes: int
    round_trip_s: float
    sent: int
    lost: int


@dataclass(frozen=True, slots=True)
class Reach:
    """What a host has found out about its ways to others."""

    echoes: tuple[tuple[Target, Echo], ...]
    routes: tuple[Route, ...]

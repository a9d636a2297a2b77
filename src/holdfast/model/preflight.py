"""The requests and responses of a preflight. Servers import this module too, so it uses the standard library only."""

from dataclasses import dataclass, field

# The folders for temporary files; the first one is on a disk.
TEMPORARY_FOLDERS = ("/var/tmp", "/tmp")  # noqa: S108


@dataclass(frozen=True, slots=True)
class InterfaceInfo:
    """A network interface with its IPv4 addresses in CIDR form, such as ``10.0.0.2/24``."""

    name: str
    mtu: int
    addresses: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Identity:
    """The values that identify a machine. ``instance`` differs even in clones. ``vault`` is "" before the setup.

    ``fenced``: TCP ports of other hosts, as ``address:port``, that Holdfast itself blocks for this machine.
    """

    instance: str
    machine_id: str
    host_key: str
    hostname: str
    architecture: str
    cards: tuple[InterfaceInfo, ...]
    vault: str = ""
    slowness: float = 1.0
    fenced: tuple[str, ...] = ()

    def interface_with(self, address: str) -> InterfaceInfo | None:
        """Return the interface that has ``address``, or None."""
        return next(
            (interface for interface in self.cards for cidr in interface.addresses if cidr.split("/")[0] == address),
            None,
        )


@dataclass(frozen=True, slots=True)
class PathStatus:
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
    """A port that a program listens on."""

    protocol: str
    port: int
    program: str
    unit: str


@dataclass(frozen=True, slots=True)
class Packages:
    """The state of apt and dpkg.

    ``missing``: required packages that are not installed. ``asked``: there was enough free space to query the
    sources. ``releases``: the code names of the official Debian sources that responded.
    ``source_errors``: from ``apt-get update``; ``update_fails``: they were fatal. ``install_error`` and ``removed``:
    results of a simulated installation. ``timed_out``: apt did not finish. ``unfinished``: dpkg's half-done work.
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
    """The differences between a server and stock Debian.

    ``overrides``: unit files and drop-ins. ``environment`` and ``limits``: settings for every service or command.
    ``damaged``: damaged package files. ``shadowing``: files that take precedence over Debian's. ``preloaded``:
    libraries loaded into every process. ``disowned``: data folders that do not belong to their engine's user.
    ``pinned``: addresses with a permanent ARP entry.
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
    """The request to examine a new server.

    ``time_servers``: from the cluster file. ``addresses``: to check for use by a neighbour. ``names``: to resolve.
    ``units`` and ``ports``: those that the engines claim, with the member. ``data``: the engines' data folders.
    ``public``: paths that service users must be able to access.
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
class PreflightFacts:
    """A new server's response to an `Inspection`.

    ``lacking``: capabilities that root does not have. ``mapped``: root is not the kernel's root.
    ``time_servers``: whether each server responded. ``resolved``: the addresses of each name; None if no name server
    responds. ``claimed``: for each address, the hardware addresses of the neighbours that answer for it.
    ``in_the_way``: services that only ``--take-over`` stops, with their ports. ``filters``: foreign nftables tables
    that drop packets. ``flush_s``: None if nothing could be written. ``masked``: claimed units that are masked.
    ``in_use``: data folders that already contain files. ``modes``: the modes of the public paths that exist.
    """

    container: bool
    lacking: tuple[str, ...]
    mapped: bool
    memory_bytes: int
    available_bytes: int
    places: tuple[PathStatus, ...]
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
    """A target's reply: the ``host`` that responded and the ``source`` address that it saw, or else an ``error``."""

    host: str = ""
    source: str = ""
    error: str = ""


@dataclass(frozen=True, slots=True)
class Route:
    """The route to another host. ``mtu``: according to the sender. ``passes_bytes``: the largest packet that arrived.

    ``round_trip_s``: the fastest of ``sent`` attempts, of which ``lost`` got no reply.
    """

    host: str
    mtu: int
    passes_bytes: int
    round_trip_s: float
    sent: int
    lost: int


@dataclass(frozen=True, slots=True)
class Reach:
    """The results of a host's connectivity tests to other hosts."""

    echoes: tuple[tuple[Target, Echo], ...]
    routes: tuple[Route, ...]

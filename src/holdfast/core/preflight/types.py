"""The requests and responses of a preflight, the check of new servers before anything is changed on them.

Servers import this module too, so it uses only the standard library.
"""

from dataclasses import dataclass, field

# The folders for temporary files. The first one is on a disk, whereas the second may be in memory.
TEMPORARY_FOLDERS = ("/var/tmp", "/tmp")  # noqa: S108


@dataclass(frozen=True, slots=True)
class InterfaceInfo:
    """A network interface with its IPv4 addresses in CIDR form, such as ``10.0.0.2/24``."""

    name: str
    mtu: int
    addresses: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Identity:
    """The values that identify a machine.

    - ``instance``: an ID of the running machine, which differs even between clones.
    - ``vault``: identifies the vault (the cluster's secrets) with which the machine was set up; "" before the setup.
    - ``slowness``: the factor by which time limits are extended on this machine.
    - ``fenced_endpoints``: TCP ports of other hosts, as ``address:port``, that this machine cannot reach because
      Holdfast has fenced them.
    """

    instance: str
    machine_id: str
    host_key: str
    hostname: str
    architecture: str
    interfaces: tuple[InterfaceInfo, ...]
    vault: str = ""
    slowness: float = 1.0
    fenced_endpoints: tuple[str, ...] = ()

    def interface_with(self, address: str) -> InterfaceInfo | None:
        """Return the interface that has ``address``, or None."""
        for interface in self.interfaces:
            if any(cidr.startswith(f"{address}/") for cidr in interface.addresses):
                return interface
        return None


@dataclass(frozen=True, slots=True)
class PathStatus:
    """A path that Holdfast writes to, and the state of its file system.

    ``kind`` is the type of the file system. ``free_inodes`` is None if the file system does not count inodes.
    """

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
class PackageState:
    """The state of apt and dpkg.

    - ``missing``: the required packages that are not installed.
    - ``queried_sources``: whether apt's sources were queried. The query is skipped without enough free disk space.
    - ``releases``: the code names of the official Debian sources that responded.
    - ``source_errors``: the errors of ``apt-get update``. ``update_fails`` says whether they were fatal.
    - ``install_error``: the error of a simulated installation of the missing packages.
    - ``to_remove``: the packages that this installation would remove.
    - ``timed_out``: whether apt did not finish in time.
    - ``unfinished``: the installations that dpkg has left half done.
    - ``locked_by``: the process that holds a lock of apt or dpkg; "" if none does.
    """

    missing: tuple[str, ...] = ()
    queried_sources: bool = False
    releases: tuple[str, ...] = ()
    source_errors: tuple[str, ...] = ()
    update_fails: bool = False
    install_error: str = ""
    to_remove: tuple[str, ...] = ()
    timed_out: bool = False
    unfinished: tuple[str, ...] = ()
    locked_by: str = ""


@dataclass(frozen=True, slots=True)
class Alterations:
    """The differences between a server and stock Debian.

    - ``overrides``: local unit files and drop-ins.
    - ``environment`` and ``limits``: variables and resource limits that apply to every service or command.
    - ``damaged_files``: damaged files of packages.
    - ``shadowing_files``: files that take precedence over Debian's.
    - ``preloaded_libraries``: libraries that are loaded into every process.
    - ``misowned_folders``: data folders that do not belong to their engine's user.
    - ``static_arp_addresses``: addresses with a permanent ARP entry.
    """

    overrides: tuple[str, ...] = ()
    environment: tuple[str, ...] = ()
    limits: tuple[str, ...] = ()
    damaged_files: tuple[str, ...] = ()
    shadowing_files: tuple[str, ...] = ()
    preloaded_libraries: tuple[str, ...] = ()
    misowned_folders: tuple[str, ...] = ()
    static_arp_addresses: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Inspection:
    """The request to examine a new server.

    - ``time_servers``: the time servers of the cluster file.
    - ``addresses``: addresses that no other machine in the network may use.
    - ``names``: DNS names that the server must be able to resolve.
    - ``units`` and ``ports``: the units and ports that the engines claim, each with the member that claims it.
    - ``data_folders``: the engines' data folders.
    - ``public_paths``: paths that the services' system users must be able to access.
    """

    packages: tuple[str, ...]
    paths: tuple[str, ...]
    time_servers: tuple[str, ...]
    addresses: tuple[str, ...]
    names: tuple[str, ...]
    units: dict[str, str]
    ports: dict[str, str]
    data_folders: tuple[str, ...] = ()
    public_paths: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class PreflightFacts:
    """A new server's response to an `Inspection`.

    - ``missing_capabilities``: the capabilities that root does not have.
    - ``in_user_namespace``: whether the server runs in a user namespace, as in an unprivileged container.
    - ``flush_s``: how long a flush to disk takes; None if nothing could be written.
    - ``synchronised``: whether the clock is synchronised with a time server.
    - ``time_servers``: for each time server, whether it responded.
    - ``resolved_names``: the addresses of each DNS name; None if no name server responds.
    - ``macs_by_address``: for each address, the MAC addresses of the other machines that answer for it.
    - ``conflicting_services``: the services that are in the way, with their ports. ``--take-over`` stops them.
    - ``filters``: third-party nftables tables that drop packets.
    - ``forwards_ports`` and ``accepts_passwords``: whether sshd allows port forwarding, and logins by password.
    - ``masked_units``: the masked units among those that the engines claim.
    - ``used_data_folders``: the data folders that already contain files.
    - ``modes``: the permission bits of each path in `Inspection.public_paths` that exists.
    """

    container: bool
    missing_capabilities: tuple[str, ...]
    in_user_namespace: bool
    memory_bytes: int
    available_bytes: int
    paths: tuple[PathStatus, ...]
    flush_s: float | None
    packages: PackageState
    synchronised: bool
    time_servers: dict[str, bool]
    resolved_names: dict[str, tuple[str, ...]] | None
    default_route: bool
    macs_by_address: dict[str, tuple[str, ...]]
    listeners: tuple[Listener, ...]
    conflicting_services: dict[str, tuple[str, ...]]
    running_units: tuple[str, ...]
    failed_units: tuple[str, ...]
    filters: tuple[str, ...]
    needs_reboot: bool
    forwards_ports: bool
    accepts_passwords: bool = False
    masked_units: tuple[str, ...] = ()
    used_data_folders: tuple[str, ...] = ()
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
    """The result of sending a test packet to a `Target`.

    ``host`` is the host that responded, and ``source`` is the sender's address as that host saw it. If no host
    responded, ``error`` gives the reason.
    """

    host: str = ""
    source: str = ""
    error: str = ""


@dataclass(frozen=True, slots=True)
class Route:
    """The route to another host.

    - ``mtu``: the MTU according to the sender's kernel.
    - ``max_packet_bytes``: the size of the largest packet that really arrived.
    - ``round_trip_s``: the time of the fastest round trip.
    - ``sent`` and ``lost``: how many packets were sent, and how many of them got no reply.
    """

    host: str
    mtu: int
    max_packet_bytes: int
    round_trip_s: float
    sent: int
    lost: int


@dataclass(frozen=True, slots=True)
class Connectivity:
    """The results of a host's connectivity tests to other hosts."""

    echoes: tuple[tuple[Target, Echo], ...]
    routes: tuple[Route, ...]

"""Check whether a single new server is suitable, given the facts collected on it. All functions are pure."""

from collections.abc import Iterator, Mapping

from holdfast.common.debian import STABLE, Debian
from holdfast.common.finding import Finding
from holdfast.config.spec import Spec
from holdfast.core.contract.thresholds import UPLOADS_REFUSED_PERCENT
from holdfast.core.contract.warnings import KEYS_ONLY_REMEDY, PASSWORD_LOGIN
from holdfast.core.design.design import Design
from holdfast.core.preflight.findings import Check, refusal, warning
from holdfast.core.preflight.types import TEMPORARY_FOLDERS, Alterations, PackageState, PathStatus, PreflightFacts

MB, GB = 10**6, 10**9
# A host that runs a database or an application is refused if it has less memory than the minimum, and gets a warning
# below the advised size. The values stand for 1 GB and 2 GB, minus the memory that the kernel reserves.
MEMORY_MIN_BYTES, MEMORY_ADVISED_BYTES = 750 * MB, 1700 * MB
AVAILABLE_MIN_BYTES = 400 * MB
# The (bytes, inodes) that must be free where Holdfast writes. Disks mounted below /var/lib need the large minimum.
_LARGE_MINIMUM, _SMALL_MINIMUM = (GB, 10_000), (20 * MB, 200)
SHARED_MEMORY = "/dev/shm"  # noqa: S108
REQUIRED_FREE = {
    "/usr": _LARGE_MINIMUM,
    "/var/lib": _LARGE_MINIMUM,
    "/var/cache": (300 * MB, 1000),
    "/opt": (300 * MB, 1000),
    "/usr/local": _SMALL_MINIMUM,
    "/etc": _SMALL_MINIMUM,
    "/var/log": _SMALL_MINIMUM,
    **dict.fromkeys(TEMPORARY_FOLDERS, _SMALL_MINIMUM),
    SHARED_MEMORY: _SMALL_MINIMUM,
    "/run": (5 * MB, 200),
    "/etc/hosts": (0, 0),
}
# The permission bits for "others" that apt and service users need: 0o1 to enter a folder, 0o4 to read, and 0o6 to
# read and write.
REQUIRED_MODES = {
    **dict.fromkeys(
        (*REQUIRED_FREE, "/", "/var", "/usr/bin", "/usr/sbin", "/usr/lib", "/etc/ssl", "/etc/ssl/certs"), 0o1
    ),
    **dict.fromkeys(("/etc/hosts", "/etc/passwd", "/etc/group", "/etc/nsswitch.conf", "/etc/resolv.conf"), 0o4),
    **dict.fromkeys((*TEMPORARY_FOLDERS, SHARED_MEMORY), 0o1777),
    "/dev/urandom": 0o4,
    "/dev/null": 0o6,
}
DATA_ADVISED_BYTES = 5 * GB
# Programs, releases and package scripts run from these paths.
EXECUTABLE_PATHS = ("/usr", "/usr/local", "/opt", "/var/lib")
# These paths may be kept in memory, because their content need not survive a reboot.
VOLATILE_PATHS = ("/run", "/var/cache", "/var/log", SHARED_MEMORY, *TEMPORARY_FOLDERS)
FLUSH_WARN_S = 0.02
OLD_DATA = "holds data from an earlier use"
_FIREWALL_CONFLICT = "Holdfast installs its own firewall, and a packet has to pass both"
_CONTAINER_CONFLICT = "Holdfast's firewall forwards nothing, so its containers will lose their network"
# Services that conflict with a cluster, each with the reason and the remedy.
CONFLICTING_SERVICES = {
    "ufw.service": (_FIREWALL_CONFLICT, "ufw disable"),
    "firewalld.service": (_FIREWALL_CONFLICT, "systemctl disable --now firewalld"),
    "docker.service": (
        _CONTAINER_CONFLICT,
        "move the containers to another server, then: systemctl disable --now docker.socket docker",
    ),
    "kubelet.service": (_CONTAINER_CONFLICT, "use a server that is not a Kubernetes node"),
    "k3s.service": (_CONTAINER_CONFLICT, "use a server that is not a Kubernetes node"),
    "cloud-final.service": ("the server is still being set up", "wait for it: cloud-init status --wait"),
}
_SYSTEMD_CONFIG = "/etc/systemd/system.conf and system.conf.d"
# The problem and the remedy for each field of `Alterations`.
_ALTERATION_TEXTS = {
    "overrides": ("units of the cluster are overridden by", "remove them, then: systemctl daemon-reload"),
    "environment": (
        "services or commands inherit these variables",
        f"unset them in /etc/environment, {_SYSTEMD_CONFIG}, then reboot",
    ),
    "limits": ("systemd's default limits are too low", f"remove them from {_SYSTEMD_CONFIG}, then reboot"),
    "damaged_files": ("files of packages are missing or changed", "reinstall their packages (see dpkg --search)"),
    "shadowing_files": ("Debian's programs or Python modules are shadowed by", "remove them from /usr/local"),
    "preloaded_libraries": ("every program preloads these libraries", "remove them from /etc/ld.so.preload"),
    "misowned_folders": ("an engine's user does not own its folder", "correct the owner with chown"),
    "static_arp_addresses": (
        "these addresses have a permanent ARP entry, which a failover would not update",
        "ip neighbour delete ADDRESS dev NAME",
    ),
}
# The time service that Holdfast installs is meant to replace this package.
_EXPECTED_REMOVALS = {"systemd-timesyncd"}


def check_machine(design: Design, host: str, facts: PreflightFacts) -> Iterator[Finding]:
    """Yield all problems of a server that do not involve other hosts."""
    if design.spec.debian.is_preview:
        problem = f"Debian {design.spec.debian} is a preview"
        yield warning(Check.SYSTEM, host, problem, f"use Debian {STABLE} for production")
    yield from check_privileges(host, facts)
    yield from check_memory(design.spec, host, facts)
    for path_status in facts.paths:
        yield from check_mount(host, path_status)
    yield from check_permissions(host, facts.modes)
    yield from check_free_space(host, facts.paths)
    yield from check_flush_time(host, facts.flush_s)
    yield from check_time_servers(host, facts)
    yield from check_dns_and_gateway(host, facts)
    yield from check_apt_sources(host, facts.packages, design.spec.debian)
    yield from check_installation(host, facts.packages)
    yield from check_services(host, facts)
    yield from check_leftovers(host, facts)
    yield from check_alterations(host, facts.alterations)
    yield from check_ports(host, facts, listening_ports_of(design, host))


def format_size(size_bytes: int) -> str:
    """Format a size in GB or MB."""
    return f"{size_bytes / GB:.1f} GB" if size_bytes >= GB else f"{size_bytes // MB} MB"


def check_privileges(host: str, facts: PreflightFacts) -> Iterator[Finding]:
    """Check that root has full privileges."""
    remedy = "use a virtual machine, or a privileged container with a network of its own"
    if facts.missing_capabilities:
        problem = f"root lacks {', '.join(facts.missing_capabilities)}, as in an unprivileged container"
        yield refusal(Check.CONTAINER, host, problem, remedy)
    elif facts.in_user_namespace:
        problem = "it is an unprivileged container: shared folders, containers and kernel settings may not work"
        yield warning(Check.CONTAINER, host, problem, remedy)


def check_memory(spec: Spec, host: str, facts: PreflightFacts) -> Iterator[Finding]:
    """Check the amount of memory. The minimum applies only to hosts with a database or an application."""
    bytes_by_layer = {
        name: layer.options.memory_bytes(host) for name, layer in spec.layers.items() if host in layer.hosts
    }
    layer_names = [name for name in bytes_by_layer if bytes_by_layer[name]]
    needs_memory = host in spec.hosts_of("app") or any(spec.layers[name].kind == "database" for name in layer_names)
    if needs_memory and facts.memory_bytes < MEMORY_ADVISED_BYTES:
        problem = f"it has {format_size(facts.memory_bytes)} of memory, too little for a database or an application"
        make_finding = refusal if facts.memory_bytes < MEMORY_MIN_BYTES else warning
        yield make_finding(Check.MEMORY, host, problem, "give it 2 GB or more")
    elif (total_bytes := sum(bytes_by_layer.values())) > facts.memory_bytes:
        problem = (
            f"it has {format_size(facts.memory_bytes)} of memory, "
            f"but the cluster file assigns {format_size(total_bytes)} to {', '.join(layer_names)}"
        )
        yield warning(Check.MEMORY, host, problem, "add memory, or assign less to these layers")
    elif facts.available_bytes < AVAILABLE_MIN_BYTES:
        problem = (
            f"only {format_size(facts.available_bytes)} of its {format_size(facts.memory_bytes)} "
            "of memory are available"
        )
        yield warning(Check.MEMORY, host, problem, "stop large processes (ps aux --sort -rss | head), or add memory")


def check_mount(host: str, status: PathStatus) -> Iterator[Finding]:
    """Check the file system and mount options of a path."""
    fstab_advice = "and correct /etc/fstab"
    if status.read_only:
        remedy = (
            f"look for disk errors in dmesg; if there are none: mount -o remount,rw {status.mount}, {fstab_advice}"
        )
        yield refusal(Check.MOUNT, host, f"{status.mount} is mounted read-only", remedy)
    elif status.immutable:
        yield refusal(Check.MOUNT, host, f"root cannot write to {status.path}", f"chattr -i {status.path}")
    elif status.mount == "/etc/hosts":
        yield refusal(Check.MOUNT, host, "/etc/hosts is a mount, so it cannot be replaced", "umount /etc/hosts")
    if status.noexec and status.path in (*EXECUTABLE_PATHS, *TEMPORARY_FOLDERS):
        problem = f"{status.mount} is mounted noexec, so no program can run from it"
        make_finding = refusal if status.path in EXECUTABLE_PATHS else warning
        yield make_finding(Check.MOUNT, host, problem, f"mount -o remount,exec {status.mount}, {fstab_advice}")
    if status.kind in ("tmpfs", "ramfs") and status.path not in VOLATILE_PATHS:
        problem = f"{status.mount} is kept in memory ({status.kind}), so a reboot empties it"
        yield refusal(Check.MOUNT, host, problem, "put it on a disk")
    if status.kind.startswith(("nfs", "cifs", "9p")) and status.path == "/var/lib":
        problem = f"{status.mount} is on a file server ({status.kind}), where locks and flushes cannot be relied on"
        yield warning(Check.MOUNT, host, problem, "put it on a disk")


def check_permissions(host: str, modes: Mapping[str, int]) -> Iterator[Finding]:
    """Check that service users can access the system's files and folders."""
    for path, needed in REQUIRED_MODES.items():
        mode = modes.get(path, needed)
        if (mode & needed) != needed:
            problem = f"{path} has mode {mode:o}, which denies access to apt and service users"
            yield refusal(Check.MOUNT, host, problem, f"chmod {mode | needed:o} {path}")


def check_free_space(host: str, statuses: tuple[PathStatus, ...]) -> Iterator[Finding]:
    """Check the free space and inodes of each file system against the largest requirement of any path on it."""
    # The path with the largest requirement is sorted last, so it is the one that the dictionary keeps for its mount.
    sorted_statuses = sorted(
        statuses, key=lambda status: (REQUIRED_FREE.get(status.path, _LARGE_MINIMUM), status.path)
    )
    for status in {status.mount: status for status in sorted_statuses if not status.read_only}.values():
        required_bytes, required_inodes = REQUIRED_FREE.get(status.path, _LARGE_MINIMUM)
        problem = f"{status.mount} has {format_size(status.free_bytes)} free of {format_size(status.size_bytes)}"
        remedy = f"enlarge it, or free some space: du -xm {status.mount} | sort -n | tail"
        nearly_full = 100 * status.free_bytes < (100 - UPLOADS_REFUSED_PERCENT) * status.size_bytes
        if status.free_bytes < required_bytes:
            yield refusal(Check.DISK, host, f"{problem}, and needs {format_size(required_bytes)}", remedy)
        elif status.path.startswith("/var/lib") and (nearly_full or status.free_bytes < DATA_ADVISED_BYTES):
            yield warning(Check.DISK, host, f"{problem}: data, logs and backups will soon fill it", remedy)
        if status.free_inodes is not None and status.free_inodes < required_inodes:
            problem = f"{status.mount} has {status.free_inodes} free inodes, and needs {required_inodes}"
            yield refusal(
                Check.DISK, host, problem, f"remove small files: du -x --inodes {status.mount} | sort -n | tail"
            )


def check_flush_time(host: str, flush_s: float | None) -> Iterator[Finding]:
    """Check how long a write takes to reach the disk."""
    if flush_s is not None and flush_s > FLUSH_WARN_S:
        problem = f"flushing a write to /var/lib takes {flush_s * 1000:.0f} ms, which delays every commit"
        yield warning(Check.FLUSH, host, problem, "use an SSD, or a volume with more IOPS")


def check_time_servers(host: str, facts: PreflightFacts) -> Iterator[Finding]:
    """Check that the time servers respond.

    If none responds and nothing else sets the host's clock, the host is refused: it would never become healthy.
    """
    if unreachable := [name for name, responded in facts.time_servers.items() if not responded]:
        has_no_time_source = (
            len(unreachable) == len(facts.time_servers) and not facts.synchronised and not facts.container
        )
        remedy = "allow outgoing UDP port 123, or list reachable servers under `time_servers`"
        make_finding = refusal if has_no_time_source else warning
        yield make_finding(Check.CLOCK, host, f"it cannot get the time from {', '.join(unreachable)}", remedy)


def check_dns_and_gateway(host: str, facts: PreflightFacts) -> Iterator[Finding]:
    """Check DNS and the default route.

    A server that uses a proxy needs neither, so these are only warnings. `check_apt_sources` checks that packages
    can be downloaded.
    """
    if facts.resolved_names is None:
        remedy = "correct /etc/resolv.conf, and allow outgoing port 53"
        yield warning(Check.DNS, host, "no DNS server answers, so names cannot be resolved", remedy)
    if not facts.default_route:
        problem = "it has no default route, so it cannot answer visitors from other networks"
        yield warning(Check.ADDRESS, host, problem, "configure a default gateway")


def check_apt_sources(host: str, packages: PackageState, debian: Debian) -> Iterator[Finding]:
    """Check apt's sources. A failing source blocks an apply only if there is something to install."""
    remedy = "correct /etc/apt/sources.list, sources.list.d or apt's proxy, until apt-get update succeeds"
    suite = debian.codename
    has_debian = suite in packages.releases
    if packages.timed_out:
        yield warning(Check.PACKAGES, host, "apt did not finish, so its sources are unchecked", remedy)
    elif packages.source_errors or packages.update_fails:
        blocks_apply = packages.missing and (packages.update_fails or packages.install_error)
        problem = f"a package source fails: {next(iter(packages.source_errors), 'apt-get update failed')}"
        make_finding = refusal if blocks_apply else warning
        yield make_finding(Check.PACKAGES, host, problem, remedy)
    elif packages.queried_sources and not has_debian:
        problem = f"apt has no source for Debian {debian} ({suite})"
        yield warning(Check.PACKAGES, host, problem, f"add Debian's {suite} in /etc/apt/sources.list.d")
    if has_debian and f"{suite}-security" not in packages.releases and not packages.source_errors:
        problem = "apt has no source for security updates, so holdfast host patch would find none"
        yield warning(Check.PACKAGES, host, problem, f"add {suite}-security in /etc/apt/sources.list.d")
    if other_suites := [name for name in packages.releases if name.partition("-")[0] != suite]:
        problem = f"apt has sources for another Debian release: {', '.join(other_suites)}"
        yield warning(Check.PACKAGES, host, problem, f"keep only the sources for {suite}")


def check_installation(host: str, packages: PackageState) -> Iterator[Finding]:
    """Check that the design's packages can be installed."""
    if packages.install_error and not packages.source_errors:
        remedy = "check the cluster file's package names, apt's sources, apt-mark showhold and /etc/apt/preferences.d"
        yield refusal(Check.PACKAGES, host, f"packages cannot be installed: {packages.install_error}", remedy)
    if removed := sorted(set(packages.to_remove) - _EXPECTED_REMOVALS):
        problem = f"the packages of the cluster would replace {', '.join(removed)}"
        yield warning(Check.PACKAGES, host, problem, "make sure that nothing needs them")
    if packages.locked_by:
        yield warning(
            Check.PACKAGES, host, f"apt is in use by {packages.locked_by}", "let it finish: apply waits for it"
        )
    elif packages.unfinished:
        problem = f"dpkg was interrupted, and has not finished {', '.join(packages.unfinished[:5])}"
        yield warning(Check.PACKAGES, host, problem, "dpkg --configure -a && apt-get --fix-broken install")


def check_services(host: str, facts: PreflightFacts) -> Iterator[Finding]:
    """Check a server's other services, packet filters, pending reboot and sshd settings."""
    conflicting = sorted(CONFLICTING_SERVICES.keys() & set(facts.running_units))
    for unit in conflicting:
        reason, remedy = CONFLICTING_SERVICES[unit]
        yield warning(Check.SERVICES, host, f"{unit.removesuffix('.service')} is active: {reason}", remedy)
    if not conflicting:
        for table in facts.filters:
            problem = f"the nftables table {table} drops packets: {_FIREWALL_CONFLICT}"
            yield warning(Check.SERVICES, host, problem, f"nft delete table {table}, and stop loading it at boot")
    if facts.failed_units:
        problem = f"{', '.join(facts.failed_units)} failed, and a host with a failed unit does not count as healthy"
        yield warning(Check.SERVICES, host, problem, "fix or disable each unit, then: systemctl reset-failed")
    if facts.needs_reboot:
        yield warning(Check.SERVICES, host, "an update requires a reboot", "reboot it now, before it is in use")
    if facts.accepts_passwords:
        yield warning(Check.LOGIN, host, PASSWORD_LOGIN, KEYS_ONLY_REMEDY)
    if not facts.forwards_ports:
        problem = "sshd does not allow port forwarding, which `show console`, `app tunnel` and `drill` need"
        yield warning(Check.LOGIN, host, problem, "set AllowTcpForwarding yes in /etc/ssh/sshd_config")


def check_leftovers(host: str, facts: PreflightFacts) -> Iterator[Finding]:
    """Check for masked units and old data left from an earlier use of the server."""
    if facts.masked_units:
        problem = f"somebody has masked {', '.join(facts.masked_units)}, which the cluster needs"
        yield warning(Check.SERVICES, host, problem, "find out why, because apply will remove the mask")
    for folder in facts.used_data_folders:
        remedy = "move the folder away, or reinstall the server: an engine may mistake the old data for its own"
        yield warning(Check.SERVICES, host, f"{folder} {OLD_DATA}", remedy)


def check_alterations(host: str, alterations: Alterations) -> Iterator[Finding]:
    """Check for system modifications that the engines would inherit. Only warn, since they may be intentional."""
    for field_name, (problem, remedy) in _ALTERATION_TEXTS.items():
        if names := getattr(alterations, field_name):
            yield warning(Check.SYSTEM, host, f"{problem}: {', '.join(names[:5])}", remedy)


def listening_ports_of(design: Design, host: str) -> frozenset[tuple[str, int]]:
    """Return the protocols and ports that the members of a host will listen on."""
    declared = [design.declarations[member] for member in design.members_on(host)]
    udp = (("udp", peer.port) for declaration in declared for peer in declaration.peers if peer.protocol == "udp")
    return frozenset((*udp, *(("tcp", port) for declaration in declared for port in declaration.listening_ports)))


def check_ports(host: str, facts: PreflightFacts, needed_ports: frozenset[tuple[str, int]]) -> Iterator[Finding]:
    """Check for other programs that occupy the ports and units that the design needs."""
    for unit, used_ports in facts.conflicting_services.items():
        on_ports = f" on port {', '.join(used_ports)}" if used_ports else ""
        problem = f"{unit} runs{on_ports}, and conflicts with a service of the cluster"
        yield refusal(Check.TAKEOVER, host, problem, "stop and disable it; apply --take-over does that for a service")
    for listener in facts.listeners:
        if (listener.protocol, listener.port) in needed_ports and listener.unit not in facts.conflicting_services:
            problem = (
                f"{listener.program} ({listener.unit}) uses {listener.protocol.upper()} port {listener.port}, "
                "which the cluster needs"
            )
            yield refusal(Check.PORTS, host, problem, "stop and disable it, or move it to another port")

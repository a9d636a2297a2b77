"""Judging one server by itself. Pure."""

from collections.abc import Iterator, Mapping

from holdfast.design.design import Design
from holdfast.model.preflight import TEMPORARY, Alterations, Facts, Packages, Place
from holdfast.model.spec import Spec
from holdfast.model.thresholds import UPLOADS_REFUSED_PERCENT
from holdfast.model.warnings import KEYS_ONLY, PASSWORD_LOGIN
from holdfast.runner.preflight.findings import Check, Obstacle, refusal, warning
from holdfast.runner.preflight.system import DEBIAN, SUITE

MB, GB = 10**6, 10**9
# The kernel keeps a part for itself: a server of 1 GB is above the first, and one of 2 GB above the second.
MEMORY_MIN_BYTES, MEMORY_ADVISED_BYTES = 750 * MB, 1700 * MB
AVAILABLE_MIN_BYTES = 400 * MB
# The bytes and inodes that must be free where Holdfast writes. Disks in /var/lib count as that.
_MUCH, _LITTLE = (GB, 10_000), (20 * MB, 200)
SHARED_MEMORY = "/dev/shm"  # noqa: S108
ROOM = {
    "/usr": _MUCH,
    "/var/lib": _MUCH,
    "/var/cache": (300 * MB, 1000),
    "/opt": (300 * MB, 1000),
    "/usr/local": _LITTLE,
    "/etc": _LITTLE,
    "/var/log": _LITTLE,
    **dict.fromkeys(TEMPORARY, _LITTLE),
    SHARED_MEMORY: _LITTLE,
    "/run": (5 * MB, 200),
    "/etc/hosts": (0, 0),
}
# The permissions that apt and the users of services need.
PUBLIC = {
    **dict.fromkeys((*ROOM, "/", "/var", "/usr/bin", "/usr/sbin", "/usr/lib", "/etc/ssl", "/etc/ssl/certs"), 0o1),
    **dict.fromkeys(("/etc/hosts", "/etc/passwd", "/etc/group", "/etc/nsswitch.conf", "/etc/resolv.conf"), 0o4),
    **dict.fromkeys((*TEMPORARY, SHARED_MEMORY), 0o1777),
    "/dev/urandom": 0o4,
    "/dev/null": 0o6,
}
DATA_ADVISED_BYTES = 5 * GB
# Programs, releases, and the scripts of packages.
EXECUTABLE = ("/usr", "/usr/local", "/opt", "/var/lib")
VOLATILE = ("/run", "/var/cache", "/var/log", SHARED_MEMORY, *TEMPORARY)
FLUSH_WARN_S = 0.02
_OWN_FIREWALL = "Holdfast brings its own firewall, and a packet has to pass both"
_CONTAINERS = "Holdfast's firewall forwards nothing, so its containers will lose their network"
# Services that do not go with a cluster, each with the reason and the remedy.
CONFLICTING = {
    "ufw.service": (_OWN_FIREWALL, "ufw disable"),
    "firewalld.service": (_OWN_FIREWALL, "systemctl disable --now firewalld"),
    "docker.service": (
        _CONTAINERS,
        "move them to another server, then: systemctl disable --now docker.socket docker",
    ),
    "kubelet.service": (_CONTAINERS, "use a server that is no node of Kubernetes"),
    "k3s.service": (_CONTAINERS, "use a server that is no node of Kubernetes"),
    "cloud-final.service": ("the server is still being set up", "wait for it: cloud-init status --wait"),
}
_MANAGER = "/etc/systemd/system.conf and system.conf.d, and reboot"
# chrony takes its place, as is meant.
_REPLACED = {"systemd-timesyncd"}


def judge(design: Design, host: str, facts: Facts) -> Iterator[Obstacle]:
    """Yield all that is wrong with a server by itself."""
    yield from privileges(host, facts)
    yield from memory(design.spec, host, facts)
    for place in facts.places:
        yield from mount(host, place)
    yield from permissions(host, facts.modes)
    yield from room(host, facts.places)
    yield from flush(host, facts.flush_s)
    yield from time_sources(host, facts)
    yield from way_out(host, facts)
    yield from sources(host, facts.packages)
    yield from installation(host, facts.packages)
    yield from services(host, facts)
    yield from former_use(host, facts)
    yield from alterations(host, facts.alterations)
    yield from ports(host, facts, ports_of(design, host))


def size(size_bytes: int) -> str:
    """Return a size for people."""
    return f"{size_bytes / GB:.1f} GB" if size_bytes >= GB else f"{size_bytes // MB} MB"


def privileges(host: str, facts: Facts) -> Iterator[Obstacle]:
    """Judge whether root may do what root does."""
    remedy = "use a virtual machine, or a privileged container with a network of its own"
    if facts.lacking:
        what = f"root lacks {', '.join(facts.lacking)}, as in an unprivileged container"
        yield refusal(Check.CONTAINER, host, what, remedy)
    elif facts.mapped:
        what = "it is an unprivileged container: shared folders, containers and kernel settings may not work"
        yield warning(Check.CONTAINER, host, what, remedy)


def memory(spec: Spec, host: str, facts: Facts) -> Iterator[Obstacle]:
    """Judge the memory. A host that keeps no data and runs no application may be small."""
    asked = {name: layer.options.memory_bytes(host) for name, layer in spec.layers.items() if host in layer.hosts}
    wanted = [name for name in asked if asked[name]]
    busy = host in spec.hosts_of("app") or any(spec.layers[name].kind == "database" for name in wanted)
    if busy and facts.memory_bytes < MEMORY_ADVISED_BYTES:
        what = f"it has {size(facts.memory_bytes)} of memory, too little for a database or an application"
        found = refusal if facts.memory_bytes < MEMORY_MIN_BYTES else warning
        yield found(Check.MEMORY, host, what, "give it 2 GB or more")
    elif (total := sum(asked.values())) > facts.memory_bytes:
        what = f"it has {size(facts.memory_bytes)} of memory, and the file gives {size(total)} to {', '.join(wanted)}"
        yield warning(Check.MEMORY, host, what, "give it more, or them less")
    elif facts.available_bytes < AVAILABLE_MIN_BYTES:
        what = f"only {size(facts.available_bytes)} of its {size(facts.memory_bytes)} of memory are available"
        yield warning(Check.MEMORY, host, what, "stop what takes it (ps aux --sort -rss | head), or give it more")


def mount(host: str, place: Place) -> Iterator[Obstacle]:
    """Judge how a path is mounted."""
    for_good = f"{place.mount}, and correct /etc/fstab"
    if place.read_only:
        remedy = f"look for disk errors in dmesg; else mount -o remount,rw {for_good}"
        yield refusal(Check.MOUNT, host, f"{place.mount} is mounted read-only", remedy)
    elif place.immutable:
        yield refusal(Check.MOUNT, host, f"root cannot write to {place.path}", f"chattr -i {place.path}")
    elif place.mount == "/etc/hosts":
        yield refusal(Check.MOUNT, host, "/etc/hosts is a mount, so it cannot be replaced", "umount /etc/hosts")
    if place.noexec and place.path in (*EXECUTABLE, *TEMPORARY):
        what = f"{place.mount} is mounted noexec, so no program can run from it"
        found = refusal if place.path in EXECUTABLE else warning
        yield found(Check.MOUNT, host, what, f"mount -o remount,exec {for_good}")
    if place.kind in ("tmpfs", "ramfs") and place.path not in VOLATILE:
        what = f"{place.mount} is kept in memory ({place.kind}), so a reboot empties it"
        yield refusal(Check.MOUNT, host, what, "put it on a disk")
    if place.kind.startswith(("nfs", "cifs", "9p")) and place.path == "/var/lib":
        what = f"{place.mount} is on a file server ({place.kind}), where locks and flushes cannot be relied on"
        yield warning(Check.MOUNT, host, what, "put it on a disk")


def permissions(host: str, modes: Mapping[str, int]) -> Iterator[Obstacle]:
    """Judge whether the users of services may use the system's files and folders."""
    for path, needed in PUBLIC.items():
        if (mode := modes.get(path, needed)) & needed != needed:
            what = f"{path} has mode {mode:o}, which keeps out apt and the users of services"
            yield refusal(Check.MOUNT, host, what, f"chmod {mode | needed:o} {path}")


def room(host: str, places: tuple[Place, ...]) -> Iterator[Obstacle]:
    """Judge what is free on each file system, by the path on it that needs most."""
    ordered = sorted(places, key=lambda each: (ROOM.get(each.path, _MUCH), each.path))
    for place in {each.mount: each for each in ordered if not each.read_only}.values():
        need_bytes, need_inodes = ROOM.get(place.path, _MUCH)
        what = f"{place.mount} has {size(place.free_bytes)} free of {size(place.size_bytes)}"
        remedy = f"make it larger, or remove something: du -xm {place.mount} | sort -n | tail"
        crowded = 100 * place.free_bytes < (100 - UPLOADS_REFUSED_PERCENT) * place.size_bytes
        if place.free_bytes < need_bytes:
            yield refusal(Check.DISK, host, f"{what}, and needs {size(need_bytes)}", remedy)
        elif place.path.startswith("/var/lib") and (crowded or place.free_bytes < DATA_ADVISED_BYTES):
            yield warning(Check.DISK, host, f"{what}: data, logs and backups will soon fill it", remedy)
        if place.free_inodes is not None and place.free_inodes < need_inodes:
            what = f"{place.mount} has {place.free_inodes} free inodes, and needs {need_inodes}"
            yield refusal(
                Check.DISK, host, what, f"remove small files: du -x --inodes {place.mount} | sort -n | tail"
            )


def flush(host: str, flush_s: float | None) -> Iterator[Obstacle]:
    """Judge the time that a write takes to reach the disk."""
    if flush_s is not None and flush_s > FLUSH_WARN_S:
        what = f"a flush to the disk of /var/lib takes {flush_s * 1000:.0f} ms, and every commit waits for one"
        yield warning(Check.FLUSH, host, what, "use an SSD, or a volume with more IOPS")


def time_sources(host: str, facts: Facts) -> Iterator[Obstacle]:
    """Judge the time servers. Without any, a server never becomes healthy, unless something else sets its clock."""
    if silent := [name for name, answers in facts.time_servers.items() if not answers]:
        lost = len(silent) == len(facts.time_servers) and not facts.synchronised and not facts.container
        remedy = "allow UDP port 123 outwards, or name servers that it can reach under time_servers"
        yield (refusal if lost else warning)(Check.CLOCK, host, f"no time comes from {', '.join(silent)}", remedy)


def way_out(host: str, facts: Facts) -> Iterator[Obstacle]:
    """Judge DNS and the default route. A proxy may stand in for both: `sources` shows whether packages come."""
    if facts.resolved is None:
        remedy = "correct /etc/resolv.conf, and allow port 53 outwards"
        yield warning(Check.DNS, host, "no DNS server answers, so names cannot be resolved", remedy)
    if not facts.default_route:
        what = "it has no default route, so it cannot answer visitors from other networks"
        yield warning(Check.ADDRESS, host, what, "give it a gateway")


def sources(host: str, found: Packages) -> Iterator[Obstacle]:
    """Judge apt's sources. They stop an apply only if it has something to install."""
    remedy = "correct /etc/apt/sources.list, sources.list.d or apt's proxy, until apt-get update succeeds"
    has_debian = SUITE in found.releases
    if found.timed_out:
        yield warning(Check.PACKAGES, host, "apt did not finish, so its sources are unchecked", remedy)
    elif found.source_errors or found.update_fails:
        stops = found.missing and (found.update_fails or found.install_error)
        what = f"a package source fails: {next(iter(found.source_errors), 'apt-get update ends with an error')}"
        yield (refusal if stops else warning)(Check.PACKAGES, host, what, remedy)
    elif found.asked and not has_debian:
        what = f"apt has no source for Debian {DEBIAN} ({SUITE})"
        yield warning(Check.PACKAGES, host, what, f"add Debian's {SUITE} in /etc/apt/sources.list.d")
    if has_debian and f"{SUITE}-security" not in found.releases and not found.source_errors:
        what = "apt has no source for security updates, so holdfast patch would find none"
        yield warning(Check.PACKAGES, host, what, f"add {SUITE}-security in /etc/apt/sources.list.d")
    if others := [name for name in found.releases if name.partition("-")[0] != SUITE]:
        what = f"apt has sources of another Debian: {', '.join(others)}"
        yield warning(Check.PACKAGES, host, what, f"keep those of {SUITE} only")


def installation(host: str, found: Packages) -> Iterator[Obstacle]:
    """Judge whether the packages of the design can be installed."""
    if found.install_error and not found.source_errors:
        remedy = "check the names in the cluster file, apt's sources, apt-mark showhold and /etc/apt/preferences.d"
        yield refusal(Check.PACKAGES, host, f"packages cannot be installed: {found.install_error}", remedy)
    if removed := sorted(set(found.removed) - _REPLACED):
        what = f"the packages of the cluster would replace {', '.join(removed)}"
        yield warning(Check.PACKAGES, host, what, "make sure that nothing needs them")
    if found.locked_by:
        yield warning(
            Check.PACKAGES, host, f"apt is in use by {found.locked_by}", "let it finish: apply waits for it"
        )
    elif found.unfinished:
        what = f"dpkg was interrupted, and has not finished {', '.join(found.unfinished[:5])}"
        yield warning(Check.PACKAGES, host, what, "dpkg --configure -a && apt-get --fix-broken install")


def services(host: str, facts: Facts) -> Iterator[Obstacle]:
    """Judge what else runs on a server."""
    conflicting = sorted(CONFLICTING.keys() & set(facts.running))
    for unit in conflicting:
        why, remedy = CONFLICTING[unit]
        yield warning(Check.SERVICES, host, f"{unit.removesuffix('.service')} is active: {why}", remedy)
    for table in () if conflicting else facts.filters:
        what = f"the nftables table {table} drops packets: {_OWN_FIREWALL}"
        yield warning(Check.SERVICES, host, what, f"nft delete table {table}, and remove what loads it")
    if facts.failed:
        what = f"{', '.join(facts.failed)} failed, and a host with a failed unit does not count as healthy"
        yield warning(Check.SERVICES, host, what, "mend or disable it, then: systemctl reset-failed")
    if facts.needs_reboot:
        yield warning(Check.SERVICES, host, "an update waits for a reboot", "reboot it now, while it serves nobody")
    if facts.accepts_passwords:
        yield warning(Check.LOGIN, host, PASSWORD_LOGIN, KEYS_ONLY)
    if not facts.forwards_ports:
        what = "sshd forwards no ports, which holdfast console, tunnel and drill need"
        yield warning(Check.LOGIN, host, what, "set AllowTcpForwarding yes in /etc/ssh/sshd_config")


def former_use(host: str, facts: Facts) -> Iterator[Obstacle]:
    """Judge what somebody has left where engines will work."""
    if facts.masked:
        what = f"somebody has masked {', '.join(facts.masked)}, which the cluster needs"
        yield warning(Check.SERVICES, host, what, "find out why: apply will unmask it")
    for folder in facts.in_use:
        remedy = "move them away, or reinstall the server: an engine may take them for its own"
        yield warning(Check.SERVICES, host, f"{folder} holds data of an earlier use", remedy)


def alterations(host: str, found: Alterations) -> Iterator[Obstacle]:
    """Judge what engines would inherit from whoever had the server before. Any of it may have been meant."""
    for named, what, remedy in (
        (found.overrides, "units of the cluster are overridden by", "remove that, then: systemctl daemon-reload"),
        (found.environment, "services or commands inherit", f"unset that in /etc/environment or {_MANAGER}"),
        (found.limits, "systemd limits every service too much", f"remove that from {_MANAGER}"),
        (found.damaged, "files of packages are missing or changed", "find them with dpkg --search, and reinstall"),
        (found.shadowing, "Debian's programs or Python modules are shadowed by", "remove that from /usr/local"),
        (found.preloaded, "every program loads", "remove that from /etc/ld.so.preload"),
        (found.disowned, "an engine's user does not own its folder", "give it back with chown"),
        (found.pinned, "a permanent ARP entry would not follow a failover", "ip neighbour delete ADDRESS dev NAME"),
    ):
        if named:
            yield warning(Check.SYSTEM, host, f"{what}: {', '.join(named[:5])}", remedy)


def ports_of(design: Design, host: str) -> frozenset[tuple[str, int]]:
    """Return the protocols and ports that the members of a host will listen on."""
    declared = [design.declarations[member] for member in design.on(host)]
    udp = (("udp", peer.port) for each in declared for peer in each.peers if peer.protocol == "udp")
    return frozenset((*udp, *(("tcp", port) for each in declared for port in each.listens)))


def ports(host: str, facts: Facts, wanted: frozenset[tuple[str, int]]) -> Iterator[Obstacle]:
    """Judge who has the ports and units that the design needs."""
    for unit, taken in facts.in_the_way.items():
        where = f" on port {', '.join(taken)}" if taken else ""
        what = f"{unit} runs{where}, and the cluster needs its place"
        yield refusal(Check.TAKEOVER, host, what, "stop it for good; apply --take-over does that for a service")
    for each in facts.listeners:
        if (each.protocol, each.port) in wanted and each.unit not in facts.in_the_way:
            what = (
                f"{each.program} ({each.unit}) has {each.protocol.upper()} port {each.port}, which the cluster needs"
            )
            yield refusal(Check.PORTS, host, what, "stop it for good, or move it to another port")

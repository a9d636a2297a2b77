"""Collect facts about a server before Holdfast sets it up. Nothing is changed; the preflight evaluates them."""

import json
import os
import re
import select
import socket
import stat
import statistics
import tempfile
import time
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import TypedDict

from holdfast.core.preflight.service import alterations, sources
from holdfast.core.preflight.service.identity import read_text_or_empty
from holdfast.core.preflight.service.neighbours import ArpProber
from holdfast.core.preflight.types import TEMPORARY_FOLDERS, Inspection, Listener, PathStatus, PreflightFacts
from holdfast.core.service.look import installed_packages
from holdfast.core.service.processes import ask
from holdfast.core.service.protocol import Data, Helper
from holdfast.core.service.units import find_foreign_services, unit_of
from holdfast.host import commands, records
from holdfast.host.ledger import read_ledger
from holdfast.host.mounts import DISK_FILE_SYSTEMS, parse_mount_points

# The capabilities needed for the firewall, VRRP and the units' sandboxes. The keys are their bit numbers.
CAPABILITIES = {12: "CAP_NET_ADMIN", 13: "CAP_NET_RAW", 21: "CAP_SYS_ADMIN"}
UNITS = "/etc/systemd/system"
MAX_FLUSHES, FLUSH_BUDGET_S = 15, 1.0
ARP_PROBES, ARP_TIMEOUT_S = 3, 0.1
NTP_PORT, NTP_TRIES, NTP_TIMEOUT_S = 123, 3, 1.0
# An NTP version 4 client request (RFC 5905).
_NTP_REQUEST = b"\x23" + bytes(39) + b"holdfast"
# The default of Debian's chrony.
DEFAULT_TIME_SERVER = "2.debian.pool.ntp.org"
# A name that is looked up to test the name servers. Any answer shows that they work, even "no such name".
DNS_TEST_NAME = "debian.org"
# The free space and inodes that a temporary copy of apt's package lists needs.
APT_LISTS_BYTES, APT_LISTS_INODES = 200 * 10**6, 100


class FactsRequest(TypedDict):
    """An `Inspection`, as JSON data."""

    inspection: Data


FACTS = Helper[FactsRequest](__name__)


def answer(request: FactsRequest) -> Data:
    """Return the `PreflightFacts` that an `Inspection` asks for."""
    inspection = records.load(Inspection, request["inspection"])
    # Give up quickly on a name server that does not answer.
    os.environ["RES_OPTIONS"] = "timeout:2 attempts:2"
    is_container = ask(["systemd-detect-virt", "--container", "--quiet"]).ok
    # Newer versions of sshd print the names of settings in mixed case.
    sshd_settings = ask(["sshd", "-T"]).stdout.lower()
    path_statuses = inspect_paths((*inspection.paths, *inspection.data_folders))
    # Measure first, before apt and the other checks keep the disk busy and use up memory.
    flush_s, (memory_bytes, available_bytes) = measure_flush_s("/var/lib"), read_memory()
    installed = installed_packages()
    missing_packages = tuple(sorted(set(inspection.packages) - installed))
    public_paths = (path for path in map(Path, inspection.public_paths) if path.exists())
    with ThreadPoolExecutor(max_workers=16) as pool:
        packages = pool.submit(sources.examine_packages, missing_packages, find_scratch_folder(path_statuses))
        found_alterations = pool.submit(alterations.find_alterations, inspection, installed)
        resolved_names = pool.submit(resolve_names, inspection.names)
        time_servers = pool.submit(check_time_servers, inspection.time_servers, is_container)
        arp_claimants = pool.map(find_arp_claimants, inspection.addresses)
        services = find_foreign_services(inspection.units, inspection.ports, read_ledger())
        facts = PreflightFacts(
            container=is_container,
            missing_capabilities=find_missing_capabilities(read_text_or_empty("/proc/self/status")),
            in_user_namespace=is_in_user_namespace(),
            memory_bytes=memory_bytes,
            available_bytes=available_bytes,
            paths=path_statuses,
            flush_s=flush_s,
            synchronised=not is_container and ask(["timedatectl", "show", "-P", "NTPSynchronized"]).stdout == "yes\n",
            default_route=bool(ask(["ip", "-4", "route", "show", "table", "all", "default"]).stdout),
            listeners=tuple(parse_listening_ports(ask(["ss", "-Hlntup"]).stdout)),
            conflicting_services={service["unit"]: tuple(service["ports"]) for service in services},
            running_units=list_running_services(),
            failed_units=list_units("--failed"),
            filters=find_filtering_tables(ask(["nft", "--json", "list", "ruleset"]).stdout),
            needs_reboot=needs_reboot(is_container),
            forwards_ports=not re.search("allowtcpforwarding no|disableforwarding yes", sshd_settings),
            accepts_passwords="passwordauthentication yes" in sshd_settings,
            masked_units=tuple(unit for unit in inspection.units if Path(UNITS, unit).resolve() == Path(os.devnull)),
            used_data_folders=tuple(filter(has_data, inspection.data_folders)),
            modes={str(path): stat.S_IMODE(path.stat().st_mode) for path in public_paths},
            alterations=found_alterations.result(),
            time_servers=time_servers.result(),
            macs_by_address=dict(zip(inspection.addresses, arp_claimants, strict=True)),
            resolved_names=resolved_names.result(),
            packages=packages.result(),
        )
    return {"facts": records.dump(facts)}


def find_missing_capabilities(status: str) -> tuple[str, ...]:
    """Return the required capabilities that a process lacks, given the text of its status file."""
    effective = int(re.findall(r"CapEff:\s*(\w+)", status)[0], 16)
    return tuple(name for bit, name in CAPABILITIES.items() if not effective & (1 << bit))


def is_in_user_namespace() -> bool:
    """Return whether root here is mapped to another user outside, as in an unprivileged container."""
    first_mapping = read_text_or_empty("/proc/self/uid_map").split()[:2]
    return bool(first_mapping) and first_mapping != ["0", "0"]


def read_memory() -> tuple[int, int]:
    """Return the total and the available memory in bytes. In a container, both are capped at its cgroup's limit."""
    kilobytes = dict(re.findall(r"(\w+):\s+(\d+)", read_text_or_empty("/proc/meminfo")))
    total, available = (int(kilobytes[name]) * 1024 for name in ("MemTotal", "MemAvailable"))
    limit = read_text_or_empty("/sys/fs/cgroup/memory.max")
    total = min(total, int(limit)) if limit.isdigit() else total
    return total, min(total, available)


def inspect_paths(paths: Iterable[str]) -> tuple[PathStatus, ...]:
    """Return file system facts for the given paths, and for the disks that are mounted directly in /var/lib."""
    types = {Path(mount): kind for mount, kind in parse_mount_points(read_text_or_empty("/proc/self/mounts")).items()}
    data_mounts = (
        str(mount) for mount in types if mount.parent == Path("/var/lib") and types[mount] in DISK_FILE_SYSTEMS
    )
    return tuple(_inspect_path(path, types) for path in dict.fromkeys((*paths, *data_mounts)))


def _inspect_path(path: str, types: dict[Path, str]) -> PathStatus:
    real_path = Path(path).resolve()
    existing_path = next(candidate for candidate in (real_path, *real_path.parents) if candidate.exists())
    mount = next(
        (candidate for candidate in (existing_path, *existing_path.parents) if candidate in types), Path("/")
    )
    disk = os.statvfs(existing_path)
    read_only = bool(disk.f_flag & os.ST_RDONLY)
    return PathStatus(
        path=path,
        mount=str(mount),
        kind=types.get(mount, ""),
        size_bytes=disk.f_blocks * disk.f_frsize,
        free_bytes=disk.f_bavail * disk.f_frsize,
        free_inodes=disk.f_favail if disk.f_files else None,
        read_only=read_only,
        noexec=bool(disk.f_flag & os.ST_NOEXEC),
        immutable=not read_only and not os.access(existing_path, os.W_OK),
    )


def has_data(folder: str) -> bool:
    """Return whether a folder's subfolders hold files that belong to no package. Only 100 files are checked."""
    subfolders = islice(os.walk(folder), 1, None)
    paths = (f"{path}/{name}" for path, _, names in subfolders for name in names)
    sample = list(islice(paths, 100))
    return bool(sample) and not ask(["dpkg-query", "--search", *sample]).ok


def find_scratch_folder(candidates: Iterable[PathStatus]) -> str:
    """Return a folder for temporary files with enough free space for apt's lists; "" if there is none."""
    writable = (status for status in candidates if not status.read_only and not status.immutable)
    with_inodes = (
        status for status in writable if status.free_inodes is None or status.free_inodes > APT_LISTS_INODES
    )
    usable_paths = {status.path for status in with_inodes if status.free_bytes > APT_LISTS_BYTES}
    return next((path for path in TEMPORARY_FOLDERS if path in usable_paths), "")


def measure_flush_s(folder: str) -> float | None:
    """Return the median time that a small write takes to reach the disk; None if nothing can be written."""
    times: list[float] = []
    with suppress(OSError), tempfile.TemporaryFile(dir=folder, buffering=0) as file:
        while len(times) < MAX_FLUSHES and sum(times) < FLUSH_BUDGET_S:
            started_s = time.monotonic()
            file.write(bytes(4096))
            os.fdatasync(file.fileno())
            times.append(time.monotonic() - started_s)
    return statistics.median(times) if times else None


def check_time_servers(configured_servers: tuple[str, ...], is_container: bool) -> dict[str, bool]:
    """Return, for each time server, whether it answers.

    If none of the ``configured_servers`` answers, the servers in chrony's configuration are tried too. Containers
    skip this fallback.
    """
    with ThreadPoolExecutor(max_workers=8) as pool:
        answers = dict(zip(configured_servers, pool.map(is_serving_time, configured_servers), strict=True))
        fallback = () if is_container or any(answers.values()) else read_chrony_servers()
        return answers | dict(zip(fallback, pool.map(is_serving_time, fallback), strict=True))


def read_chrony_servers() -> tuple[str, ...]:
    """Return the time servers that chrony is configured to use, or will use once it is installed."""
    paths = (*Path("/etc/chrony").rglob("*"), *Path("/run/chrony-dhcp").glob("*"))
    names_by_file = (
        re.findall(r"^(?:server|pool)\s+(\S+)", read_text_or_empty(path), re.MULTILINE) for path in paths
    )
    servers = tuple(dict.fromkeys(name for names in names_by_file for name in names))
    return servers if Path("/etc/chrony/chrony.conf").exists() else (*servers, DEFAULT_TIME_SERVER)


def is_serving_time(server: str) -> bool:
    """Return whether a time server answers and is synchronised. All addresses of a pool are queried."""
    with suppress(OSError), socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        _, _, addresses = socket.gethostbyname_ex(server)
        sock.settimeout(NTP_TIMEOUT_S * commands.measure_slowness())
        for _ in range(NTP_TRIES):
            for address in addresses:
                sock.sendto(_NTP_REQUEST, (address, NTP_PORT))
            with suppress(TimeoutError):
                # The second byte is the stratum: 0 and 16 mean that the server has no valid time.
                if b"\x01" <= sock.recv(512)[1:2] < b"\x10":
                    return True
    return False


def resolve_names(names: Iterable[str]) -> dict[str, tuple[str, ...]] | None:
    """Return the IPv4 addresses of names; None if no name server answers."""
    addresses: dict[str, tuple[str, ...]] = {}
    for name in (DNS_TEST_NAME, *names):
        try:
            addresses[name] = tuple(sorted({str(info[4][0]) for info in socket.getaddrinfo(name, 0, socket.AF_INET)}))
        except socket.gaierror as error:
            if name == DNS_TEST_NAME and error.errno == socket.EAI_AGAIN:
                return None
            addresses[name] = ()
    return addresses


def find_arp_claimants(address: str) -> tuple[str, ...]:
    """Return the hardware addresses of other machines that answer ARP for an address."""
    prober, macs = ArpProber(address), set()
    for _ in range(ARP_PROBES):
        # The prober's timestamps are not needed here.
        prober.send_probe(now_s=0.0)
        deadline_s = time.monotonic() + ARP_TIMEOUT_S
        while prober.fd and (remaining_s := deadline_s - time.monotonic()) > 0:
            if select.select([prober.fd], [], [], remaining_s)[0]:
                prober.read_reply(now_s=0.0)
        if report := prober.result(now_s=0.0):
            _, _, answering_macs = report
            macs.update(answering_macs)
    own_macs = {prober.mac, *map(read_text_or_empty, Path("/sys/class/net").glob("*/address"))}
    return tuple(sorted(macs - own_macs))


def parse_listening_ports(sockets: str) -> Iterator[Listener]:
    """Yield the ports in use, from the output of ``ss``."""
    matches = re.findall(r'^(tcp|udp) .*?:(\d+)\s+\S+\s+users:\(\("(.*?)",pid=(\d+)', sockets, re.MULTILINE)
    for protocol, port, program, pid in dict.fromkeys(matches):
        # The process may have exited in the meantime.
        with suppress(OSError):
            yield Listener(protocol, int(port), program, unit_of(pid) or f"process {pid}")


def list_units(*options: str) -> tuple[str, ...]:
    """Return the names of the units that ``systemctl list-units`` selects with the given options."""
    lines = ask(["systemctl", "list-units", "--plain", "--no-legend", *options]).stdout.splitlines()
    return tuple(line.split()[0] for line in lines if line.strip())


def list_running_services() -> tuple[str, ...]:
    """Return the running services.

    ufw counts as running if its configuration enables it, because its unit is active even when the firewall is off.
    """
    services = {*list_units("--type=service", "--state=running,activating")} - {"ufw.service"}
    if re.search(r"^ENABLED=yes", read_text_or_empty("/etc/ufw/ufw.conf"), re.MULTILINE):
        services.add("ufw.service")
    return tuple(sorted(services))


def find_filtering_tables(ruleset: str) -> tuple[str, ...]:
    """Return the nftables tables that drop or reject packets. ``ruleset`` is the output of ``nft --json``."""
    entries = (item for entry in json.loads(ruleset or "{}").get("nftables", ()) for item in entry.values())
    filters = (item for item in entries if "table" in item and re.search('"(drop|reject)"', json.dumps(item)))
    return tuple(dict.fromkeys(f"{item['family']} {item['table']}" for item in filters))


def needs_reboot(is_container: bool) -> bool:
    """Return whether an update requires a reboot, or has removed the modules of the running kernel."""
    has_modules = not is_container and Path("/proc/modules").exists()
    modules_removed = has_modules and not Path("/usr/lib/modules", os.uname().release).exists()
    return modules_removed or Path("/run/reboot-required").exists()

"""What a server is like before Holdfast sets it up; changes nothing, and judges nothing."""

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

from holdfast.host import commands, records
from holdfast.host.ledger import read_ledger
from holdfast.host.mounts import DISKS, mount_points
from holdfast.model.preflight import TEMPORARY, Facts, Inspection, Listener, Place
from holdfast.runner.onhost import alterations, sources
from holdfast.runner.onhost.identity import text_of
from holdfast.runner.onhost.look import installed_packages
from holdfast.runner.onhost.neighbours import Neighbours
from holdfast.runner.onhost.processes import ask
from holdfast.runner.onhost.protocol import Data
from holdfast.runner.onhost.units import foreign, unit_of

# By their bits in capabilities(7): for the firewall, for VRRP, and for the sandboxes of units.
CAPABILITIES = {12: "CAP_NET_ADMIN", 13: "CAP_NET_RAW", 21: "CAP_SYS_ADMIN"}
UNITS = "/etc/systemd/system"
FLUSHES, FLUSHING_S = 15, 1.0
ARP_PROBES, ARP_TIMEOUT_S = 3, 0.1
NTP_TRIES, NTP_TIMEOUT_S = 3, 1.0
# A client's request of NTP version 4 (RFC 5905).
_NTP_REQUEST = b"\x23" + bytes(39) + b"holdfast"
# What Debian's chrony asks unless it is told otherwise.
DEFAULT_TIME_SERVER = "2.debian.pool.ntp.org"
# Any answer shows that a name server works, also "no such name".
ANY_NAME = "debian.org"
LISTS_BYTES, LISTS_INODES = 200 * 10**6, 100


def answer(request: Data) -> Data:
    """Return the `Facts` that an `Inspection` asks for."""
    asked = records.load(Inspection, request["inspection"])
    os.environ["RES_OPTIONS"] = "timeout:2 attempts:2"
    container = ask(["systemd-detect-virt", "--container", "--quiet"]).ok
    sshd = ask(["sshd", "-T"]).stdout
    found = places((*asked.paths, *asked.data))
    # Before apt and the others have work for disk and memory.
    flush_s, (memory_bytes, available_bytes) = flush_time_s("/var/lib"), memory()
    installed = installed_packages()
    with ThreadPoolExecutor(max_workers=16) as pool:
        packages = pool.submit(sources.examine, tuple(sorted(set(asked.packages) - installed)), scratch(found))
        altered = pool.submit(alterations.find, asked, installed)
        resolved = pool.submit(resolve, asked.names)
        told = pool.submit(time_sources, asked.time_servers, container)
        claimed = pool.map(claimants, asked.addresses)
        services = foreign(asked.units, asked.ports, read_ledger())
        facts = Facts(
            container=container,
            lacking=lacking(text_of("/proc/self/status")),
            mapped=text_of("/proc/self/uid_map").split()[:2] not in ([], ["0", "0"]),
            memory_bytes=memory_bytes,
            available_bytes=available_bytes,
            places=found,
            flush_s=flush_s,
            synchronised=not container and ask(["timedatectl", "show", "-P", "NTPSynchronized"]).stdout == "yes\n",
            default_route=bool(ask(["ip", "-4", "route", "show", "table", "all", "default"]).stdout),
            listeners=tuple(listeners(ask(["ss", "-Hlntup"]).stdout)),
            in_the_way={each["unit"]: tuple(each["ports"]) for each in services},
            running=running(),
            failed=units("--failed"),
            filters=filters(ask(["nft", "--json", "list", "ruleset"]).stdout),
            needs_reboot=needs_reboot(container),
            forwards_ports=not re.search("allowtcpforwarding no|disableforwarding yes", sshd),
            accepts_passwords="passwordauthentication yes" in sshd,
            masked=tuple(each for each in asked.units if Path(UNITS, each).resolve() == Path(os.devnull)),
            in_use=tuple(filter(has_data, asked.data)),
            modes={path: stat.S_IMODE(Path(path).stat().st_mode) for path in asked.public if Path(path).exists()},
            alterations=altered.result(),
            time_servers=told.result(),
            claimed=dict(zip(asked.addresses, claimed, strict=True)),
            resolved=resolved.result(),
            packages=packages.result(),
        )
    return {"facts": records.dump(facts)}


def lacking(status: str) -> tuple[str, ...]:
    """Return the needed capabilities that are not in a process's status."""
    effective = int(re.findall(r"CapEff:\s*(\w+)", status)[0], 16)
    return tuple(name for bit, name in CAPABILITIES.items() if not effective >> bit & 1)


def memory() -> tuple[int, int]:
    """Return all memory and what is available of it, in bytes. A container may see more than it is allowed."""
    kilobytes = dict(re.findall(r"(\w+):\s+(\d+)", text_of("/proc/meminfo")))
    total, available = (int(kilobytes[name]) * 1024 for name in ("MemTotal", "MemAvailable"))
    limit = text_of("/sys/fs/cgroup/memory.max")
    total = min(total, int(limit)) if limit.isdigit() else total
    return total, min(total, available)


def places(paths: Iterable[str]) -> tuple[Place, ...]:
    """Return what is known of some paths, and of the disks that are mounted directly in /var/lib."""
    kinds = {Path(mount): kind for mount, kind in mount_points(text_of("/proc/self/mounts")).items()}
    data = (str(mount) for mount in kinds if mount.parent == Path("/var/lib") and kinds[mount] in DISKS)
    return tuple(_place(path, kinds) for path in dict.fromkeys((*paths, *data)))


def _place(path: str, kinds: dict[Path, str]) -> Place:
    real = Path(path).resolve()
    there = next(each for each in (real, *real.parents) if each.exists())
    mount = next((each for each in (there, *there.parents) if each in kinds), Path("/"))
    disk = os.statvfs(there)
    read_only = bool(disk.f_flag & os.ST_RDONLY)
    return Place(
        path=path,
        mount=str(mount),
        kind=kinds.get(mount, ""),
        size_bytes=disk.f_blocks * disk.f_frsize,
        free_bytes=disk.f_bavail * disk.f_frsize,
        free_inodes=disk.f_favail if disk.f_files else None,
        read_only=read_only,
        noexec=bool(disk.f_flag & os.ST_NOEXEC),
        immutable=not read_only and not os.access(there, os.W_OK),
    )


def has_data(folder: str) -> bool:
    """Return whether the folders below one hold files that no package has brought. A few tell enough."""
    below = (f"{path}/{name}" for path, _, names in islice(os.walk(folder), 1, None) for name in names)
    found = list(islice(below, 100))
    return bool(found) and not ask(["dpkg-query", "--search", *found]).ok


def scratch(found: Iterable[Place]) -> str:
    """Return a folder for temporary files that has room for apt's lists; "" if there is none."""
    writable = (each for each in found if not each.read_only and not each.immutable)
    roomy = (each for each in writable if each.free_inodes is None or each.free_inodes > LISTS_INODES)
    usable = {each.path for each in roomy if each.free_bytes > LISTS_BYTES}
    return next((path for path in TEMPORARY if path in usable), "")


def flush_time_s(folder: str) -> float | None:
    """Return the median time that a small write takes to reach the disk; None if nothing can be written."""
    times: list[float] = []
    with suppress(OSError), tempfile.TemporaryFile(dir=folder, buffering=0) as file:
        while len(times) < FLUSHES and sum(times) < FLUSHING_S:
            begun = time.monotonic()
            file.write(bytes(4096))
            os.fdatasync(file.fileno())
            times.append(time.monotonic() - begun)
    return statistics.median(times) if times else None


def time_sources(named: tuple[str, ...], container: bool) -> dict[str, bool]:
    """Return which time servers answer: the named ones, and without them the server's own. A container needs none."""
    with ThreadPoolExecutor(max_workers=8) as pool:
        found = dict(zip(named, pool.map(tells_time, named), strict=True))
        own = () if container or any(found.values()) else own_time_servers()
        return found | dict(zip(own, pool.map(tells_time, own), strict=True))


def own_time_servers() -> tuple[str, ...]:
    """Return the time servers that chrony is set to ask, or will be once it is installed."""
    paths = (*Path("/etc/chrony").rglob("*"), *Path("/run/chrony-dhcp").glob("*"))
    named = (re.findall(r"^(?:server|pool)\s+(\S+)", text_of(path), re.MULTILINE) for path in paths)
    found = tuple(dict.fromkeys(name for each in named for name in each))
    return found if Path("/etc/chrony/chrony.conf").exists() else (*found, DEFAULT_TIME_SERVER)


def tells_time(server: str) -> bool:
    """Return whether a time server answers, and knows the time itself. A pool is asked at several addresses."""
    with suppress(OSError), socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as line:
        addresses = socket.gethostbyname_ex(server)[2]
        line.settimeout(NTP_TIMEOUT_S * commands.slowness())
        for _ in range(NTP_TRIES):
            for address in addresses:
                line.sendto(_NTP_REQUEST, (address, 123))
            with suppress(TimeoutError):
                # The second byte is the stratum: 0 and 16 mean that it has no time to give.
                if b"\x01" <= line.recv(512)[1:2] < b"\x10":
                    return True
    return False


def resolve(names: Iterable[str]) -> dict[str, tuple[str, ...]] | None:
    """Return the IPv4 addresses of names; None if no name server answers."""
    found: dict[str, tuple[str, ...]] = {}
    for name in (ANY_NAME, *names):
        try:
            found[name] = tuple(sorted({str(each[4][0]) for each in socket.getaddrinfo(name, 0, socket.AF_INET)}))
        except socket.gaierror as error:
            if name == ANY_NAME and error.errno == socket.EAI_AGAIN:
                return None
            found[name] = ()
    return found


def claimants(address: str) -> tuple[str, ...]:
    """Return the hardware addresses of other machines that answer ARP for an address."""
    wire, found = Neighbours(address), set()
    for _ in range(ARP_PROBES):
        wire.ask(0.0)
        end_s = time.monotonic() + ARP_TIMEOUT_S
        while wire.fd and (left_s := end_s - time.monotonic()) > 0 and select.select([wire.fd], [], [], left_s)[0]:
            wire.hear(0.0)
        found |= set(told[2] if (told := wire.tell(0.0)) else ())
    return tuple(sorted(found - {wire.mac, *map(text_of, Path("/sys/class/net").glob("*/address"))}))


def listeners(sockets: str) -> Iterator[Listener]:
    """Yield the ports that are taken, from the output of ``ss``."""
    found = re.findall(r'^(tcp|udp) .*?:(\d+)\s+\S+\s+users:\(\("(.*?)",pid=(\d+)', sockets, re.MULTILINE)
    for protocol, port, program, pid in dict.fromkeys(found):
        # It may have ended since.
        with suppress(OSError):
            yield Listener(protocol, int(port), program, unit_of(pid) or f"process {pid}")


def units(*which: str) -> tuple[str, ...]:
    """Return the names of some of systemd's units."""
    lines = ask(["systemctl", "list-units", "--plain", "--no-legend", *which]).stdout.splitlines()
    return tuple(line.split()[0] for line in lines if line.strip())


def running() -> tuple[str, ...]:
    """Return the services that are at work. The unit of ufw says nothing: it is active while ufw is switched off."""
    found = {*units("--type=service", "--state=running,activating")} - {"ufw.service"}
    ufw = re.search(r"^ENABLED=yes", text_of("/etc/ufw/ufw.conf"), re.MULTILINE)
    return tuple(sorted(found | {"ufw.service"} if ufw else found))


def filters(ruleset: str) -> tuple[str, ...]:
    """Return the tables of an nftables ruleset in JSON that drop or reject something."""
    entries = (each for entry in json.loads(ruleset or "{}").get("nftables", ()) for each in entry.values())
    dropping = (each for each in entries if "table" in each and re.search('"(drop|reject)"', json.dumps(each)))
    return tuple(dict.fromkeys(f"{each['family']} {each['table']}" for each in dropping))


def needs_reboot(container: bool) -> bool:
    """Return whether an update asks for a reboot, or has removed the modules of the kernel that runs."""
    has_modules = not container and Path("/proc/modules").exists()
    gone = has_modules and not Path("/usr/lib/modules", os.uname().release).exists()
    return gone or Path("/run/reboot-required").exists()

"""Measure the pressure on a host: processor, memory, disks, the limits of units, the network and DNS."""

import os
import re
import socket
import struct
import time
from collections import Counter
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Any

from holdfast.host import load, memory

Data = dict[str, Any]
CGROUP_ROOT = Path("/sys/fs/cgroup")
_LOCAL_FILE_SYSTEMS = ("ext4", "xfs", "btrfs", "zfs", "tmpfs", "overlay")
# A query for the name servers of the root zone (RFC 1035), which every resolver has cached.
_DNS_QUERY = bytes.fromhex("4846 0100 0001 0000 0000 0000 00 0002 0001")
_DNS_TIMEOUT_S = 0.8
_ECHO_COUNT, _ECHO_INTERVAL_S, _ECHO_TIMEOUT_S = 40, 0.01, 0.3
_ECHO_REQUEST, _ECHO_REPLY = 8, 0


def collect(peers: Mapping[str, str]) -> Data:
    """Return the measurements that `read_host_load` in `../inspection.py` interprets.

    ``peers`` maps the address of every other host at this site to its name.
    """
    segments_before = _read_segment_counts()
    before = _read_unit_counters()
    servers = re.findall(r"(?m)^nameserver\s+(\S+)", _read(Path("/etc/resolv.conf")))[:3]
    with ThreadPoolExecutor() as pool:
        dns_answers = pool.map(_is_answering, servers)
        loss_shares = pool.map(measure_loss, peers)
        processes = load.sample_processes()
        units = _read_unit_counters()
    for name, counters in units.items():
        earlier = before.get(name, counters)
        for key in ("throttled_periods", "high_events"):
            counters[key] -= earlier[key]
    conntrack = (_read(Path(f"/proc/sys/net/netfilter/nf_conntrack_{name}")) for name in ("count", "max"))
    return {
        "pressure": {resource: _read_pressure(resource) for resource in ("cpu", "memory", "io")},
        "top": {key: _find_top_user(processes, key) for key in ("cpu", "memory_mb", "disk_mb_per_s")},
        "memory_mb": memory.read_total_mb(),
        "available_mb": _parse_number(_read(memory.MEMINFO), "MemAvailable:") // 1024,
        "suspended": [process | {"pid": pid} for pid, process in processes.items() if process["state"] == "T"][:20],
        "open_files": list(_find_exhausted_descriptors(processes)),
        "units": units,
        "disks": list(_read_disks()),
        "conntrack": [int(text or 0) for text in conntrack],
        "segments": [now - earlier for now, earlier in zip(_read_segment_counts(), segments_before, strict=True)],
        "round_trips_ms": _read_round_trips(peers),
        "loss_shares": dict(zip(peers.values(), loss_shares, strict=True)),
        "silent_dns": [server for server, answers in zip(servers, dns_answers, strict=True) if not answers],
    }


def _read(path: Path) -> str:
    """Return the text of a kernel file; "" if this kernel lacks it, or if its process or unit has ended."""
    with suppress(OSError):
        return path.read_text(errors="replace")
    return ""


def _parse_number(text: str, label: str = "") -> int:
    """Return the number after a label at the start of a line; 0 if there is none, as for the limit "max"."""
    match = re.search(rf"(?m)^{label}\s*(\d+)", text)
    return int(match[1]) if match else 0


def _read_pressure(resource: str) -> float:
    """Return the percentage of the last ten seconds in which a process waited for a resource."""
    text = _read(CGROUP_ROOT / f"{resource}.pressure") or _read(Path("/proc/pressure", resource))
    return _parse_number(text, "some avg10=")


def _find_top_user(processes: dict[int, Data], key: str) -> Data:
    """Return the program that uses the most of a resource, with all its processes in one unit counted together."""
    totals: Counter[tuple[str, str]] = Counter()
    for process in processes.values():
        totals[process["name"], process["unit"]] += process[key]
    (name, unit), amount = totals.most_common(1)[0]
    return {"name": name, "unit": unit, "amount": amount}


def _read_unit_counters() -> dict[str, Data]:
    units = {}
    for folder in (*CGROUP_ROOT.glob("*.slice/*.s[el]*"), *CGROUP_ROOT.glob("*.slice/*.slice/*.service")):
        if folder.is_dir():
            memory_limits = (_parse_number(_read(folder / f"memory.{name}")) for name in ("max", "high"))
            units[folder.name] = {
                "tasks": _parse_number(_read(folder / "pids.current")),
                "max_tasks": _parse_number(_read(folder / "pids.max")),
                # The page cache is left out: it grows up to any limit, but the kernel reclaims it when needed.
                "memory_mb": _parse_number(_read(folder / "memory.stat"), "anon ") // 2**20,
                "max_memory_mb": min(filter(None, memory_limits), default=0) // 2**20,
                "high_events": _parse_number(_read(folder / "memory.events"), "high "),
                "throttled_periods": _parse_number(_read(folder / "cpu.stat"), "nr_throttled "),
            }
    return units


def _find_exhausted_descriptors(processes: dict[int, Data]) -> Iterator[Data]:
    for pid, process in processes.items():
        with suppress(OSError):
            limit = _parse_number(_read(Path(f"/proc/{pid}/limits")), "Max open files")
            if limit and (count := len(os.listdir(f"/proc/{pid}/fd"))) >= 0.95 * limit:  # noqa: PTH208
                yield process | {"count": count, "limit": limit}


def _read_disks() -> Iterator[Data]:
    """Yield the free space of each writable local file system. Network file systems are skipped: they may hang."""
    devices = set()
    for line in _read(Path("/proc/self/mounts")).splitlines():
        _, mount, file_system, options = line.split()[:4]
        if (
            file_system in _LOCAL_FILE_SYSTEMS
            and options.startswith("rw")
            and not mount.startswith(("/proc", "/sys"))
        ):
            with suppress(OSError):
                disk, device = os.statvfs(mount), Path(mount).stat().st_dev
                if disk.f_blocks and device not in devices:
                    devices.add(device)
                    yield {
                        "free_mb": disk.f_bavail * disk.f_frsize / 2**20,
                        "size_mb": disk.f_blocks * disk.f_frsize / 2**20,
                        "mount": mount,
                        "has_inodes": not disk.f_files or disk.f_favail > 10,
                    }


def _read_segment_counts() -> tuple[int, int]:
    """Return how many TCP segments the host has sent, and how many it has sent again."""
    names, values = (line.split() for line in _read(Path("/proc/net/snmp")).splitlines() if line.startswith("Tcp:"))
    return int(values[names.index("OutSegs")]), int(values[names.index("RetransSegs")])


def measure_loss(address: str) -> float:
    """Return the share of ICMP echo requests to an IPv4 address that get no reply; 1 if none can be sent."""
    identifier, answered = os.getpid() & 0x7FFF, set[bytes]()
    with suppress(OSError), socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ICMP) as echo_socket:
        echo_socket.connect((address, 0))
        for sequence in range(_ECHO_COUNT):
            # The checksum (RFC 792) is the complement of the sum of the other 16-bit words. This sum cannot overflow.
            checksum = ~((_ECHO_REQUEST << 8) + identifier + sequence) & 0xFFFF
            echo_socket.send(struct.pack("!BBHHH", _ECHO_REQUEST, 0, checksum, identifier, sequence))
            time.sleep(_ECHO_INTERVAL_S)
        echo_socket.settimeout(_ECHO_TIMEOUT_S)
        # A raw socket also receives the peer's own echo requests, so limit the number of packets to read.
        for _ in range(4 * _ECHO_COUNT):
            # The ICMP header is the last 8 bytes, because the requests have no payload.
            message = echo_socket.recv(1500)[-8:]
            if message[0] == _ECHO_REPLY and int.from_bytes(message[4:6]) == identifier:
                answered.add(message)
    return 1 - len(answered) / _ECHO_COUNT


def _read_round_trips(peers: Mapping[str, str]) -> dict[str, float]:
    """Return the round-trip time to each peer. The fastest connection counts: delayed ACKs slow the others."""
    times_ms: dict[str, list[float]] = {}
    for connection in load.read_connections():
        if (host := peers.get(connection.peer.rpartition(":")[0])) and connection.round_trip_ms is not None:
            times_ms.setdefault(host, []).append(connection.round_trip_ms)
    return {host: min(values) for host, values in times_ms.items() if len(values) >= 3}


def _is_answering(dns_server: str) -> bool:
    with socket.socket(socket.AF_INET6 if ":" in dns_server else socket.AF_INET, socket.SOCK_DGRAM) as connection:
        connection.settimeout(_DNS_TIMEOUT_S)
        try:
            connection.connect((dns_server, 53))
            connection.send(_DNS_QUERY)
            return bool(connection.recv(512))
        except OSError:
            return False

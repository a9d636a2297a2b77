"""Measure the processes and connections of a server, for the inspections of `holdfast diagnose`."""

import os
import re
import time
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

from holdfast.host.collectors import read_stdout

# The time between two samples. It is long enough to measure CPU time, which the kernel counts in clock ticks, and to
# tell a lasting process state from a momentary one.
SAMPLE_S = 0.6
# A connection's round-trip time counts as current only if data was sent this recently.
RECENT_SEND_MS = 3000
_TICKS_PER_S, _PAGE_BYTES = os.sysconf("SC_CLK_TCK"), os.sysconf("SC_PAGE_SIZE")


class Process(NamedTuple):
    """A process. ``state`` is a letter of proc_pid_stat(5). ``cpu_s`` and ``disk_bytes`` count from its start."""

    name: str
    unit: str
    state: str
    cpu_s: float
    memory_bytes: int
    disk_bytes: int


class Connection(NamedTuple):
    """A socket, as ss(8) lists it.

    - ``queued``: the unread bytes; for a listening socket, the connections that have not been accepted.
    - ``unanswered_s``: how long this host has been waiting for the peer to reply; 0 if it is not waiting.
    - ``unserved_s``: how long the peer has been waiting for this host's first response; 0 if it is not waiting.
    - ``round_trip_ms``: the smoothed round-trip time; None unless data was sent within `RECENT_SEND_MS`.
    - ``segment_bytes``: the most data that TCP puts into one packet.
    - ``silent_s``: the time since this host last sent data.
    """

    protocol: str
    state: str
    queued: int
    local: str
    peer: str
    unit: str
    unanswered_s: float
    unserved_s: float
    round_trip_ms: float | None
    segment_bytes: int
    silent_s: float


def read_processes() -> dict[int, Process]:
    """Return all processes by their ID."""
    processes = {}
    for folder in Path("/proc").glob("[0-9]*"):
        # The process may have just exited.
        with suppress(OSError, IndexError):
            processes[int(folder.name)] = _read_process(folder)
    return processes


def _read_process(folder: Path) -> Process:
    # The format is "PID (NAME) STATE …", and the name may contain spaces and parentheses.
    pid_and_name, _, after_name = (folder / "stat").read_text(errors="replace").rpartition(")")
    fields = after_name.split()
    state, user_ticks, system_ticks, resident_pages = fields[0], int(fields[11]), int(fields[12]), int(fields[21])
    try:
        byte_counts = re.findall(r"(?m)^(?:read|write)_bytes: (\d+)", (folder / "io").read_text())
    except OSError:
        byte_counts = []
    return Process(
        name=pid_and_name.partition("(")[2],
        unit=find_unit((folder / "cgroup").read_text()),
        state=state,
        cpu_s=(user_ticks + system_ticks) / _TICKS_PER_S,
        memory_bytes=resident_pages * _PAGE_BYTES,
        disk_bytes=sum(map(int, byte_counts)),
    )


def sample_processes() -> dict[int, dict[str, Any]]:
    """Sample all processes twice, `SAMPLE_S` apart, and return the resource usage of those found in both samples.

    ``cpu`` is the average number of processors that a process used. ``state`` is "" if the two samples differ in it.
    """
    before, start_s = read_processes(), time.monotonic()
    time.sleep(SAMPLE_S)
    after = read_processes()
    elapsed_s = time.monotonic() - start_s
    return {
        pid: {
            "name": process.name,
            "unit": process.unit,
            "state": process.state if process.state == before[pid].state else "",
            "cpu": (process.cpu_s - before[pid].cpu_s) / elapsed_s,
            "memory_mb": process.memory_bytes / 2**20,
            "disk_mb_per_s": (process.disk_bytes - before[pid].disk_bytes) / 2**20 / elapsed_s,
        }
        for pid, process in after.items()
        if pid in before
    }


def find_unit(text: str) -> str:
    """Return the systemd unit named in the cgroup path that ``text`` contains; "" if there is none."""
    match = re.search(r"/([^/\s]+\.(?:service|scope))", text)
    return match[1] if match else ""


def read_connections(*arguments: str) -> list[Connection]:
    """Return the TCP and UDP sockets that ss lists, given further options and a filter as ``arguments``."""
    connections = []
    for line in read_stdout("ss", "-HOntui", "--cgroup", *arguments).splitlines():
        protocol, state, queued, _, local, peer = line.split()[:6]
        # ss omits a value that is 0.
        values = dict(re.findall(r"\b(lastsnd|lastrcv|bytes_sent|bytes_received|rtt|mss):(\d+)", line))
        since_send_ms, since_receive_ms = int(values.get("lastsnd", 0)), int(values.get("lastrcv", 0))
        is_unanswered = state == "ESTAB" and (since_send_ms < since_receive_ms or "bytes_received" not in values)
        is_unserved = state == "ESTAB" and "bytes_received" in values and "bytes_sent" not in values
        unanswered_s = since_send_ms / 1000 if is_unanswered else 0.0
        unserved_s = since_receive_ms / 1000 if is_unserved else 0.0
        round_trip_ms = int(values["rtt"]) if "rtt" in values and since_send_ms < RECENT_SEND_MS else None
        waits = (unanswered_s, unserved_s, round_trip_ms)
        segment_bytes, silent_s = int(values.get("mss", 0)), since_send_ms / 1000
        connections.append(
            Connection(protocol, state, int(queued), local, peer, find_unit(line), *waits, segment_bytes, silent_s)
        )
    return connections

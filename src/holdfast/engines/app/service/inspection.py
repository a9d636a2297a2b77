"""Measure what an application's processes do and wait for. This needs no help from the application."""

import os
import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from holdfast.host import load
from holdfast.host.collectors import read_stdout

Data = dict[str, Any]
MAX_ENTRIES = 500


def collect(units: Sequence[str], port: int, php_socket: str) -> Data:
    """Return the measurements that `read_application` in `../inspection.py` interprets.

    A container needs no special handling: pasta, podman's network helper, opens its connections from the same unit.
    """
    sockets_before, php_queue_before = load.read_connections("-a"), _read_php_queue(php_socket, units)
    lock_waits_before = _read_lock_waits()
    all_processes = load.sample_processes()
    processes = {pid: process for pid, process in all_processes.items() if process["unit"] in units}
    sockets = load.read_connections("-a")
    # Queues and handshakes come and go all the time, so count only sockets that have the same state in both samples.
    earlier = {(socket.state, socket.local, socket.peer): socket for socket in sockets_before}
    unchanged_sockets = [socket for socket in sockets if (socket.state, socket.local, socket.peer) in earlier]
    listening_ports = {_port_of(socket.local) for socket in sockets if socket.state == "LISTEN"}
    queue_lengths = [
        min(socket.queued, earlier[socket.state, socket.local, socket.peer].queued)
        for socket in unchanged_sockets
        if socket.state == "LISTEN" and _port_of(socket.local) == port
    ]
    outgoing = [
        socket._asdict()
        for socket in unchanged_sockets
        if socket.unit in units and socket.state != "UNCONN" and _port_of(socket.local) not in listening_ports
    ]
    lock_waits = [
        {"path": _find_path(waiter, inode), "holder": all_processes.get(holder, {}) | {"pid": holder}}
        for waiter, inode, holder in _read_lock_waits() & lock_waits_before
        if waiter in processes
    ]
    return {
        "processes": [process | _describe_process(pid) for pid, process in list(processes.items())[:MAX_ENTRIES]],
        # How long each connection has waited for its first response. The load balancer opens a connection for each
        # request, so these are the waiting requests. Long downloads do not count, because they have sent data.
        "unserved_s": [
            socket.unserved_s for socket in sockets if socket.unserved_s and _port_of(socket.local) == port
        ],
        "queued": sum(queue_lengths),
        "php_queued": min(php_queue_before, _read_php_queue(php_socket, units)),
        "outgoing": sorted(outgoing, key=lambda socket: -socket["unanswered_s"])[:MAX_ENTRIES],
        "lock_waits": lock_waits[:MAX_ENTRIES],
    }


def _port_of(address: str) -> int:
    port = address.rpartition(":")[2]
    return int(port) if port.isdigit() else 0


def _read_php_queue(php_socket: str, units: Sequence[str]) -> int:
    """Return how many requests wait for a PHP worker of ``units``.

    Every application has its own socket, but all have the same path. So sockets are told apart by their processes.
    """
    if not php_socket:
        return 0
    queued = 0
    for line in read_stdout("ss", "-Hxlp", "src", php_socket).splitlines():
        with suppress(OSError, IndexError):
            owner = re.findall(r"pid=(\d+)", line)[-1]
            if load.find_unit(Path(f"/proc/{owner}/cgroup").read_text()) in units:
                queued += int(line.split()[2])
    return queued


def _describe_process(pid: int) -> Data:
    """Return the kernel function in which a process sleeps, and whether it is a PHP worker for visitors."""
    with suppress(OSError):
        title = Path(f"/proc/{pid}/cmdline").read_bytes().strip(b"\0 ")
        # The pool NAME-checks serves only health checks.
        is_worker = title.startswith(b"php-fpm: pool") and not title.endswith(b"-checks")
        return {"wchan": Path(f"/proc/{pid}/wchan").read_text(), "is_php_worker": is_worker}
    return {"wchan": "", "is_php_worker": False}


def _read_lock_waits() -> set[tuple[int, int, int]]:
    """Return the waiting process, the inode and the holder for each wait for a file lock; see proc_locks(5)."""
    pattern = r"(?m)^(\d+): +(-> )?\S+ +\S+ +\S+ +(-?\d+) \w+:\w+:(\d+)"
    locks = re.findall(pattern, Path("/proc/locks").read_text())
    holders = {number: int(pid) for number, is_waiting, pid, _ in locks if not is_waiting}
    return {(int(pid), int(inode), holders.get(number, 0)) for number, is_waiting, pid, inode in locks if is_waiting}


def _find_path(pid: int, inode: int) -> str:
    return next(_list_open_paths(pid, inode), "a file")


def _list_open_paths(pid: int, inode: int) -> Iterator[str]:
    # Read the inode from fdinfo, because stat() would block if the file system hangs.
    with suppress(OSError):
        for info in Path(f"/proc/{pid}/fdinfo").iterdir():
            if f"ino:\t{inode}\n" in info.read_text():
                yield os.readlink(f"/proc/{pid}/fd/{info.name}")  # noqa: PTH115

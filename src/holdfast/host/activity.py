"""Measure the activity of processes with the kernel's counters, to distinguish work from waiting."""

import os
import time
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

PROC = Path("/proc")


class Activity(NamedTuple):
    """Cumulative counters of a set of processes. All except ``wakeups`` also count their exited child processes.

    - ``written_bytes``: the bytes written to files, pipes and sockets.
    - ``disk_bytes``: the bytes read from and written to disks.
    - ``processor_s``: the processor time used.
    - ``wakeups``: the voluntary context switches. This is the only counter that rises while a process scans a network
      file system, because such a process mostly waits for replies from the network.
    """

    written_bytes: float = 0
    disk_bytes: float = 0
    processor_s: float = 0
    wakeups: float = 0


# A process counts as working if any counter grows faster than this, per second. A program that merely polls several
# times a second stays below all of these rates.
MIN_RATES = Activity(written_bytes=10_000, disk_bytes=64_000, processor_s=0.1, wakeups=50)


class Stall(NamedTuple):
    """An alternative to a timeout: a command may run until it has done no work for ``seconds``.

    Work is measured in the command's process tree, and in the systemd ``unit`` that the command waits for, if any. Do
    not use this limit for a client that waits for a lock or for a database server: such a client looks idle.
    """

    seconds: float
    unit: str = ""


# The limit for commands that process stored data, such as a backup. It is longer than the retries and lock waits of
# those programs, so that a program can report its own error before it is killed.
DATA_STALL = Stall(3600.0)


class StallWatch:
    """Detects when a process tree has stalled. Call `has_stalled` every ``interval_s`` seconds."""

    def __init__(self, pid: int, stall: Stall) -> None:
        self._pid, self._stall = pid, stall
        self._baseline, self._baseline_s = self._measure(), time.monotonic()
        self.interval_s = min(stall.seconds / 2, 30.0)

    def has_stalled(self) -> bool:
        """Return whether all counters have grown more slowly than `MIN_RATES` for ``Stall.seconds``."""
        activity, now_s = self._measure(), time.monotonic()
        idle_s = now_s - self._baseline_s
        counters = zip(activity, self._baseline, MIN_RATES, strict=True)
        if any(current - baseline > min_rate * idle_s for current, baseline, min_rate in counters):
            self._baseline, self._baseline_s = activity, now_s
            return False
        # The totals can drop when a process exits. The baseline must drop too, or later work would go unnoticed.
        self._baseline = Activity(*map(min, self._baseline, activity))
        return idle_s >= self._stall.seconds

    def _measure(self) -> Activity:
        unit_pids = unit_processes([self._stall.unit]) if self._stall.unit else []
        return measure_activity({*process_tree(self._pid), *unit_pids})


def process_tree(pid: int) -> list[int]:
    """Return a process and its descendants, parents first."""
    children: dict[int, list[int]] = {}
    for folder in PROC.glob("[0-9]*"):
        with suppress(OSError, IndexError):
            parent_pid = int(_read_stat_fields(folder)[1])
            children.setdefault(parent_pid, []).append(int(folder.name))
    tree = [pid]
    # The loop also visits the children that it appends.
    for parent in tree:
        tree += children.pop(parent, [])
    return tree


def unit_processes(units: Iterable[str]) -> list[int]:
    """Return the process IDs in the given systemd units. The ``.service`` suffix is optional."""
    names = {name for unit in units for name in (unit, f"{unit}.service")}
    pids = []
    for folder in PROC.glob("[0-9]*"):
        with suppress(OSError):
            cgroup_path_parts = (folder / "cgroup").read_text().strip().split("/")
            if names.intersection(cgroup_path_parts):
                pids.append(int(folder.name))
    return pids


def measure_disk_bytes(units: Iterable[str]) -> int:
    """Return the bytes that the units' running processes have read from and written to disks."""
    return int(measure_activity(unit_processes(units)).disk_bytes)


def measure_activity(pids: Iterable[int]) -> Activity:
    """Return the summed counters of the processes. Missing or unreadable counters count as 0."""
    written_bytes = disk_bytes = ticks = wakeups = 0
    for folder in (PROC / str(pid) for pid in pids):
        with suppress(OSError):
            # These fields are utime, stime, cutime and cstime: the processor time in clock ticks.
            ticks += sum(map(int, _read_stat_fields(folder)[11:15]))
            for thread in (folder / "task").iterdir():
                wakeups += _read_counters(thread / "status").get(b"voluntary_ctxt_switches", 0)
        io_counters = _read_counters(folder / "io")
        written_bytes += io_counters.get(b"wchar", 0)
        disk_bytes += io_counters.get(b"read_bytes", 0) + io_counters.get(b"write_bytes", 0)
    return Activity(written_bytes, disk_bytes, ticks / os.sysconf("SC_CLK_TCK"), wakeups)


def _read_stat_fields(folder: Path) -> list[bytes]:
    """Return the fields of proc_pid_stat(5) after the process name, which may contain any character."""
    return (folder / "stat").read_bytes().rpartition(b")")[2].split()


def _read_counters(path: Path) -> dict[bytes, int]:
    try:
        pairs = [line.partition(b":") for line in path.read_bytes().splitlines()]
    except OSError:
        return {}
    return {name: int(value) for name, _, value in pairs if value.strip().isdigit()}

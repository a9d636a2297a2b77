"""Read a server's cumulative load counters. The difference between two readings gives the load in between."""

import os
import time
from contextlib import suppress
from pathlib import Path
from typing import TypedDict

from holdfast.core.service.protocol import Data, Helper
from holdfast.core.service.units import PROC, list_pids, unit_of

STAT = PROC / "stat"
# The counters of pressure stall information (PSI). In a container they are read from the root control group, and
# otherwise from /proc/pressure.
CGROUP_ROOT, KERNEL_PRESSURE = Path("/sys/fs/cgroup"), PROC / "pressure"
TICKS_PER_S = os.sysconf("SC_CLK_TCK")


class UsageRequest(TypedDict):
    """The request has no fields."""


USAGE = Helper[UsageRequest](__name__)


def answer(_request: UsageRequest) -> Data:
    """Return cumulative seconds: CPU time in total and by process, and time spent waiting for CPU and disk."""
    usable_cpus = {f"cpu{number}" for number in os.sched_getaffinity(0)}
    processes = {}
    for pid in list_pids():
        # The process may have just exited.
        with suppress(OSError):
            name, spent_s = read_process_usage(pid)
            processes[pid] = {"unit": unit_of(pid), "name": name, "spent_s": spent_s}
    busy_s, steal_s = parse_cpu_times(STAT.read_text(), usable_cpus)
    return {
        "at_s": time.monotonic(),
        "processors": len(usable_cpus),
        "busy_s": busy_s,
        "steal_s": steal_s,
        "waited_s": read_pressure_s(CGROUP_ROOT / "cpu.pressure", KERNEL_PRESSURE / "cpu"),
        "disk_waited_s": read_pressure_s(CGROUP_ROOT / "io.pressure", KERNEL_PRESSURE / "io"),
        "processes": processes,
    }


def parse_cpu_times(stat: str, usable_cpus: set[str]) -> tuple[float, float]:
    """Return the busy time and steal time of the given processors, in seconds (see proc(5))."""
    busy_ticks = steal_ticks = 0
    for line in stat.splitlines():
        name, *fields = line.split()
        if name in usable_cpus:
            user, nice, system, _idle, _iowait, interrupts, soft_interrupts, steal = map(int, fields[:8])
            busy_ticks += user + nice + system + interrupts + soft_interrupts
            steal_ticks += steal
    return busy_ticks / TICKS_PER_S, steal_ticks / TICKS_PER_S


def read_process_usage(pid: str) -> tuple[str, float]:
    """Return a process's name and the CPU seconds it has used. Raises OSError if it has exited."""
    pid_and_name, _, counters = (PROC / pid / "stat").read_text().rpartition(")")
    # These are the fields utime and stime of proc_pid_stat(5).
    user_ticks, system_ticks = map(int, counters.split()[11:13])
    return pid_and_name.partition("(")[2], (user_ticks + system_ticks) / TICKS_PER_S


def read_pressure_s(*pressure_files: Path) -> float:
    """Return the total stall time in seconds from the first readable pressure file, or 0 if there is none."""
    for path in pressure_files:
        with suppress(OSError, ValueError):
            first_line = path.read_text().splitlines()[0]
            return int(first_line.rpartition("total=")[2]) / 1e6
    return 0.0

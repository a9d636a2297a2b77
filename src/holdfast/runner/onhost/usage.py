"""How busy a server is: counters. Whoever asks twice knows what happened in between."""

import os
import time
from contextlib import suppress
from pathlib import Path

from holdfast.runner.onhost.protocol import Data
from holdfast.runner.onhost.units import PROC, pids, unit_of

STAT = PROC / "stat"
# A machine that is a control group has its own counters; elsewhere those of the kernel are the machine's.
GROUP, KERNEL = Path("/sys/fs/cgroup"), PROC / "pressure"
TICKS_PER_S = os.sysconf("SC_CLK_TCK")


def answer(_request: Data) -> Data:
    """Return seconds since the start: those that processors worked, in all and by process, and those waited for."""
    own = {f"cpu{number}" for number in os.sched_getaffinity(0)}
    found = {}
    for pid in pids():
        # It may have ended just now.
        with suppress(OSError):
            name, spent_s = process(pid)
            found[pid] = {"unit": unit_of(pid), "name": name, "spent_s": spent_s}
    busy_s, taken_s = processors(STAT.read_text(), own)
    return {
        "at_s": time.monotonic(),
        "processors": len(own),
        "busy_s": busy_s,
        "taken_s": taken_s,
        "waited_s": waited_s(GROUP / "cpu.pressure", KERNEL / "cpu"),
        "disk_waited_s": waited_s(GROUP / "io.pressure", KERNEL / "io"),
        "processes": found,
    }


def processors(stat: str, own: set[str]) -> tuple[float, float]:
    """Return for how long processors were busy, and how long the host below gave them to others (see proc(5))."""
    busy = taken = 0
    for line in stat.splitlines():
        name, *fields = line.split()
        if name in own:
            user, nice, system, _idle, _disk, interrupts, soft_interrupts, steal = map(int, fields[:8])
            busy += user + nice + system + interrupts + soft_interrupts
            taken += steal
    return busy / TICKS_PER_S, taken / TICKS_PER_S


def process(pid: str) -> tuple[str, float]:
    """Return the name of a process and the processor time that it has used. Raises OSError when it has ended."""
    before, _, after = (PROC / pid / "stat").read_text().rpartition(")")
    fields = after.split()
    return before.partition("(")[2], (int(fields[11]) + int(fields[12])) / TICKS_PER_S


def waited_s(*pressures: Path) -> float:
    """Return for how long anything has waited, by the first file that is there; 0 where the kernel does not count."""
    for path in pressures:
        with suppress(OSError, ValueError):
            some = path.read_text().splitlines()[0]
            return int(some.rpartition("total=")[2]) / 1e6
    return 0.0

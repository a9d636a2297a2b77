"""Processor time of lab machines, by systemd unit, as their control groups count it."""

import re
import time
from collections import Counter
from collections.abc import Iterable
from pathlib import Path

from benchmarks.plan import run
from holdfast.core.opening import open_design
from holdfast.testing.lab.steps import lab_of

# systemd itself, and programs that timers start: their groups are gone when they end.
OTHER = "timers and systemd"
_READ = "cd /sys/fs/cgroup && grep -rs --include=cpu.stat usage_usec . || true"
_UNIT = re.compile(r"^\./system\.slice/(?:[^/]+\.slice/)?([^/]+)\.service/cpu\.stat:usage_usec (\d+)$", re.MULTILINE)
_MACHINE = re.compile(r"^\./cpu\.stat:usage_usec (\d+)$", re.MULTILINE)


def by_unit(text: str) -> Counter[str]:
    """Return the processor time (µs) of each service in a machine's ``cpu.stat`` files; the rest is `OTHER`."""
    found = Counter({unit: int(used_us) for unit, used_us in _UNIT.findall(text)})
    found[OTHER] = int(_MACHINE.findall(text)[0]) - found.total()
    return found


class Meter:
    """Counts the processor time of some machines of the lab in a folder, or of all, from its creation on.

    ``elapsed_s``: the time that the last reading covered.
    """

    def __init__(self, folder: Path, hosts: Iterable[str] = ()) -> None:
        design = open_design(folder / "cluster.yaml")
        lab = lab_of(folder / "cluster.yaml", design)
        names = tuple(hosts) or tuple(host.name for host in design.spec.hosts)
        self._folder, self._commands = folder, [lab.shell_argv(name, ("sh", "-c", _READ)) for name in names]
        self._before, self._begun_s = self._read(), time.monotonic()
        self.elapsed_s = 0.0

    def _read(self) -> Counter[str]:
        return sum((by_unit(run(argv, self._folder).stdout) for argv in self._commands), Counter())

    def cores(self) -> dict[str, float]:
        """Return the processors that each unit has kept busy on average, the busiest first."""
        used_us = self._read()
        self.elapsed_s = time.monotonic() - self._begun_s
        # A timer's program that ran at the first reading counts as `OTHER` at the second: the sum stays right.
        used_us.subtract(self._before)
        return {unit: each / 1e6 / self.elapsed_s for unit, each in used_us.most_common()}

"""Leaks: what a cluster uses more of after many steps, although it does the same work."""

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import PurePosixPath

from holdfast.design.design import make_design
from holdfast.model.parts import File, Unit
from holdfast.soak.cluster_file import PREFIX
from holdfast.soak.ledger import Ledger
from holdfast.soak.operator import Operator

# Within their retention, a step leaves WAL or binlog, journal, releases and backups behind.
DISK_PER_STEP_MIB = 100
# Caches fill.
MEMORY_FACTOR = 1.5
# The slot of a host that has left stays for half an hour (member_slots_ttl), counted from the last failover.
_RETAINED_SLOT = PREFIX.replace("-", "_")
_MEASURE = r"""
df -BM --output=used /var/lib | tail -1 | tr -d M
cat /proc/[0-9]*/status 2>/dev/null | awk '$1 == "RssAnon:" {kib += $2} END {print int(kib / 1024)}'
find /etc/systemd/system -maxdepth 1 -type f -printf '%f\n'
"""


@dataclass(frozen=True, slots=True)
class Usage:
    """What the fullest host uses, since roles move between hosts.

    ``units``: unit files that the design lacks. ``slots``: replication slots that nobody reads.
    """

    disk_mib: int
    memory_mib: int
    units: frozenset[str]
    slots: frozenset[str]

    def __str__(self) -> str:
        return f"hosts use up to {self.disk_mib} MiB of disk and {self.memory_mib} MiB of memory"


def measure(operator: Operator, ledger: Ledger) -> Usage:
    """Return what a healthy cluster uses. Raises SoakError."""
    answers = [operator.shell(host, _MEASURE).split() for host in operator.hosts]
    parts = [part for each in make_design(operator.spec).parts.values() for part in each]
    designed = {part.name for part in parts if isinstance(part, Unit)}
    designed |= {PurePosixPath(part.path).name for part in parts if isinstance(part, File)}
    return Usage(
        disk_mib=max(int(each[0]) for each in answers),
        memory_mib=max(int(each[1]) for each in answers),
        units=frozenset(unit for each in answers for unit in each[2:]) - designed,
        slots=frozenset(slot for till in ledger.orders for slot in ledger.ask(till, "/slots")),
    )


def leaks(before: Usage, now: Usage, steps: int) -> Iterator[str]:
    """Say what has grown by more than so many steps explain."""
    if now.disk_mib > before.disk_mib + steps * DISK_PER_STEP_MIB:
        yield f"disk usage has grown from {before.disk_mib} to {now.disk_mib} MiB"
    if now.memory_mib > before.memory_mib * MEMORY_FACTOR:
        yield f"memory usage has grown from {before.memory_mib} to {now.memory_mib} MiB"
    yield from (f"the unit {name} is left over" for name in sorted(now.units - before.units))
    slots = (name for name in sorted(now.slots - before.slots) if not name.startswith(_RETAINED_SLOT))
    yield from (f"the replication slot {name} is left over" for name in slots)

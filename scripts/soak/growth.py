"""Detect leaks: resource usage that grows over many steps although the workload stays the same."""

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import PurePosixPath

from holdfast.core.contract.parts import File, Unit
from holdfast.core.design.design import make_design
from scripts.soak.cluster_file import PREFIX
from scripts.soak.ledger import Ledger
from scripts.soak.operator import Operator

# Each step adds WAL or binlog, journal entries, releases and backups, which stay until their retention ends.
DISK_PER_STEP_MIB = 100
# Allows for caches filling up.
MEMORY_FACTOR = 1.5
# The slot of a host that has left stays for half an hour (member_slots_ttl), counted from the last failover.
_RETAINED_SLOT_PREFIX = PREFIX.replace("-", "_")
_MEASURE_SCRIPT = r"""
df -BM --output=used /var/lib | tail -1 | tr -d M
cat /proc/[0-9]*/status 2>/dev/null | awk '$1 == "RssAnon:" {kib += $2} END {print int(kib / 1024)}'
find /etc/systemd/system -maxdepth 1 -type f -printf '%f\n'
"""


@dataclass(frozen=True, slots=True)
class Usage:
    """The highest resource usage of any host. The maximum is used because roles move between hosts.

    ``units``: unit files that are not in the design. ``slots``: inactive replication slots.
    """

    disk_mib: int
    memory_mib: int
    units: frozenset[str]
    slots: frozenset[str]

    def __str__(self) -> str:
        return f"hosts use up to {self.disk_mib} MiB of disk and {self.memory_mib} MiB of memory"


def measure_usage(operator: Operator, ledger: Ledger) -> Usage:
    """Measure the resource usage of a healthy cluster. Raises SoakError."""
    outputs = [operator.shell(host, _MEASURE_SCRIPT).split() for host in operator.hosts]
    parts = [part for member_parts in make_design(operator.spec).parts.values() for part in member_parts]
    designed = {part.name for part in parts if isinstance(part, Unit)}
    designed |= {PurePosixPath(part.path).name for part in parts if isinstance(part, File)}
    return Usage(
        disk_mib=max(int(fields[0]) for fields in outputs),
        memory_mib=max(int(fields[1]) for fields in outputs),
        units=frozenset(unit for fields in outputs for unit in fields[2:]) - designed,
        slots=frozenset(slot for till in ledger.orders for slot in ledger.ask(till, "/slots")),
    )


def find_leaks(baseline: Usage, current: Usage, steps: int) -> Iterator[str]:
    """Yield a message for each resource that has grown by more than this number of ``steps`` explains."""
    if current.disk_mib > baseline.disk_mib + steps * DISK_PER_STEP_MIB:
        yield f"disk usage has grown from {baseline.disk_mib} to {current.disk_mib} MiB"
    if current.memory_mib > baseline.memory_mib * MEMORY_FACTOR:
        yield f"memory usage has grown from {baseline.memory_mib} to {current.memory_mib} MiB"
    yield from (f"the unit {name} is left over" for name in sorted(current.units - baseline.units))
    slots = (name for name in sorted(current.slots - baseline.slots) if not name.startswith(_RETAINED_SLOT_PREFIX))
    yield from (f"the replication slot {name} is left over" for name in slots)

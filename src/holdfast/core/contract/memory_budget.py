"""How the memory of one host is divided among its databases, caches and applications.

The Design lists each layer's claim. Each host then divides its own memory by those claims (`host/memory.py`).
"""

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass

CLAIMS_FILE = "/usr/local/lib/holdfast/memory.json"
# This program prints the share of the given layer, in MiB. Without an argument it prints all shares.
PROGRAM = "/usr/local/lib/holdfast/memory"
# If this file exists, it holds an upper limit for the host's memory, in MiB. Lab machines need it, because they see
# the memory of the whole computer.
LIMIT_FILE = "/etc/holdfast-memory-mb"
# SYSTEM_MB is reserved for the system and the small services. BUDGET_PERCENT of the remaining memory is the
# budget for the layers. Whatever is not in the budget is left for sessions and the page cache.
SYSTEM_MB, BUDGET_PERCENT = 1024, 70
# Shares are rounded down to a multiple of this size.
STEP_MB = 64


class MemoryOptions:
    """Base class for layer options that can claim memory. By default they claim none."""

    def memory_bytes(self, _host: str) -> int:
        """Return the minimum memory that these options reserve for data on one of the layer's hosts."""
        return 0

    def memory_percent(self, _host: str) -> int:
        """Return the percentage of a host's memory that the layer claims; 0 if it gets exactly `memory_bytes`."""
        return 0


@dataclass(frozen=True, slots=True)
class Claim:
    """One layer's claim on a host's memory.

    - ``percent``: the claimed share of the total memory. The layers of one ``kind`` split it among themselves.
    - ``least_mb``: the minimum that the layer gets. If ``percent`` is 0, the cluster file has set this size, and the
      layer gets exactly that much.
    """

    kind: str
    percent: int
    least_mb: int


def divide_memory(total_mb: int, claims: Mapping[str, Claim]) -> dict[str, int]:
    """Return each layer's share in MiB, for a host with ``total_mb``.

    Explicit sizes are subtracted from the budget first. If the other claims exceed what is left, they all shrink by
    the same factor, but none falls below its minimum.
    """
    explicit_mb = sum(claim.least_mb for claim in claims.values() if not claim.percent)
    budget_mb = max(0, (total_mb - SYSTEM_MB) * BUDGET_PERCENT // 100 - explicit_mb)
    claims_per_kind = Counter(claim.kind for claim in claims.values() if claim.percent)
    wanted_mb = {
        name: total_mb * claim.percent // 100 // max(1, claims_per_kind[claim.kind]) for name, claim in claims.items()
    }
    factor = min(1.0, budget_mb / max(1, sum(wanted_mb.values())))
    return {
        name: max(claim.least_mb, int(wanted_mb[name] * factor) // STEP_MB * STEP_MB)
        for name, claim in claims.items()
    }

"""How the memory of one host is divided among its databases, caches and applications.

The Design lists the claims; each server divides its own memory (`host/memory.py`).
"""

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass

CLAIMS_FILE = "/usr/local/lib/holdfast/memory.json"
# Prints the share of a layer in MiB; without an argument, all shares.
PROGRAM = "/usr/local/lib/holdfast/memory"
# If this file exists, the host has at most so many MiB. Lab machines see the memory of the whole computer.
LIMIT_FILE = "/etc/holdfast-memory-mb"
# For the system and the small services. What the budget leaves beyond that is for sessions and the page cache.
SYSTEM_MB, BUDGET_PERCENT = 1024, 70
STEP_MB = 64


class MemoryOptions:
    """What the options of a layer say about memory; by default that it claims none."""

    def memory_bytes(self, _host: str) -> int:
        """Return the memory that these options set aside for data on one of the layer's hosts, at least."""
        return 0

    def memory_percent(self, _host: str) -> int:
        """Return how much of a host's memory the layer wants; 0 if `memory_bytes` is all that it gets."""
        return 0


@dataclass(frozen=True, slots=True)
class Claim:
    """What one layer wants of a host's memory.

    ``percent``: of all memory; layers of one ``kind`` split it. With 0 the layer gets exactly ``least_mb``, which the
    cluster file has set.
    """

    kind: str
    percent: int
    least_mb: int


def divide(total_mb: int, claims: Mapping[str, Claim]) -> dict[str, int]:
    """Return each layer's share in MiB, for a host with ``total_mb``.

    Explicit sizes come off the budget first. If the other claims exceed the rest, all shrink by the same factor, but
    none below its minimum.
    """
    explicit_mb = sum(claim.least_mb for claim in claims.values() if not claim.percent)
    budget_mb = max(0, (total_mb - SYSTEM_MB) * BUDGET_PERCENT // 100 - explicit_mb)
    rivals = Counter(claim.kind for claim in claims.values() if claim.percent)
    wanted_mb = {
        name: total_mb * claim.percent // 100 // max(1, rivals[claim.kind]) for name, claim in claims.items()
    }
    factor = min(1.0, budget_mb / max(1, sum(wanted_mb.values())))
    return {
        name: max(claim.least_mb, int(wanted_mb[name] * factor) // STEP_MB * STEP_MB)
        for name, claim in claims.items()
    }

"""Estimate how long it takes to move an existing site into the cluster.

If an import has been rehearsed, the estimate is based on its duration. Otherwise it is based on assumed rates.
"""

from dataclasses import dataclass

# The assumed upload rate, for an operator whose internet connection has 50 Mbit/s.
LINK_BYTES_PER_S = 5e6
# This rate was measured; see "Real data sizes" in docs/measured.md. The rate for dumps is defined by each engine.
FILES_PER_S = 300.0
# The assumed time to export the data on the old server and download them, as a fraction of the time to import them.
# An export is faster, because it builds no indexes and waits for no replica.
FETCH_TIME_FRACTION = 0.5
# Time to check the new site, and to wait for DNS records with a TTL of five minutes.
SWITCH_S = 900.0


@dataclass(frozen=True, slots=True)
class Rehearsal:
    """A completed import of a dump or of uploads on real servers."""

    day: str
    size_bytes: int
    took_s: float


@dataclass(frozen=True, slots=True)
class Transfer:
    """The transfer of the database or of the uploads. ``size_bytes`` and ``file_count`` are 0 if unknown."""

    size_bytes: float = 0
    rehearsal: Rehearsal | None = None
    file_count: int = 0
    bytes_per_s: float = LINK_BYTES_PER_S

    @property
    def import_s(self) -> float:
        """The estimated duration of the import; 0 without a size or a rehearsal."""
        if self.rehearsal:
            size_ratio = self.size_bytes / max(self.rehearsal.size_bytes, 1)
            return self.rehearsal.took_s * max(1.0, size_ratio)
        return self.size_bytes / self.bytes_per_s + self.file_count / FILES_PER_S


@dataclass(frozen=True, slots=True)
class Move:
    """The data that moves with one application."""

    dump: Transfer = Transfer()
    files: Transfer = Transfer()


def estimate_outage_s(*transfers: Transfer) -> float:
    """Return how long the site is closed if these transfers run during the outage."""
    return SWITCH_S + (1 + FETCH_TIME_FRACTION) * sum(transfer.import_s for transfer in transfers)

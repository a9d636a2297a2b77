"""How long a move takes: by a rule of thumb at first, by the clock once it has been rehearsed."""

from dataclasses import dataclass

# Rules of thumb. An import is bounded by a line of 50 Mbit/s or by one database session, which are about as fast.
IMPORT_BYTES_PER_S = 5e6
# Exporting and downloading, as a share of the import's time: they build no indexes and wait for no replica.
FETCH_SHARE = 0.5
# Checking the new site, and waiting for DNS records that live for five minutes.
SWITCH_S = 900.0


@dataclass(frozen=True, slots=True)
class Rehearsal:
    """An import of a dump, or of uploads, that ran to its end on real servers."""

    day: str
    size_bytes: int
    took_s: float


@dataclass(frozen=True, slots=True)
class Transfer:
    """The database or the uploads. ``size_bytes``: 0 if nobody has said."""

    size_bytes: float = 0
    rehearsal: Rehearsal | None = None

    @property
    def import_s(self) -> float:
        """How long its import takes; 0 if nothing is known."""
        if self.rehearsal:
            return self.rehearsal.took_s * max(1.0, self.size_bytes / max(self.rehearsal.size_bytes, 1))
        return self.size_bytes / IMPORT_BYTES_PER_S


@dataclass(frozen=True, slots=True)
class Move:
    """What one application brings along."""

    dump: Transfer = Transfer()
    files: Transfer = Transfer()


def outage_s(*transfers: Transfer) -> float:
    """Return how long the site is closed if these are copied meanwhile."""
    return SWITCH_S + (1 + FETCH_SHARE) * sum(each.import_s for each in transfers)

"""What a host remembers of restores. Root writes these files, and everybody may read them."""

from pathlib import Path

from holdfast.host import records

from .facts import Facts
from .state import Restore

RESTORE = Path("/var/lib/galera-archive/restore.json")
# The `Restore` for which this member, as the last writer, has archived all its binlog.
ARCHIVED = Path("/var/lib/galera-archive/handed-over.json")
# The histories that restores on this host have ended.
ENDED = Path("/var/lib/galera-archive/ended.json")


def last_restore() -> Restore:
    """Return the last restore that began on this host."""
    return records.read_or(Restore, RESTORE, Restore())


def ended_here(facts: Facts) -> frozenset[str]:
    """Return the histories that a restore has ended, as far as this host knows."""
    own, heard = (records.read_or(dict[str, frozenset[str]], path, {}) for path in (ENDED, facts.ended))
    return frozenset().union(*own.values(), *heard.values())


def write_ended(path: Path, histories: frozenset[str]) -> None:
    """Write one of the two files of `ended_here`."""
    records.write(path, {"ended": histories})

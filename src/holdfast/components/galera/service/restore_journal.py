"""What a host remembers of restores. Root writes these files, and everybody may read them."""

from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

from holdfast.host import records
from holdfast.host.errors import Failed

from .decision import RESTORES
from .facts import Facts
from .state import DONE, PREPARED, RESTORED, Restore

T = TypeVar("T")
RESTORE = Path("/var/lib/galera-archive/restore.json")
# The `Restore` for which this member, as the last writer, has archived all its binlog.
ARCHIVED = Path("/var/lib/galera-archive/handed-over.json")
# The `Restore.since` of a restore that could make no full backup of the data that it replaces.
UNSAVED = Path("/var/lib/galera-archive/unsaved.json")
# The histories that restores on this host have ended.
ENDED = Path("/var/lib/galera-archive/ended.json")


def last_restore() -> Restore:
    """Return the last restore that began on this host. Raises Failed."""
    phases = (PREPARED, RESTORES, RESTORED, DONE)
    return _read(Restore, RESTORE, lambda found: found.since and found.phase in phases) or Restore()


def ended_here(facts: Facts) -> frozenset[str]:
    """Return the histories that a restore has ended, as far as this host knows. Raises Failed."""
    own = _read(dict[str, frozenset[str]], ENDED, lambda found: "ended" in found) or {}
    # What it has only heard, the others tell it again.
    heard = records.read_or(dict[str, frozenset[str]], facts.ended, {})
    return frozenset().union(*own.values(), *heard.values())


def write_ended(path: Path, histories: frozenset[str]) -> None:
    """Write one of the two files of `ended_here`."""
    records.write(path, {"ended": histories})


def _read(kind: type[T], path: Path, is_complete: Callable[[T], object]) -> T | None:
    """Only a missing file means "none": on that word the server starts, and the former data are removed."""
    try:
        if is_complete(found := records.read(kind, path)):
            return found
        why = "it is incomplete"
    except FileNotFoundError:
        return None
    except (OSError, records.Malformed) as error:
        why = str(error)
    raise Failed(f"{path} is damaged ({why}), so a restore may be unfinished: repair it, or remove it if none is")

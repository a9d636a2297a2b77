"""The files in which a host keeps track of its restores. Root writes them, and all users may read them."""

from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

from holdfast.host import records
from holdfast.host.errors import HostError

from .decision import RESTORING
from .facts import NAMES, GaleraFacts
from .state import DONE, PREPARED, RESTORED, Restore

T = TypeVar("T")
JOURNAL_FILE = Path(NAMES.archive_state, "restore.json")
# In a restore, the member that stops last archives its binlog. That member then records the `Restore` in this file.
ARCHIVED_BINLOG_FILE = Path(NAMES.archive_state, "handed-over.json")
# If a restore could not back up the old data first, this file holds its `Restore.planned_at`.
NO_UNDO_BACKUP_FILE = Path(NAMES.archive_state, "unsaved.json")
# The histories that were ended by a restore on this host. A history is a cluster's life from one restore to the next,
# and is identified by the cluster's UUID.
ENDED_HISTORIES_FILE = Path(NAMES.archive_state, "ended.json")
# How far each id counter is known to have come (`host/counters.py`), according to the restores on this host.
MARKS_FILE = Path(NAMES.archive_state, "marks.json")


def read_last_restore() -> Restore:
    """Return the last restore that began on this host. Raises HostError."""
    phases = (PREPARED, RESTORING, RESTORED, DONE)
    return _read(Restore, JOURNAL_FILE, lambda restore: restore.planned_at and restore.phase in phases) or Restore()


def read_ended_histories(facts: GaleraFacts) -> frozenset[str]:
    """Return the histories that this host has recorded as ended by a restore. Raises HostError."""
    by_local_restores = _read(dict[str, frozenset[str]], ENDED_HISTORIES_FILE, lambda record: "ended" in record) or {}
    # It does no harm if this second file is lost or damaged, because the other members report its contents again.
    by_other_hosts = records.read_or(dict[str, frozenset[str]], facts.ended_histories_file, {})
    return frozenset().union(*by_local_restores.values(), *by_other_hosts.values())


def write_ended_histories(path: Path, histories: frozenset[str]) -> None:
    """Write ``histories`` to ``path``, which is one of the two files that `read_ended_histories` reads."""
    records.write(path, {"ended": histories})


def _read(record_type: type[T], path: Path, is_complete: Callable[[T], object]) -> T | None:
    """Read a record, or return None if its file is missing. Raises HostError if the file is damaged.

    A damaged file must not be treated as a missing one. The server would then start in the middle of a restore, and
    the former data would be removed.
    """
    try:
        if is_complete(record := records.read(record_type, path)):
            return record
        reason = "it is incomplete"
    except FileNotFoundError:
        return None
    except (OSError, records.MalformedError) as error:
        reason = str(error)
    raise HostError(
        f"{path} is damaged ({reason}), so a restore may be unfinished: "
        "repair the file, or remove it if you are sure that every restore has finished"
    )

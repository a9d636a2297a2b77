"""What this host records of archiving, backups and restore tests, for its next run and for the probe."""

from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from holdfast.host import locks, records
from holdfast.host.restore_tests import RestoreTest

# Only root writes here.
FOLDER = Path("/var/lib/galera-archive")
LOCK_TIMEOUT_S = 600.0


@dataclass(frozen=True, slots=True)
class Archived:
    """What one repository had of a ``history`` ``at`` some time.

    ``reach``: the last transaction of its binlog, None without a backup. ``backup``: when its newest one began.
    ``gap``: binlog is missing that the server no longer has. ``why`` it accepts no binlog, and ``since`` when.
    ``listed``: when the repository itself was last asked.
    """

    history: str = ""
    at: float = 0
    reach: int | None = None
    backup: float = 0
    gap: bool = False
    why: str = ""
    since: float = 0
    listed: float = 0

    @property
    def lack(self) -> str:
        """Why the repository cannot bring back the last transaction; "" if it can."""
        return self.why or ("it has no backup" if self.reach is None else "binlog is missing" if self.gap else "")


@dataclass(frozen=True, slots=True)
class BackupRun:
    """When a run of backups began, how many seconds it took, and what went wrong, by repository."""

    at: float = 0
    took: float = 0
    wrong: dict[str, str] = field(default_factory=dict)
    was_retry: bool = False


@dataclass(frozen=True, slots=True)
class Progress:
    """``at``: when the timer last ran.

    ``places``: by repository; empty on a member that does not archive, and after a backup until the next run.
    ``replay_next``: the repositories whose next restore test begins with the backup before the newest.
    ``given``, ``opened``: when the last partial restore ended, and when the last copy was opened.
    """

    at: float = 0
    places: dict[str, Archived] = field(default_factory=dict)
    backup: BackupRun = field(default_factory=BackupRun)
    newest_backup: float = 0
    proofs: dict[str, RestoreTest] = field(default_factory=dict)
    replay_next: frozenset[str] = frozenset()
    given: float = 0
    opened: float = 0


def progress() -> Progress:
    """Return what is recorded; nothing if the file is damaged."""
    return records.read_or(Progress, FOLDER / "archive.json", Progress())


def record(**changes: Any) -> None:
    """Change fields of the record. Raises Busy."""
    with locks.locked(FOLDER / "note.lock", LOCK_TIMEOUT_S):
        records.write(FOLDER / "archive.json", replace(progress(), **changes))

"""This host's state file of archiving, backups and restore tests, which the next run and the probe read."""

from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from holdfast.host import locks, records
from holdfast.host.restore_tests import RestoreTest

# Only root writes here.
FOLDER = Path("/var/lib/galera-archive")
LOCK_TIMEOUT_S = 600.0


@dataclass(frozen=True, slots=True)
class RepositoryState:
    """What one repository contains of one ``history`` (see `catalog.py`). Times are Unix times.

    - ``updated_at``: when this state was last known to be correct.
    - ``last_archived``: the last transaction that the repository can restore; None if it has no backup.
    - ``last_backup_at``: when its newest backup began.
    - ``has_gap``: it lacks some binlog that the server no longer has.
    - ``error``: why it refuses binlog, or "".
    - ``failing_since``: when it began to refuse binlog.
    - ``listed_at``: when its contents were last listed.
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
    def incomplete_reason(self) -> str:
        """Why the repository cannot restore the last transaction, or "" if it can."""
        if self.why:
            return self.why
        if self.reach is None:
            return "it has no backup"
        return "binlog is missing" if self.gap else ""


@dataclass(frozen=True, slots=True)
class BackupRun:
    """One run of full backups. ``started_at`` is a Unix time, and ``errors`` is keyed by repository."""

    at: float = 0
    took: float = 0
    wrong: dict[str, str] = field(default_factory=dict)
    was_retry: bool = False


@dataclass(frozen=True, slots=True)
class ArchiveProgress:
    """The contents of the state file. Times are Unix times.

    - ``timer_ran_at``: when the archive timer last ran.
    - ``repositories``: the state of each repository. It is empty on a member that does not archive. A backup empties
      it too, so that the timer's next run lists the repositories again.
    - ``last_run``: the last run of full backups.
    - ``newest_backup_at``: the start of the last run that succeeded in at least one repository.
    - ``test_results``: the last restore test of each repository.
    - ``replay_next``: the repositories whose next restore test begins with the backup before the newest.
    - ``partial_restore_at``: when the last partial restore ended.
    - ``copy_opened_at``: when the last restored copy was opened for inspection.
    """

    at: float = 0
    places: dict[str, RepositoryState] = field(default_factory=dict)
    backup: BackupRun = field(default_factory=BackupRun)
    newest_backup: float = 0
    proofs: dict[str, RestoreTest] = field(default_factory=dict)
    replay_next: frozenset[str] = frozenset()
    given: float = 0
    opened: float = 0


def read_progress() -> ArchiveProgress:
    """Read the state file. A missing or damaged file counts as empty."""
    return records.read_or(ArchiveProgress, FOLDER / "archive.json", ArchiveProgress())


def update_progress(**changes: Any) -> None:
    """Change fields of the state file. Raises LockBusyError."""
    with locks.hold_lock(FOLDER / "note.lock", LOCK_TIMEOUT_S):
        records.write(FOLDER / "archive.json", replace(read_progress(), **changes))

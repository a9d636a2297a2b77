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
    """The contents of one repository for a ``history``, as of the time ``at``. Times are Unix times.

    ``reach``: the last transaction of its binlog, None without a backup. ``backup``: when its newest backup began.
    ``gap``: binlog is missing that the server no longer has. ``why``: the error with which it refuses binlog, and
    ``since``: when that began. ``listed``: when the repository itself was last listed.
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
    """A backup run: it began ``at`` a Unix time and ``took`` seconds. ``wrong`` has its errors, by repository."""

    at: float = 0
    took: float = 0
    wrong: dict[str, str] = field(default_factory=dict)
    was_retry: bool = False


@dataclass(frozen=True, slots=True)
class ArchiveProgress:
    """The contents of the state file.

    ``at``: when the timer last ran. ``proofs``: the last restore test of each repository.
    ``places``: each repository's state; empty on a member that does not archive, and from a backup to the next run.
    ``replay_next``: the repositories whose next restore test begins with the backup before the newest.
    ``given``: when the last partial restore ended. ``opened``: when the last copy was opened.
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

"""The file in which this host records the state of its binlog archiving, backups and restore tests.

Later runs of those jobs read it, and so does the health probe.
"""

from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from holdfast.common.stored_keys import stored_keys
from holdfast.host import locks, records
from holdfast.host.restore_tests import RestoreTest

from .facts import NAMES

# Only root writes here.
FOLDER = Path(NAMES.archive_state)
LOCK_TIMEOUT_S = 600.0


@stored_keys(
    updated_at="at",
    last_archived="reach",
    last_backup_at="backup",
    has_gap="gap",
    error="why",
    failing_since="since",
    listed_at="listed",
)
@dataclass(frozen=True, slots=True)
class RepositoryState:
    """The state of one repository's backups and binlog. Times are Unix times.

    - ``history``: the cluster UUID of the data that this state describes. The UUID changes with every restore.
    - ``updated_at``: when this state was last known to be correct.
    - ``last_archived``: the last transaction that the repository can restore; None if it has no backup.
    - ``last_backup_at``: when its newest backup began.
    - ``has_gap``: it lacks some binlog that the server no longer has.
    - ``error``: why binlog uploads to it fail, or "".
    - ``failing_since``: when those uploads began to fail.
    - ``listed_at``: when its contents were last listed.
    """

    history: str = ""
    updated_at: float = 0
    last_archived: int | None = None
    last_backup_at: float = 0
    has_gap: bool = False
    error: str = ""
    failing_since: float = 0
    listed_at: float = 0

    @property
    def incomplete_reason(self) -> str:
        """Why the repository cannot restore the last transaction, or "" if it can."""
        if self.error:
            return self.error
        if self.last_archived is None:
            return "it has no backup"
        return "binlog is missing" if self.has_gap else ""


@stored_keys(started_at="at", duration_s="took", errors="wrong")
@dataclass(frozen=True, slots=True)
class BackupRun:
    """One run of full backups. ``started_at`` is a Unix time, and ``errors`` is keyed by repository."""

    started_at: float = 0
    duration_s: float = 0
    errors: dict[str, str] = field(default_factory=dict)
    was_retry: bool = False

    @property
    def ended_at(self) -> float:
        """The Unix time at which the run ended."""
        return self.started_at + self.duration_s


@stored_keys(
    timer_ran_at="at",
    repositories="places",
    last_run="backup",
    newest_backup_at="newest_backup",
    test_results="proofs",
    partial_restore_at="given",
    copy_opened_at="opened",
)
@dataclass(frozen=True, slots=True)
class ArchiveProgress:
    """The contents of the progress file. Times are Unix times.

    - ``timer_ran_at``: when the archive timer last ran.
    - ``repositories``: the state of each repository. It is empty on a member that does not archive. A backup empties
      it too, so that the timer's next run lists the repositories again.
    - ``last_run``: the last run of full backups.
    - ``newest_backup_at``: the start of the last run that succeeded in at least one repository.
    - ``test_results``: the last restore test of each repository.
    - ``replay_next``: the repositories whose next restore test begins with the second newest backup.
    - ``partial_restore_at``: when the last partial restore ended.
    - ``copy_opened_at``: when the last restored copy was opened for inspection.
    """

    timer_ran_at: float = 0
    repositories: dict[str, RepositoryState] = field(default_factory=dict)
    last_run: BackupRun = field(default_factory=BackupRun)
    newest_backup_at: float = 0
    test_results: dict[str, RestoreTest] = field(default_factory=dict)
    replay_next: frozenset[str] = frozenset()
    partial_restore_at: float = 0
    copy_opened_at: float = 0


def read_progress() -> ArchiveProgress:
    """Read the progress file. A missing or damaged file counts as empty."""
    return records.read_or(ArchiveProgress, FOLDER / "archive.json", ArchiveProgress())


def update_progress(**changes: Any) -> None:
    """Change fields of the progress file. Raises LockBusyError."""
    with locks.hold_lock(FOLDER / "note.lock", LOCK_TIMEOUT_S):
        records.write(FOLDER / "archive.json", replace(read_progress(), **changes))

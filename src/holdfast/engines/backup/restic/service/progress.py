"""State files and locks of this host's backups and restores. The health probe reads the state files too."""

from contextlib import AbstractContextManager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from holdfast.common.stored_keys import stored_keys
from holdfast.core.contract.thresholds import DATA_TIMEOUT_S
from holdfast.host import files, locks, records

ROOT = Path("/var/lib/restic")
PROGRESS, LOCK = ROOT / "note.json", ROOT / "lock"
# Holds one status file per application. It records whether the application's files are complete on this host.
RESTORE_STATUS_FOLDER = ROOT / "known"
# While a new server restores the files, the status file holds `BEGUN`, followed by one folder on each line.
# Afterwards it holds only `COMPLETE`.
BEGUN, COMPLETE = "begun", "here"


@stored_keys(
    round_started_at="at",
    newest_backup_at="newest",
    errors="wrong",
    pruned_at="thinned",
    undo_saved_at="undo",
    restored_at="restored",
    interrupted_restore="unfinished",
    file_counts="counts",
    running_since="slow",
    excluded_files="left_out",
)
@dataclass(frozen=True, slots=True)
class BackupProgress:
    """The state of this host's backups and restores. Times are Unix times.

    - ``round_started_at``: the start of the last *round*, in which the host backs up each of its applications.
    - ``interrupted_restore``: the application whose restore has begun but not ended, or "".
    - ``folders``: the folders that were backed up by the last round that tried every repository.

    By repository:

    - ``newest_backup_at``: the start of its newest backup.
    - ``errors``: why its last backup failed.
    - ``pruned_at``: when it was last pruned.

    By application:

    - ``undo_saved_at``: the time of the backup that `--undo` restores.
    - ``restored_at``: when its files were last restored.
    - ``file_counts``: the number of files in its newest backup, and the highest such number within a week.
    - ``running_since``: the start of a slow backup that has not ended yet.
    - ``excluded_files``: one of the files that its last backup left out because they are larger than the whole disk.
    """

    round_started_at: float = 0
    newest_backup_at: dict[str, float] = field(default_factory=dict)
    errors: dict[str, str] = field(default_factory=dict)
    pruned_at: dict[str, float] = field(default_factory=dict)
    undo_saved_at: dict[str, float] = field(default_factory=dict)
    restored_at: dict[str, float] = field(default_factory=dict)
    interrupted_restore: str = ""
    file_counts: dict[str, tuple[int, int]] = field(default_factory=dict)
    running_since: dict[str, float] = field(default_factory=dict)
    excluded_files: dict[str, str] = field(default_factory=dict)
    folders: frozenset[str] = frozenset()


def read_progress() -> BackupProgress:
    """Read the state file; return an empty state if it is missing or damaged."""
    return records.read_or(BackupProgress, PROGRESS, BackupProgress())


def update_progress(**changes: Any) -> None:
    """Update fields of the state file. The caller holds `host_lock`."""
    records.write(PROGRESS, replace(read_progress(), **changes))


def set_restore_status(name: str, *restoring_folders: str) -> None:
    """Record that an application's files are complete, or that ``restoring_folders`` are being restored."""
    status = "\n".join((BEGUN, *restoring_folders)) if restoring_folders else COMPLETE
    files.replace(RESTORE_STATUS_FOLDER / name, status)


def interrupted_folders(name: str) -> list[str]:
    """Return the application's folders that an interrupted restore to this new server has left incomplete."""
    path = RESTORE_STATUS_FOLDER / name
    if not path.exists():
        return []
    status, *folders = path.read_text().split("\n")
    return folders if status == BEGUN else []


def has_complete_files(name: str) -> bool:
    """Return whether an application's files are complete on this host.

    Until they are, no backup may be made: an empty folder would become the newest backup.
    """
    return (RESTORE_STATUS_FOLDER / name).exists() and not interrupted_folders(name)


def application_lock(name: str) -> Path:
    """Return the lock file that serialises the backups and restores of one application.

    `host_lock` is not enough, because a slow backup continues after its round has released that lock.
    """
    return LOCK.with_name(f"lock-{name}")


def host_lock() -> AbstractContextManager[object]:
    """Return the lock that serialises backup rounds and restores of files on this host. Raises LockBusyError."""
    return locks.hold_lock(LOCK, DATA_TIMEOUT_S)

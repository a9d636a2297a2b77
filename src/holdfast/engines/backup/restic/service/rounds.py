"""Back up the applications of a host in rounds. In a *round*, each application gets a *turn* of at most `TURN_S`.

One application's backup can take arbitrarily long, for example if the application creates huge sparse files or many
hard links. A slow backup must not delay the other applications, so when its turn ends it continues in the background.
It is not aborted, because restic would then start over, and the first backup of a large folder would never end.
"""

import time
from collections.abc import Sequence
from concurrent.futures import Future, wait
from contextlib import suppress
from dataclasses import dataclass, field

from holdfast.core.contract.thresholds import DATA_TIMEOUT_S
from holdfast.engines.backup.schedule import HOUR_S, is_due
from holdfast.host import locks
from holdfast.host.errors import HostError
from holdfast.host.peers import run_in_background

from .backups import back_up_to, count_backed_up_files, find_oversized_file, prepare_all
from .inventory import list_file_backups
from .progress import application_lock, has_complete_files, host_lock, read_progress, update_progress
from .repair import remove_unused_caches, repair
from .repository import LONG_LOCK_WAIT, LockedError, prepare
from .retention import expire
from .room import refusal_reason
from .settings import Repository, read_settings

# If an application's first host makes no backup of a shared folder for this long, its second host makes one.
OVERDUE_AFTER_S = 1.5 * HOUR_S
# The length of a turn. It exceeds `LONG_LOCK_WAIT`, so that a backup reports a locked repository within its turn, and
# the remaining applications can skip that repository.
TURN_S = 20 * 60.0
# The pause between rounds while a slow backup is running. This program must start those rounds itself, because the
# timer does not start a unit that is still active.
PAUSE_S = 5 * 60.0


@dataclass(frozen=True, slots=True)
class BackupOutcome:
    """The outcome of an application's backup.

    - ``failures``: the error for each repository that failed.
    - ``excluded_file``: one of the files that were left out because their apparent size exceeds the size of the
      disk that holds them, or "".
    """

    failures: dict[str, HostError]
    excluded_file: str


@dataclass(frozen=True, slots=True)
class RunningBackup:
    """A backup of one application to all repositories, in a thread."""

    started_at: float
    outcome: Future[BackupOutcome] = field(default_factory=Future)


def start_backup(name: str, repositories: Sequence[Repository], overdue_after_s: float) -> RunningBackup:
    """Start the backup of the application ``name`` in a background thread.

    This host also backs up the shared folders if their usual host has not done so for ``overdue_after_s``.
    """
    backup = RunningBackup(time.time())

    def back_up() -> None:
        try:
            with locks.hold_lock(application_lock(name), DATA_TIMEOUT_S):
                excluded_file = find_oversized_file(read_settings().applications[name])
                failures = back_up_to(name, repositories, lock_wait=LONG_LOCK_WAIT, overdue_after_s=overdue_after_s)
            backup.outcome.set_result(BackupOutcome(failures, excluded_file))
        except Exception as error:
            failures = {repository.label: HostError(f"{name}: {error}") for repository in repositories}
            backup.outcome.set_result(BackupOutcome(failures, ""))

    run_in_background(back_up)
    return backup


def run_round(
    running_backups: dict[str, RunningBackup],
    repositories: Sequence[Repository],
    overdue_after_s: float = OVERDUE_AFTER_S,
) -> dict[str, str]:
    """Give each application its turn, and record the finished backups. Returns the failures, by repository.

    ``running_backups`` holds the backups that have outlasted their turn, and is updated in place. The caller holds
    `host_lock`.
    """
    started_at = time.time()
    folders = folders_to_back_up()
    failures = prepare_all(repositories)
    ready_repositories = [repository for repository in repositories if repository.label not in failures]
    for name in filter(has_complete_files, read_settings().applications):
        if ready_repositories and name not in running_backups:
            running_backups[name] = backup = start_backup(name, ready_repositories, overdue_after_s)
            if wait([backup.outcome], TURN_S).done:
                errors = backup.outcome.result().failures
                locked_labels = {label for label, error in errors.items() if isinstance(error, LockedError)}
                ready_repositories = [
                    repository for repository in ready_repositories if repository.label not in locked_labels
                ]
    finished_names = [name for name, backup in running_backups.items() if backup.outcome.done()]
    outcomes = {name: running_backups.pop(name).outcome.result() for name in finished_names}
    for outcome in outcomes.values():
        failures = {label: str(error) for label, error in outcome.failures.items()} | failures
    backup_times = {repository.label: started_at for repository in repositories if repository.label not in failures}
    previous, applications = read_progress(), read_settings().applications.keys()
    # A repository keeps its recorded error until a backup to it succeeds.
    labels_without_backup = {repository.label for repository in read_settings().file_repositories} - set(backup_times)
    earlier_errors = {label: reason for label, reason in previous.errors.items() if label in labels_without_backup}
    # A slow backup keeps its recorded start time until it finishes, even if this program was restarted meanwhile.
    unfinished_names = applications - outcomes.keys()
    earlier_starts = {name: since for name, since in previous.running_since.items() if name in unfinished_names}
    current_starts = {name: slow_backup.started_at for name, slow_backup in running_backups.items()}
    excluded_files = previous.excluded_files | {name: result.excluded_file for name, result in outcomes.items()}
    has_tried_all_repositories = len(repositories) == len(read_settings().file_repositories)
    update_progress(
        round_started_at=started_at,
        newest_backup_at=previous.newest_backup_at | backup_times,
        errors=earlier_errors | failures,
        running_since=current_starts | earlier_starts,
        excluded_files={name: path for name, path in excluded_files.items() if path and name in applications},
        folders=folders if has_tried_all_repositories else previous.folders,
    )
    updated_repositories = [
        repository for repository in repositories if repository.label in backup_times and applications
    ]
    # The updated repositories have all received the same files, so the files are counted only in the first one.
    for repository in updated_repositories[:1]:
        listings = list_file_backups(applications, label=repository.label)
        snapshots = [snapshot for listing in listings for snapshot in listing.snapshots]
        update_progress(file_counts=count_backed_up_files(snapshots, read_settings().host, time.time()))
    return failures


def back_up_all(repositories: Sequence[Repository], overdue_after_s: float = OVERDUE_AFTER_S) -> dict[str, str]:
    """Back up all applications of this host, however long that takes. Returns the failures, by repository."""
    running_backups = dict[str, RunningBackup]()
    with host_lock():
        failures = run_round(running_backups, repositories, overdue_after_s)
    if running_backups:
        wait([backup.outcome for backup in running_backups.values()])
        with host_lock():
            # A round without repositories starts no backup. It only records the backups that have finished.
            failures = run_round(running_backups, ()) | failures
    return failures


def run_maintenance() -> bool:
    """Repeat `run_due_work` until no backup is running; return its last result. Raises HostError."""
    running_backups = dict[str, RunningBackup]()
    while True:
        with host_lock():
            is_ok = run_due_work(running_backups)
        if not running_backups:
            return is_ok
        wait([backup.outcome for backup in running_backups.values()], PAUSE_S)


def folders_to_back_up() -> frozenset[str]:
    """Return the folders that a round would back up now."""
    return frozenset(
        folder
        for name, application in read_settings().applications.items()
        if has_complete_files(name)
        for folder in application.folders
    )


def due_repositories() -> list[Repository]:
    """Return the repositories whose hourly backup is due; all of them if there is a new folder to back up."""
    progress, repositories = read_progress(), read_settings().file_repositories
    if folders_to_back_up() - progress.folders:
        return list(repositories)
    return [
        repository
        for repository in repositories
        # A repository whose last backup failed is due at once. Otherwise a retry would skip it, and report success.
        if repository.label in progress.errors
        or is_due(time.time(), progress.newest_backup_at.get(repository.label, 0), HOUR_S)
    ]


def run_due_work(running_backups: dict[str, RunningBackup]) -> bool:
    """Make the hourly backups that are due and apply the retention; return whether all succeeded.

    Raises HostError.
    """
    if not running_backups:
        repair()
        remove_unused_caches()
    for repository in read_settings().all_repositories:
        # Initialise all repositories first, because the backups of other hosts wait for them. Errors are ignored
        # here: those hosts report a repository that they cannot reach.
        with suppress(HostError):
            if repository.is_maintained_here:
                prepare(repository)
    failures = run_round(running_backups, due_repositories())
    is_ok = not failures
    # Expire the backups of databases first, because a long backup on any host keeps a repository of files locked.
    for repository in read_settings().all_repositories:
        may_be_locked = not repository.holds_databases and (running_backups or repository.label in failures)
        try:
            # If the repository is out of space, expire backups even though it may be locked.
            if repository.is_maintained_here and (not may_be_locked or refusal_reason(repository)):
                expire(repository)
        except HostError as error:
            print(error)
            is_ok = False
    return is_ok

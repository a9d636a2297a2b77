"""Rounds of backups, in which the applications of a host take turns.

An application controls how long its backup takes: sparse files and hard links cost it no disk space. So a backup
that outlasts its turn continues in parallel with later backups and rounds. It is not aborted: restic would read
everything again, and the first backup of a large folder would never end.
"""

import time
from collections.abc import Sequence
from concurrent.futures import Future, wait
from contextlib import suppress
from dataclasses import dataclass, field

from holdfast.host import locks
from holdfast.host.errors import HostError
from holdfast.host.peers import run_in_background
from holdfast.model.backup_schedule import DATA_TIMEOUT_S, HOUR_S, is_due

from .backups import back_up_to, count_backed_up_files, find_oversized_file, prepare_all
from .progress import application_lock, has_complete_files, host_lock, read_progress, update_progress
from .repair import remove_unused_caches, repair
from .repository import LONG_LOCK_WAIT, LockedError, list_repositories, prepare
from .retention import expire
from .room import refusal_reason
from .settings import Repository, read_settings

# After this long without a backup of a shared folder, the second host makes one.
LATE_S = 1.5 * HOUR_S
# Longer than `LONG_LOCK_WAIT`, or all applications would pile up behind a locked repository.
TURN_S = 20 * 60.0
# The pause between rounds while a backup is running: the timer does not start a unit that is still active.
PAUSE_S = 5 * 60.0


@dataclass(frozen=True, slots=True)
class BackupOutcome:
    """The ``failures`` of an application's backup, by repository, and a file that it has excluded, if any."""

    failures: dict[str, HostError]
    excluded_file: str


@dataclass(frozen=True, slots=True)
class RunningBackup:
    """A backup of one application to all repositories, in a thread."""

    started_at: float
    outcome: Future[BackupOutcome] = field(default_factory=Future)


def start_backup(name: str, ready: Sequence[Repository], late_s: float) -> RunningBackup:
    """Start the backup of an application in a background thread."""
    backup = RunningBackup(time.time())

    def work() -> None:
        try:
            with locks.hold_lock(application_lock(name), DATA_TIMEOUT_S):
                left_out = find_oversized_file(read_settings().applications[name])
                failures = back_up_to(name, ready, lock_wait=LONG_LOCK_WAIT, late_s=late_s)
            backup.outcome.set_result(BackupOutcome(failures, left_out))
        except Exception as error:
            backup.outcome.set_result(
                BackupOutcome({repository.place: HostError(f"{name}: {error}") for repository in ready}, "")
            )

    run_in_background(work)
    return backup


def run_round(
    running: dict[str, RunningBackup], repositories: Sequence[Repository], late_s: float = LATE_S
) -> dict[str, str]:
    """Give each application its turn, and record the finished backups. Returns the failures, by repository.

    ``running`` holds the backups that have outlasted their turn; it is updated. The caller holds `host_lock`.
    """
    begun, folders, failures = time.time(), folders_to_back_up(), prepare_all(repositories)
    ready = [repository for repository in repositories if repository.place not in failures]
    for name in filter(has_complete_files, read_settings().applications):
        if ready and name not in running:
            running[name] = backup = start_backup(name, ready, late_s)
            if wait([backup.outcome], TURN_S).done:
                errors = backup.outcome.result().failures
                ready = [
                    repository for repository in ready if not isinstance(errors.get(repository.place), LockedError)
                ]
    ended = {name: running.pop(name).outcome.result() for name in list(running) if running[name].outcome.done()}
    for outcome in ended.values():
        failures = {place: str(error) for place, error in outcome.failures.items()} | failures
    succeeded = {repository.place: begun for repository in repositories if repository.place not in failures}
    previous, names = read_progress(), read_settings().applications.keys()
    untried = {repository.place for repository in read_settings().places} - succeeded.keys()
    slow = {name: begun_at for name, begun_at in previous.slow.items() if name in names - ended.keys()}
    left_out = previous.left_out | {name: result.excluded_file for name, result in ended.items()}
    update_progress(
        at=begun,
        newest=previous.newest | succeeded,
        wrong={place: reason for place, reason in previous.wrong.items() if place in untried} | failures,
        slow={name: slow_backup.started_at for name, slow_backup in running.items()} | slow,
        left_out={name: path for name, path in left_out.items() if path and name in names},
        folders=folders if len(repositories) == len(read_settings().places) else previous.folders,
    )
    updated_repositories = [repository for repository in repositories if repository.place in succeeded and names]
    for listing in list_repositories(updated_repositories[:1]):
        update_progress(counts=count_backed_up_files(listing.snapshots, read_settings().host, time.time()))
    return failures


def back_up_all(repositories: Sequence[Repository], late_s: float = LATE_S) -> dict[str, str]:
    """Back up all applications of this host, however long that takes. Returns the failures, by repository."""
    running = dict[str, RunningBackup]()
    with host_lock():
        failures = run_round(running, repositories, late_s)
    if running:
        wait([backup.outcome for backup in running.values()])
        with host_lock():
            failures = run_round(running, ()) | failures
    return failures


def run_maintenance() -> bool:
    """Run due work until no backup is running; return whether the last round succeeded. Raises HostError."""
    running = dict[str, RunningBackup]()
    while True:
        with host_lock():
            is_ok = run_due_work(running)
        if not running:
            return is_ok
        wait([backup.outcome for backup in running.values()], PAUSE_S)


def folders_to_back_up() -> frozenset[str]:
    """Return the folders that a round would back up now."""
    return frozenset(
        folder
        for name, application in read_settings().applications.items()
        if has_complete_files(name)
        for folder in application.folders
    )


def due_repositories() -> list[Repository]:
    """Return the repositories whose hourly backup is due; all of them if a folder is new."""
    state, repositories = read_progress(), read_settings().places
    if folders_to_back_up() - state.folders:
        return list(repositories)
    # A repository whose last backup failed is due at once; otherwise that failure would be forgotten.
    newest = {place: begun_at for place, begun_at in state.newest.items() if place not in state.wrong}
    return [repository for repository in repositories if is_due(time.time(), newest.get(repository.place, 0), HOUR_S)]


def run_due_work(running: dict[str, RunningBackup]) -> bool:
    """Make the hourly backups that are due and apply the retention; return whether all succeeded.

    Raises HostError.
    """
    if not running:
        repair()
        remove_unused_caches()
    for store in read_settings().stores:
        # This comes first because database backups wait for it. Their hosts report an unreachable store.
        with suppress(HostError):
            if store.kept:
                prepare(store)
    failures = run_round(running, due_repositories())
    is_ok = not failures
    # Stores first: a long backup of files, also of another host, keeps the other repositories locked.
    for repository in (*read_settings().stores, *read_settings().places):
        is_unlocked = repository.is_store or not (running or repository.place in failures)
        try:
            # Retention always runs on a full repository, to free space.
            if repository.kept and (is_unlocked or refusal_reason(repository)):
                expire(repository)
        except HostError as error:
            print(error)
            is_ok = False
    return is_ok

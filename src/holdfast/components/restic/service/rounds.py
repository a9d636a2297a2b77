"""Rounds of backups, in which the applications of a host take turns.

An application decides how long its backup takes: sparse files and hard links cost it no room. So a backup that
outlasts its turn goes on beside the later ones, and later rounds. It is not cut off: restic would read everything
again, and the first backup of a large folder would never end.
"""

import time
from collections.abc import Sequence
from concurrent.futures import Future, wait
from contextlib import suppress
from dataclasses import dataclass, field

from holdfast.host import locks
from holdfast.host.errors import Failed
from holdfast.host.peers import background
from holdfast.model.backup_schedule import DATA_TIMEOUT_S, HOUR_S, is_due

from .backups import back_up_to, counts, oversized, prepare_all
from .progress import exclusive, is_known, lock_of, progress, record
from .repair import remove_unused_caches, repair
from .repository import LONG_LOCK_WAIT, LockedError, listings, prepare
from .retention import expire
from .room import refusal
from .settings import Repository, settings

# After so long without a backup of a shared folder, the second host makes one.
LATE_S = 1.5 * HOUR_S
# Longer than `LONG_LOCK_WAIT`: else all applications would pile up behind a locked repository.
TURN_S = 20 * 60.0
# Between rounds while a backup goes on: the timer does not start a unit that still runs.
PAUSE_S = 5 * 60.0


@dataclass(frozen=True, slots=True)
class Outcome:
    """The ``failures`` of an application's backup, by repository, and a file that it has ``left_out``."""

    failures: dict[str, Failed]
    left_out: str


@dataclass(frozen=True, slots=True)
class Backup:
    """A backup of one application to all repositories, in a thread."""

    begun: float
    outcome: Future[Outcome] = field(default_factory=Future)


def start(name: str, ready: Sequence[Repository], late_s: float) -> Backup:
    """Begin the backup of an application."""
    backup = Backup(time.time())

    def work() -> None:
        try:
            with locks.locked(lock_of(name), DATA_TIMEOUT_S):
                left_out = oversized(settings().applications[name])
                failures = back_up_to(name, ready, wait=LONG_LOCK_WAIT, late_s=late_s)
            backup.outcome.set_result(Outcome(failures, left_out))
        except Exception as error:
            backup.outcome.set_result(Outcome({each.place: Failed(f"{name}: {error}") for each in ready}, ""))

    background(work)
    return backup


def make_round(
    running: dict[str, Backup], repositories: Sequence[Repository], late_s: float = LATE_S
) -> dict[str, str]:
    """Give each application its turn, and record what has ended. Returns the failures, by repository.

    ``running``: the backups that have outlasted their turn; it is kept up to date. The caller holds `exclusive`.
    """
    begun, folders, failures = time.time(), known_folders(), prepare_all(repositories)
    ready = [each for each in repositories if each.place not in failures]
    for name in filter(is_known, settings().applications):
        if ready and name not in running:
            running[name] = backup = start(name, ready, late_s)
            if wait([backup.outcome], TURN_S).done:
                errors = backup.outcome.result().failures
                ready = [each for each in ready if not isinstance(errors.get(each.place), LockedError)]
    ended = {name: running.pop(name).outcome.result() for name in list(running) if running[name].outcome.done()}
    for outcome in ended.values():
        failures = {place: str(error) for place, error in outcome.failures.items()} | failures
    made = {each.place: begun for each in repositories if each.place not in failures}
    before, names = progress(), settings().applications.keys()
    untried = {each.place for each in settings().places} - made.keys()
    slow = {name: at for name, at in before.slow.items() if name in names - ended.keys()}
    left_out = before.left_out | {name: each.left_out for name, each in ended.items()}
    record(
        at=begun,
        newest=before.newest | made,
        wrong={place: why for place, why in before.wrong.items() if place in untried} | failures,
        slow={name: each.begun for name, each in running.items()} | slow,
        left_out={name: path for name, path in left_out.items() if path and name in names},
        folders=folders if len(repositories) == len(settings().places) else before.folders,
    )
    for listing in listings([each for each in repositories if each.place in made and names][:1]):
        record(counts=counts(listing.snapshots, settings().host, time.time()))
    return failures


def back_up_all(repositories: Sequence[Repository], late_s: float = LATE_S) -> dict[str, str]:
    """Back up all applications of this host, however long that takes. Returns the failures, by repository."""
    running = dict[str, Backup]()
    with exclusive():
        failures = make_round(running, repositories, late_s)
    if running:
        wait([each.outcome for each in running.values()])
        with exclusive():
            failures = make_round(running, ()) | failures
    return failures


def upkeep() -> bool:
    """Do what is due until no backup runs any more; tell whether all went well. Raises Failed."""
    running = dict[str, Backup]()
    while True:
        with exclusive():
            is_well = do_what_is_due(running)
        if not running:
            return is_well
        wait([each.outcome for each in running.values()], PAUSE_S)


def known_folders() -> frozenset[str]:
    """Return the folders that a round would back up now."""
    return frozenset(each for name, own in settings().applications.items() if is_known(name) for each in own.folders)


def due_repositories() -> list[Repository]:
    """Return the repositories whose hourly backup is due; all of them if a folder is new."""
    known, every = progress(), settings().places
    if known_folders() - known.folders:
        return list(every)
    # One whose last backup has failed is due at once: else that failure would be forgotten.
    newest = {place: at for place, at in known.newest.items() if place not in known.wrong}
    return [each for each in every if is_due(time.time(), newest.get(each.place, 0), HOUR_S)]


def do_what_is_due(running: dict[str, Backup]) -> bool:
    """Make the hourly backups that are due, and apply the retention; tell whether all went well. Raises Failed."""
    if not running:
        repair()
        remove_unused_caches()
    for store in settings().stores:
        # First: the backups of databases wait for this. Their own hosts report a store that does not answer.
        with suppress(Failed):
            if store.kept:
                prepare(store)
    failures = make_round(running, due_repositories())
    is_well = not failures
    # Stores first: a long backup of files, also of another host, keeps the other repositories locked.
    for repository in (*settings().stores, *settings().places):
        is_free = repository.is_store or not (running or repository.place in failures)
        try:
            # One that is full gets room this way.
            if repository.kept and (is_free or refusal(repository)):
                expire(repository)
        except Failed as error:
            print(error)
            is_well = False
    return is_well

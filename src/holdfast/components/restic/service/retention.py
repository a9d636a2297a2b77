"""Retention: which backups of files, and which streams of databases, have expired.

Clients write the times of their snapshots, and one may be an intruder's. So a snapshot whose time is not that of its
arrival replaces no other one.
"""

import time
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

from holdfast.model.backup_schedule import DAY_S, HOUR_S, is_due

from .progress import progress, record
from .pruning import prune
from .repository import RETENTION_LOCK_WAIT, Snapshot, restic, snapshots
from .room import refusal
from .settings import Repository, settings
from .streams import FULL

# Every backup of files is kept for this long, and then one a day for the rest of the retention.
KEEP_ALL_S = 2 * DAY_S
# By so much the clocks of two hosts may differ.
SKEW_S = HOUR_S


def expire(repository: Repository) -> None:
    """Forget expired snapshots; free the room once a day, and whenever it is short. Raises Failed."""
    now, found, pruned = time.time(), snapshots(repository), progress().thinned
    keep_s = settings().days * DAY_S
    old = expired(found, arrivals(repository), now, keep_s, is_store=repository.is_store)
    if old := [*old, *superseded(repository, found, now - keep_s)]:
        restic(repository, RETENTION_LOCK_WAIT, "forget", "--quiet", *old)
    if refusal(repository):
        # Repacking would need room first.
        prune(repository, "--max-repack-size=0")
    elif is_due(now, pruned.get(repository.name, 0), DAY_S):
        prune(repository)
        record(thinned=pruned | {repository.name: now})


def superseded(repository: Repository, found: Sequence[Snapshot], since: float) -> list[str]:
    """Return the streams that an earlier version kept beside the files, once the store reaches back far enough."""
    streams = [] if repository.is_store else [each.id for each in found if each.of]
    stores = (each for each in settings().stores if streams and each.place == repository.place)
    fulls = (each for store in stores for each in snapshots(store) if each.what == FULL)
    return streams if any(each.ended <= since for each in fulls) else []


def arrivals(repository: Repository) -> dict[str, float]:
    """Return when each snapshot of a repository on this host arrived, by its short id; nothing for another one."""
    found = Path(repository.repository, "snapshots").glob("*") if repository.here else ()
    return {each.name[:8]: each.stat().st_mtime for each in found}


def expired(
    found: Sequence[Snapshot], arrived: Mapping[str, float], now: float, keep_s: float, *, is_store: bool
) -> list[str]:
    """Return the ids of all snapshots that have expired. ``is_store``: the repository is that of databases."""
    since = now - keep_s
    true = [each for each in found if is_true(each, arrived.get(each.id, min(each.ended, now)))]
    owners = {owner_of(each) for each in true}
    # The times of a repository that was copied are all in doubt: its backups stay until there are newer ones.
    doubted = [each for each in found if each not in true and owner_of(each) in owners]
    return [
        *expired_files(true, keep_s),
        *(expired_streams(true, since) if is_store else ()),
        *(each.id for each in doubted if arrived.get(each.id, now) < since),
    ]


def is_true(snapshot: Snapshot, arrived: float) -> bool:
    """Tell whether the times of a snapshot fit that of its arrival."""
    return snapshot.begun <= snapshot.ended + SKEW_S and abs(snapshot.ended - arrived) <= SKEW_S


def owner_of(snapshot: Snapshot) -> tuple[str, ...]:
    """Return what is the same in all snapshots that replace each other."""
    return (snapshot.of,) if snapshot.of else (snapshot.application, snapshot.host, str(snapshot.undo))


def expired_files(found: Iterable[Snapshot], keep_s: float) -> list[str]:
    """Return the ids of expired backups of files. Ages count from their owner's newest one, which so always stays.

    Those of a host that stood in count from the newest one that has the same folders.
    """
    every = sorted((each for each in found if each.application), key=lambda each: each.ended)
    newest = {owner_of(each): each.ended for each in every}
    by_folder = {path: each.ended for each in every if not each.undo for path in each.paths}
    newest |= {owner_of(each): min(by_folder.get(path, 0) for path in each.paths) for each in every if each.stands_in}
    daily = {(owner_of(each), each.ended // DAY_S): each.id for each in every}
    return [
        each.id
        for each in every
        if (age_s := newest[owner_of(each)] - each.ended) > KEEP_ALL_S
        and (age_s > keep_s or daily[owner_of(each), each.ended // DAY_S] != each.id)
    ]


def expired_streams(found: Iterable[Snapshot], since: float) -> list[str]:
    """Return the ids of the streams that no recovery to any time ``since`` needs.

    It needs the newest full backup from before that time, and all binlog from its beginning on. A binlog file is
    uploaded again as it grows, and only its last upload counts.
    """
    every = sorted((each for each in found if each.of), key=lambda each: each.begun)
    base = {each.of: each.begun for each in every if each.what == FULL and each.ended <= since}
    last = {(each.of, each.host, each.name): each.id for each in every if each.what != FULL}
    return [
        each.id
        for each in every
        if each.begun < base.get(each.of, 0) or last.get((each.of, each.host, each.name), each.id) != each.id
    ]

"""Retention: which backups of files, and which streams of databases, have expired.

Clients write the times of their snapshots, and one may be an intruder's. So a snapshot whose time is not that of its
arrival replaces no other one. Nor does one with a fault: unsigned, incomplete, repaired, or failed in a test.
"""

import time
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

from holdfast.host.restore_tests import RestoreTest
from holdfast.model.backup_schedule import DAY_S, SKEW_S, is_due, retention_start

from .backups import read_checks
from .progress import progress, record
from .pruning import prune
from .repository import RETENTION_LOCK_WAIT, Snapshot, restic, snapshots
from .room import refusal
from .settings import Repository, settings
from .streams import FULL

# Every backup of files is kept for this long, and then one a day for the rest of the retention.
KEEP_ALL_S = 2 * DAY_S


def expire(repository: Repository) -> None:
    """Forget expired snapshots; free the room once a day, and whenever it is short. Raises Failed."""
    now, found, pruned = time.time(), snapshots(repository), progress().thinned
    # On a full disk the pause in the backups must count: only expiry can end it.
    clean_times = [] if refusal(repository) else [snapshot.ended for snapshot in found if not snapshot.fault]
    keep_s = now - retention_start(clean_times, now, settings().days * DAY_S)
    old = expired(found, arrivals(repository), now, keep_s, is_store=repository.is_store)
    old += superseded(repository, found, now - keep_s)
    old += [attachment for snapshot in found for attachment in snapshot.attachments if snapshot.id in old]
    # In a damaged repository an old backup may be the only intact one.
    if old and not read_checks().get(repository.name, RestoreTest()).why:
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
    timely = [each for each in found if is_true(each, min(arrived.get(each.id, each.ended), now))]
    # The times of a repository that was copied are all in doubt: its backups stay until there are newer ones.
    if is_store:
        bases = stream_bases(timely, since)
        untimely = (stream for stream in found if stream not in timely)
        doubted = [stream.id for stream in untimely if arrived.get(stream.id, now) < bases.get(stream.of, 0)]
        return [*expired_streams(timely, since), *doubted]
    clean = [snapshot for snapshot in timely if not snapshot.fault]
    newest = {owner_of(snapshot): snapshot.ended for snapshot in sorted(clean, key=lambda snapshot: snapshot.ended)}
    doubted = [
        snapshot.id
        for snapshot in found
        if snapshot.application and snapshot not in clean
        if arrived.get(snapshot.id, snapshot.ended) < min(since, newest.get(owner_of(snapshot), 0))
    ]
    return [*expired_files(clean, keep_s), *doubted]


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


def stream_bases(streams: Iterable[Snapshot], since: float) -> dict[str, float]:
    """Return when the newest clean full backup from before a time began, by database.

    A database whose last restore test has failed has none: nobody knows which of its untested backups are clean.
    """
    fulls = sorted((stream for stream in streams if stream.what == FULL), key=lambda full: full.begun)
    last_fault = {full.of: full.fault for full in sorted(fulls, key=lambda full: full.tested) if full.tested}
    return {
        full.of: full.begun for full in fulls if full.ended <= since and not (full.fault or last_fault.get(full.of))
    }


def expired_streams(found: Iterable[Snapshot], since: float) -> list[str]:
    """Return the ids of the streams that no recovery to any time ``since`` needs.

    It needs the full backup that `stream_bases` names, and all binlog from its beginning on. A binlog file is
    uploaded again as it grows, and only its last upload counts.
    """
    every = sorted((each for each in found if each.of), key=lambda each: each.begun)
    base = stream_bases(every, since)
    last = {(each.of, each.host, each.name): each.id for each in every if each.what != FULL and not each.fault}
    return [
        each.id
        for each in every
        if each.begun < base.get(each.of, 0) or last.get((each.of, each.host, each.name), each.id) != each.id
    ]

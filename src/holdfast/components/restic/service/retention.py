"""Retention: which backups of files, and which streams of databases, have expired; and pruning them."""

import time
from collections.abc import Iterable

from holdfast.model.backup_schedule import DAY_S, is_due

from .progress import progress, record
from .repository import LONG_LOCK_WAIT, Snapshot, restic, snapshots
from .settings import Repository, settings
from .streams import FULL

# Every backup of files is kept for this long, and then one a day for the rest of the retention.
KEEP_ALL_WITHIN = "2d"


def expire(repository: Repository) -> None:
    """Forget expired streams; once a day also forget expired backups of files, and free the room. Raises Failed."""
    found, days, pruned = snapshots(repository), settings().days, progress().thinned
    if old := expired_streams(found, time.time() - days * DAY_S):
        restic(repository, LONG_LOCK_WAIT, "forget", "--quiet", *old)
    if not is_due(time.time(), pruned.get(repository.place, 0), DAY_S):
        return
    # Without a tag the policy would apply to the streams, too.
    if tags := sorted({f"--tag={each.application}" for each in found if each.application}):
        policy = ("--keep-within", KEEP_ALL_WITHIN, "--keep-within-daily", f"{days}d")
        restic(repository, LONG_LOCK_WAIT, "forget", "--quiet", "--group-by", "host,tags", *tags, *policy)
    restic(repository, LONG_LOCK_WAIT, "prune", "--quiet")
    record(thinned=pruned | {repository.place: time.time()})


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

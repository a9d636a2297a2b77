"""Backing up shared folders from the copy on this host's own disk: through the mount, each file costs round trips."""

import json
import os
import time
from array import array
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from pathlib import Path

from holdfast.host import commands, records
from holdfast.model.backup_schedule import DAY_S, is_due

from .repository import checked, run
from .settings import LocalCopy, Repository

CHECK_TIMEOUT_S = 60.0
# The kernel dates files by a coarse clock.
CLOCK_TOLERANCE_S = 1.0
# COPY MOUNT COMMAND…
COVER_MOUNT = 'mount --bind -o ro "$1" "$2"; shift 2; exec "$@"'
# It hides the attributes by which the shared folder's engine manages its copy (trusted.*). No restore may set them.
WITHOUT_TRUSTED_ATTRIBUTES = ("setpriv", "--bounding-set=-sys_admin", "--inh-caps=-sys_admin")


def is_current(copy: LocalCopy) -> bool:
    """Tell whether the copy has every change that was acknowledged so far."""
    result = commands.run(copy.is_current, CHECK_TIMEOUT_S)
    if not result.ok:
        print(f"the shared files are read through their mount: {result.failure}")
    return result.ok


def reading_from(copy: LocalCopy, wrapper: tuple[str, ...]) -> tuple[str, ...]:
    """Return what runs a command inside ``wrapper`` so that it finds the copy at the path of the mount."""
    cover = ("unshare", "--mount", "sh", "-ec", COVER_MOUNT, "-", copy.path, copy.mounted)
    return (*cover, *wrapper, *WITHOUT_TRUSTED_ATTRIBUTES)


def is_mount_due(parent_file: Path) -> bool:
    """Tell whether the daily backup through the mount is due, by the file that names the last one.

    Without any, the day begins now.
    """
    if not parent_file.exists():
        records.write(parent_file, "")
    return is_due(time.time(), parent_file.stat().st_mtime, DAY_S)


def is_sound(copy: LocalCopy, repository: Repository, snapshot_id: str, begun: float) -> bool:
    """Tell whether a snapshot of the copy, begun at that Unix time, can be relied on. Raises Failed."""
    reading, writing = os.pipe()
    with ThreadPoolExecutor(1) as pool, os.fdopen(reading, "rb") as listing:
        is_reused = pool.submit(has_reused_inode, listing, copy.mounted, begun - CLOCK_TOLERANCE_S)
        # A reader that has failed must not leave restic waiting.
        is_reused.add_done_callback(lambda _: listing.close())
        with os.fdopen(writing, "wb") as pipe:
            checked(repository, run(repository, "ls", "--json", "--no-lock", snapshot_id, stdout=pipe))
        if is_reused.result():
            print("the shared files are read again through their mount: one has got the inode of another")
            return False
    return is_current(copy)


def has_reused_inode(listing: Iterable[bytes], folder: str, since: float) -> bool:
    """Tell whether a file that has changed since a Unix time shares its inode, in the output of `restic ls --json`.

    Each file of a copy has a second link, so restic restores files with one inode as hard links. A file that is
    created during the backup may get the inode of one that was saved and then deleted, and would get its contents.
    """
    older, newer = array("Q"), list[int]()
    for node in map(json.loads, listing):
        if node.get("type") == "file" and node["path"].startswith(f"{folder}/"):
            (newer if datetime.fromisoformat(node["ctime"]).timestamp() >= since else older).append(node["inode"])
    distinct = set(newer)
    return len(distinct) < len(newer) or not distinct.isdisjoint(older)

"""Back up shared folders from their copy on this host's disk.

Applications reach a shared folder through a network mount, where every file costs round trips. A host that stores the
shared folder also has the same files on its own disk. A backup reads this local copy instead, when that is safe.
"""

import json
import os
import time
from array import array
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from pathlib import Path

from holdfast.engines.backup.schedule import DAY_S, is_due
from holdfast.host import commands, records

from .repository import check_result, run
from .settings import LocalCopy, Repository

CHECK_TIMEOUT_S = 60.0
# The kernel takes file times from a coarse clock, so they can be slightly earlier than the real time.
CLOCK_TOLERANCE_S = 1.0
# Runs a command with the copy mounted over the shared folder. Arguments: COPY MOUNT_POINT COMMAND…
BIND_MOUNT_SCRIPT = 'mount --bind -o ro "$1" "$2"; shift 2; exec "$@"'
# A command prefix that drops CAP_SYS_ADMIN, which hides the trusted.* extended attributes. The network file system
# keeps its own metadata in those attributes, so they must not be backed up and later restored.
WITHOUT_TRUSTED_ATTRIBUTES = ("setpriv", "--bounding-set=-sys_admin", "--inh-caps=-sys_admin")


def is_current(copy: LocalCopy) -> bool:
    """Return whether the copy has all writes that the network file system has acknowledged so far."""
    result = commands.run(copy.check_command, CHECK_TIMEOUT_S)
    if not result.ok:
        print(f"the shared files are read through their mount: {result.failure}")
    return result.ok


def bind_mount_wrapper(copy: LocalCopy, wrapper: tuple[str, ...]) -> tuple[str, ...]:
    """Extend the command prefix ``wrapper`` so that the command sees the copy in place of the network mount."""
    bind_mount = ("unshare", "--mount", "sh", "-ec", BIND_MOUNT_SCRIPT, "-", copy.path, copy.mount_point)
    return (*bind_mount, *wrapper, *WITHOUT_TRUSTED_ATTRIBUTES)


def must_read_mount(parent_id_file: Path) -> bool:
    """Return whether the next backup must read the network mount instead of the local copy.

    One backup a day reads the mount, so that the backups do not depend on this host's disk alone.

    Every backup that reads the mount writes its snapshot's id to ``parent_id_file``, so that file's age is the time
    since the last such backup. If the file is missing, it is created, and the first such backup is due in a day.
    """
    if not parent_id_file.exists():
        records.write(parent_id_file, "")
    return is_due(time.time(), parent_id_file.stat().st_mtime, DAY_S)


def is_reliable(copy: LocalCopy, repository: Repository, snapshot_id: str, started_at: float) -> bool:
    """Return whether a snapshot of the local copy can count as a backup. Raises HostError.

    The copy must still be current, and no inode may have been reused during the backup (see `has_reused_inode`).
    ``started_at`` is the start of the backup in Unix time.
    """
    read_fd, write_fd = os.pipe()
    with ThreadPoolExecutor(1) as pool, os.fdopen(read_fd, "rb") as listing:
        reuse_check = pool.submit(has_reused_inode, listing, copy.mount_point, started_at - CLOCK_TOLERANCE_S)
        # Close the pipe when the reader ends. If the reader fails, restic would otherwise block on the full pipe.
        reuse_check.add_done_callback(lambda _: listing.close())
        with os.fdopen(write_fd, "wb") as pipe:
            check_result(repository, run(repository, "ls", "--json", "--no-lock", snapshot_id, stdout=pipe))
        if reuse_check.result():
            print("the shared files are read again through their mount: a new file has reused an inode")
            return False
    return is_current(copy)


def has_reused_inode(listing: Iterable[bytes], folder: str, started_at: float) -> bool:
    """Return whether a file that changed after ``started_at`` (Unix time) has the same inode as another file.

    ``listing`` is the output of `restic ls --json`. The network file system keeps a second hard link to each file
    of the local copy, so every file has a link count above one. restic treats such files as hard links of each other
    if they have the same inode. A file that is created during the backup may get the inode of a file that was saved
    and then deleted. A restore would then give the new file the deleted file's contents.
    """
    # An array of 64-bit integers needs less memory than a list.
    older_inodes, newer_inodes = array("Q"), list[int]()
    for node in map(json.loads, listing):
        if node.get("type") == "file" and node["path"].startswith(f"{folder}/"):
            if datetime.fromisoformat(node["ctime"]).timestamp() >= started_at:
                newer_inodes.append(node["inode"])
            else:
                older_inodes.append(node["inode"])
    distinct_inodes = set(newer_inodes)
    has_duplicates = len(distinct_inodes) < len(newer_inodes)
    return has_duplicates or not distinct_inodes.isdisjoint(older_inodes)

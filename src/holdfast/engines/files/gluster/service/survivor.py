"""Continue from the only brick that is left. It becomes a new volume, which the lost bricks can never join."""

import os
import stat
from datetime import UTC, datetime
from pathlib import Path

from holdfast.host import files
from holdfast.host.errors import HostError

from .entries import walk
from .facts import STATE_FOLDER, read_settings
from .healing import HEAL_INDEX, MARK_PREFIX, REINDEX_DUE_FILE
from .volume import has_brick


def find_last_write(brick: Path) -> float:
    """Return the Unix time at which any file of a brick was last written, or 0 if it has no files.

    Folders are ignored, because the top folder of a brick that was added to an existing volume can have a
    modification time centuries in the future. So are files that an application has given a future time.
    """
    statuses = (os.lstat(path) for path, _ in walk(brick))
    file_statuses = (status for status in statuses if stat.S_ISREG(status.st_mode))
    return max((status.st_mtime for status in file_statuses if status.st_mtime <= status.st_ctime + 1), default=0)


def assess() -> None:
    """Print the time of this brick's last write. Raises HostError if there is no brick."""
    brick = read_settings().brick_path.resolve()
    if not has_brick():
        raise HostError(f"{brick} is not a copy of the shared files: is its disk mounted?")
    if written_at := find_last_write(brick):
        last_write = f"{datetime.fromtimestamp(written_at, UTC):%Y-%m-%d %H:%M:%S} UTC"
        print(f"{read_settings().local_host} has the files up to {last_write}; any later changes may be lost")
    else:
        print(f"{read_settings().local_host} HAS NO FILES; any uploads may be lost")
    print(
        "earlier changes may be lost too, if this host was still catching up after an outage; "
        "that cannot be checked without the lost hosts"
    )
    print("to recover files that exist only in backups, run holdfast restore --layer APP --missing --to TIME")


def detach() -> None:
    """Remove the volume's state and this brick's self-heal marks (see `healing.py`). The files stay.

    glusterd must be stopped.
    """
    brick = read_settings().brick_path.resolve()
    # A mark is an extended attribute that names an outdated brick by its number. The new volume renumbers its bricks,
    # so an old mark could refer to this brick. Self-heal would then overwrite its files with those of an empty brick.
    for path, _ in walk(brick):
        for name in os.listxattr(path, follow_symlinks=False):
            if name.startswith(MARK_PREFIX):
                os.removexattr(path, name, follow_symlinks=False)
    files.flush(brick)
    for state_path in ((brick / HEAL_INDEX).parent, REINDEX_DUE_FILE, STATE_FOLDER / "vols" / read_settings().volume):
        files.remove(state_path)

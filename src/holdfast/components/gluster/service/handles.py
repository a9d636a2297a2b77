"""The second name that every entry of a brick has: its handle, which is named after its id (gfid).

The engine makes the entry, its id and its handle one after the other. After a power cut in between, or without room
for the handle, it lists an entry that it cannot open, and none of its self-heal daemons notices.
"""

import os
import stat
import time
import uuid
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from .facts import INTERNAL

GFID = "trusted.gfid"
# `gluster-is-due` makes it when a handle may be missing. Not on the disk, which may be full.
DUE = Path("/run/holdfast-files-upkeep.handles-due")
# While the engine makes, moves or deletes an entry, that has no handle either; but not for so long.
SETTLE_S = 1.5


def restore(brick: Path) -> list[str]:
    """Give every entry that has an id its handle; return the paths that lacked one. ``brick`` must follow no link."""
    found = [each for each in _entries(brick) if _missing_handle(brick, each)]
    if found:
        time.sleep(SETTLE_S)
    restored = []
    for entry in found:
        with suppress(FileNotFoundError, FileExistsError):
            if handle := _missing_handle(brick, entry):
                _link(entry, handle)
                restored.append(str(entry.relative_to(brick)))
    return restored


def remove_unfinished(entry: Path) -> None:
    """Remove an entry of this server's brick whose creation was cut off: it has neither an id nor contents.

    Only for one that no other brick has. The engine cannot delete it, and never finishes healing its directory.
    """
    with suppress(OSError):
        found = entry.lstat()
        if GFID in os.listxattr(entry, follow_symlinks=False):
            return
        if stat.S_ISDIR(found.st_mode):
            entry.rmdir()
        elif not (stat.S_ISREG(found.st_mode) and found.st_size):
            entry.unlink()


def _entries(brick: Path) -> Iterator[Path]:
    for folder, folders, names in os.walk(brick):
        if folder == str(brick):
            folders[:] = [each for each in folders if not each.startswith(INTERNAL)]
        yield from (Path(folder, name) for name in (*folders, *names))


def _missing_handle(brick: Path, entry: Path) -> Path | None:
    try:
        handle = brick / INTERNAL / _place(entry)
    except OSError:
        # It is gone; or it has no id yet, and the engine gives it both at the next lookup.
        return None
    return None if os.path.lexists(handle) else handle


def _place(entry: Path) -> str:
    gfid = str(uuid.UUID(bytes=os.getxattr(entry, GFID, follow_symlinks=False)))
    return f"{gfid[:2]}/{gfid[2:4]}/{gfid}"


def _link(entry: Path, handle: Path) -> None:
    """Do as `posix_handle_hard` and `posix_handle_soft` do: a directory can have no hard link."""
    handle.parent.mkdir(0o700, parents=True, exist_ok=True)
    if stat.S_ISDIR(entry.lstat().st_mode):
        handle.symlink_to(f"../../{_place(entry.parent)}/{entry.name}")
    else:
        os.link(entry, handle, follow_symlinks=False)

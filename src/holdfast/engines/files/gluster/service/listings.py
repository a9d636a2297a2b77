"""List directories through the mount of a single brick, without disturbing entries that the brick is creating.

A brick creates an entry first, and sets its gfid (GlusterFS's ID for the entry) afterwards. A lookup through such a
mount in between gives the entry a random gfid (`posix_gfid_heal`). The bricks then disagree, and a directory fails
with an I/O error on all hosts. So a name is looked up only after the brick has listed it with a gfid.
"""

import errno
import os
from collections.abc import Collection
from functools import lru_cache
from pathlib import Path

# The inode number with which a brick lists an entry that has no gfid (`posix_fill_ino_from_gfid`).
NO_GFID_INODE = 2**64 - 1
CACHED_FOLDERS = 64


class Listings:
    """Recent listings of directories. Its methods raise OSError if a brick is unreachable."""

    def __init__(self) -> None:
        self._scan = lru_cache(CACHED_FOLDERS)(_scan)
        # Without this cache, the ancestors of a deep directory would displace each other's listings.
        self._may_enter = lru_cache(CACHED_FOLDERS)(self._check_levels)

    def may_look_up(self, root: Path, path: Path) -> bool:
        """Return whether the brick that is mounted at ``root`` has listed each level of a path with a gfid."""
        if not path.parts:
            return True
        return self._may_enter(root, path.parent) and self._scan(root / path.parent).get(path.name, False)

    def names(self, root: Path, folder: Path) -> Collection[str]:
        """Return the names in a directory of the brick at ``root``; none if it lacks the directory so far."""
        return self._scan(root / folder).keys() if self._may_enter(root, folder) else ()

    def _check_levels(self, root: Path, folder: Path) -> bool:
        for name in folder.parts:
            if not self._scan(root).get(name):
                return False
            root /= name
        return True


def _scan(folder: Path) -> dict[str, bool]:
    """Return whether each entry of a directory has a gfid, by name."""
    try:
        with os.scandir(folder) as children:
            return {child.name: child.inode() != NO_GFID_INODE for child in children}
    except OSError as error:
        if is_gone(error):
            return {}
        raise


def is_gone(error: OSError) -> bool:
    """Return whether an error means that an application has deleted, moved or replaced the path."""
    return error.errno in (errno.ENOENT, errno.ESTALE, errno.ENOTDIR, errno.ELOOP)

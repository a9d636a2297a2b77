"""A directory tree as a container leaves it in a volume, with several owners."""

import os
import stat
import subprocess
from pathlib import Path

import pytest

from holdfast.config.options.volumes import FIRST_ID

AS_ROOT = pytest.mark.skipif(os.geteuid() != 0, reason="only root can give files away")
# Debian 12's is too old: it maps only one range of IDs, and its `mount` cannot disable symlinks recursively.
WITH_UTIL_LINUX = pytest.mark.skipif(
    "--map-users <inneruid>" not in subprocess.getoutput("unshare --help"),
    reason="no recent util-linux on this computer",
)
# The mode and the owner in the container of each entry.
_ENTRIES = {
    ".": (stat.S_IFDIR | 0o755, 0),
    "git": (stat.S_IFDIR | 0o750, 1000),
    "git/empty": (stat.S_IFDIR | 0o700, 1000),
    "git/hook": (stat.S_IFREG | 0o755, 1000),
    "git/link": (stat.S_IFLNK, 1000),
    "ssh": (stat.S_IFDIR | 0o700, 0),
    "ssh/key": (stat.S_IFREG | 0o600, 0),
}


def make_tree(root: Path) -> None:
    """Create the tree at ``root``."""
    for name, (mode, owner) in _ENTRIES.items():
        path = root / name
        if stat.S_ISLNK(mode):
            path.symlink_to("/etc/hostname")
        else:
            path.mkdir(parents=True) if stat.S_ISDIR(mode) else path.write_text(name)
            path.chmod(stat.S_IMODE(mode))
        os.lchown(path, FIRST_ID + owner, FIRST_ID + owner)


def describe_tree(root: Path) -> dict[str, tuple[str, int, int, str]]:
    """Return the mode, the UID and GID in the container, and the contents or target of each entry."""
    entries = {}
    for path in (root, *root.rglob("*")):
        status = path.lstat()
        contents = str(path.readlink()) if path.is_symlink() else path.read_text() if path.is_file() else ""
        owner = (status.st_uid - FIRST_ID, status.st_gid - FIRST_ID)
        entries[str(path.relative_to(root))] = (stat.filemode(status.st_mode), *owner, contents)
    return entries

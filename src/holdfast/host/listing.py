"""List a folder's contents, and compute their checksums.

While an application is imported into the cluster, this module also runs on the application's old server. That server
may have Python 3.8, so the module uses no newer features, and imports nothing from Holdfast.
"""

from __future__ import annotations

import hashlib
import os
import stat
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import BinaryIO, NamedTuple

# The size that a listing gives for a directory.
DIRECTORY = -1
# Top-level entries with these prefixes are Holdfast's own files, and are not listed.
OWN_PREFIXES = (".import-", ".released")


class Entry(NamedTuple):
    """The size, mtime and ctime of a file or directory. A directory's times are 0, because imports ignore them."""

    size_bytes: int
    modified_s: int
    changed_ns: int


def list_folder(root: str) -> dict[str, Entry]:
    """Return the regular files and directories below ``root``, by relative path. Raises OSError."""
    entries = {}
    # The directories that remain to be listed, as relative paths that end in "/". "" stands for ``root``.
    prefixes = [""]
    while prefixes:
        prefix = prefixes.pop()
        for name, status in _list_directory(root, prefix):
            if stat.S_ISREG(status.st_mode):
                entries[name] = Entry(status.st_size, status.st_mtime_ns // 10**9, status.st_ctime_ns)
            elif stat.S_ISDIR(status.st_mode):
                entries[name] = Entry(DIRECTORY, 0, 0)
                prefixes.append(f"{name}/")
    return entries


def _list_directory(root: str, prefix: str) -> list[tuple[str, os.stat_result]]:
    """Return the relative path and stat result of each entry in a directory. Skip entries deleted meanwhile."""
    is_root = not prefix
    try:
        children = list(os.scandir(f"{root}/{prefix}"))
    except (FileNotFoundError, NotADirectoryError):
        if is_root:
            raise
        return []
    statuses = []
    for child in children:
        if is_root and child.name.startswith(OWN_PREFIXES):
            continue
        with suppress(FileNotFoundError):
            statuses.append((prefix + child.name, child.stat(follow_symlinks=False)))
    return statuses


def open_file(root: str, name: str) -> BinaryIO:
    """Open a regular file below ``root`` without following links. Raises FileNotFoundError if there is none."""
    descriptor = os.open(root, os.O_PATH)
    try:
        for part in name.split("/"):
            if part == ".." or not stat.S_ISDIR(os.fstat(descriptor).st_mode):
                raise FileNotFoundError(name)
            parent, descriptor = descriptor, os.open(part, os.O_PATH | os.O_NOFOLLOW, dir_fd=descriptor)
            os.close(parent)
        if not stat.S_ISREG(os.fstat(descriptor).st_mode):
            raise FileNotFoundError(name)
        return Path(f"/proc/self/fd/{descriptor}").open("rb")
    finally:
        os.close(descriptor)


def compute_digests(root: str, names: Iterable[str]) -> dict[str, str]:
    """Return the SHA-256 of each of the named files that exists and is a regular file. Raises OSError."""
    digests = {}
    for name in names:
        with suppress(FileNotFoundError), open_file(root, name) as file:
            digest = hashlib.sha256()
            while chunk := file.read(2**20):
                digest.update(chunk)
            digests[name] = digest.hexdigest()
    return digests

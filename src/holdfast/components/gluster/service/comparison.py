"""Comparing the bricks byte for byte while they are in use, and having the engine heal those that differ.

The engine notices only what a client has seen fail. It does not notice what a disk has lost or changed.
"""

import errno
import hashlib
import os
import stat
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from functools import lru_cache, partial
from itertools import islice, product
from pathlib import Path

from holdfast.host.waiting import FOREVER, polls

from .facts import INTERNAL
from .handles import remove_unfinished
from .healing import is_marked, mark_of

# Reading this attribute has the engine heal a file at once, also one in split-brain.
HEAL_SPLIT_BRAIN = "glusterfs.heal-sbrain"
# The counters of a mark: one change of the contents is missing, none of owner or mode, none of a directory.
LACKS_CONTENTS = bytes.fromhex("000000010000000000000000")
# Longer than the kernel remembers what it was told of a file.
PAUSE_S = 1.5
# A small file costs round trips, not work: so many are read at once, of so many at a time.
READERS, BATCH = 8, 256
# How often a file is healed in vain, and how often it may have changed again, before it is given up.
ATTEMPTS, CHANGES = 3, 5
# No file is given up sooner: a heal does nothing while a brick restarts, or self-heal has locked the file.
HEAL_TIMEOUT_S = 120.0
# Holes cost an application no room, and terabytes of them would take the scrub days. A file of at least this size
# that has data in less than this share of it, on every brick, is compared by its size only.
SPARSE_BYTES, SPARSE_SHARE = 2**20, 0.1


@dataclass(frozen=True, slots=True)
class Version:
    """What one brick has under a name. ``content``: the SHA-256 of a file, the target of a link, or an error."""

    kind: str
    size_bytes: int = 0
    content: str = ""


MISSING, PRESENT, DIRECTORY = Version("missing"), Version("present"), Version("directory")
# By the engine's name of each brick.
Versions = Mapping[str, Version]


@dataclass(frozen=True, slots=True)
class Mounts:
    """Each brick by itself, by the engine's name for it, and all of them through a client that heals.

    ``own``: the name of this server's brick, which is mounted without the engine. None of these mounts may follow
    links: an application makes them.
    """

    bricks: Mapping[str, Path]
    volume: Path
    own: str


def scrub(mounts: Mounts) -> tuple[list[str], list[str]]:
    """Compare everything and heal what differs; return the paths that were healed, and those that still differ.

    What the engine knew of already, such as the files that a server has missed, does not count as healed. A file that
    is being written differs too, so only one that differs in the same way twice is healed. Raises OSError when a
    brick goes out of reach.
    """
    attempts, changes = Counter[Path](), Counter[Path]()
    unknown, failed = set[Path](), set[Path]()
    found = differences(mounts, children(mounts, Path()))
    # No timeout of its own: each file is given up after `ATTEMPTS` or `CHANGES`.
    pauses = islice(polls(FOREVER, PAUSE_S), 1, None)
    while found:
        is_overdue = next(pauses) > HEAL_TIMEOUT_S
        before, found = found, differences(mounts, found)
        for path, versions in list(found.items()):
            if versions != before.get(path):
                changes[path] += 1
            elif attempts[path] >= ATTEMPTS and is_overdue:
                failed.add(path)
            else:
                known = is_known(mounts, path.parent if MISSING in versions.values() else path)
                if not known and not attempts[path]:
                    unknown.add(path)
                if [brick for brick, version in versions.items() if version != MISSING] == [mounts.own]:
                    remove_unfinished(mounts.bricks[mounts.own] / path)
                heal(mounts, path, outvoted(versions) if attempts[path] and not known else ())
                attempts[path] += 1
            if path in failed or changes[path] > CHANGES:
                del found[path]
    return sorted(map(str, unknown - failed)), sorted(map(str, failed))


def is_known(mounts: Mounts, path: Path) -> bool:
    """Tell whether the engine has marked a file or directory as one that some brick lacks a change of."""
    marks = set(map(mark_of, mounts.bricks))
    with suppress(OSError):
        return any(is_marked(top / path, marks) for top in mounts.bricks.values())
    return False


def outvoted(versions: Versions) -> list[str]:
    """Return the bricks of a file whose contents differ from those of a majority.

    None where sizes differ: a power cut can only shorten a file, so the engine takes the longest.
    """
    ((common, votes),) = Counter(versions.values()).most_common(1)
    sizes = {each.size_bytes for each in versions.values()}
    if common.kind != "file" or 2 * votes <= len(versions) or len(sizes) > 1:
        return []
    return [brick for brick, version in versions.items() if version != common]


def heal(mounts: Mounts, path: Path, wrong: Collection[str]) -> None:
    """Have the engine heal a file, after telling it which bricks are wrong, if any."""
    # It answers with an error also when it has healed; the next comparison tells.
    with suppress(OSError):
        for right, brick in product(mounts.bricks.keys() - wrong, wrong):
            os.setxattr(mounts.bricks[right] / path, mark_of(brick), LACKS_CONTENTS, follow_symlinks=False)
        os.getxattr(mounts.volume / path, HEAL_SPLIT_BRAIN, follow_symlinks=False)


def differences(mounts: Mounts, paths: Iterable[Path]) -> dict[Path, Versions]:
    """Return what differs among these paths and below them."""
    found, left = dict[Path, Versions](), list(paths)
    look = partial(_versions, mounts, lru_cache(maxsize=64)(_names))
    with ThreadPoolExecutor(READERS) as pool:
        while left:
            batch, left = left[-BATCH:], left[:-BATCH]
            for path, versions in zip(batch, pool.map(look, batch), strict=True):
                distinct = set(versions.values())
                if distinct == {DIRECTORY}:
                    left += children(mounts, path)
                elif len(distinct) > 1 or distinct.pop().kind == "unreadable":
                    found[path] = versions
    return found


def children(mounts: Mounts, folder: Path) -> list[Path]:
    """Return what any brick has in a directory, but for the engine's own."""
    names = {name for top in mounts.bricks.values() for name in _names(top / folder)}
    return [folder / name for name in sorted(names) if folder.parts or not name.startswith(INTERNAL)]


def _names(folder: Path) -> frozenset[str]:
    try:
        return frozenset(each.name for each in folder.iterdir())
    except OSError as error:
        if _is_gone(error):
            return frozenset()
        raise


def _versions(mounts: Mounts, listed: Callable[[Path], frozenset[str]], path: Path) -> Versions:
    there = {brick: path.name in listed(top / path.parent) for brick, top in mounts.bricks.items()}
    if not all(there.values()):
        return {brick: PRESENT if has else MISSING for brick, has in there.items()}
    # All bricks first: a file whose creation was cut off has no id yet, and must get the same one on each.
    whole = _version(mounts.volume / path, read=False)
    if whole.kind in ("missing", "unreadable"):
        return dict.fromkeys(mounts.bricks, whole)
    read = not all(_is_sparse(top / path) for top in mounts.bricks.values())
    return {brick: _version(top / path, read) for brick, top in mounts.bricks.items()}


def _is_sparse(path: Path) -> bool:
    with suppress(OSError):
        found = path.lstat()
        return found.st_size >= SPARSE_BYTES and found.st_blocks * 512 < found.st_size * SPARSE_SHARE
    return False


def _version(path: Path, read: bool = True) -> Version:
    size_bytes = 0
    try:
        found = path.lstat()
        size_bytes = found.st_size
        if stat.S_ISDIR(found.st_mode):
            return DIRECTORY
        if stat.S_ISLNK(found.st_mode):
            return Version("link", content=str(path.readlink()))
        if not stat.S_ISREG(found.st_mode):
            return PRESENT
        if not read:
            return Version("file", size_bytes)
        with os.fdopen(os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_NOFOLLOW), "rb") as file:
            return Version("file", size_bytes, hashlib.file_digest(file, "sha256").hexdigest())
    except OSError as error:
        if error.errno == errno.ENOTCONN:
            raise
        return MISSING if _is_gone(error) else Version("unreadable", size_bytes, os.strerror(error.errno or 0))


def _is_gone(error: OSError) -> bool:
    """Tell whether an application has deleted, moved or replaced what was asked for."""
    return error.errno in (errno.ENOENT, errno.ESTALE, errno.ENOTDIR, errno.ELOOP)

"""Comparing the bricks byte for byte while they are in use, and having the engine heal those that differ.

The engine notices only what a client has seen fail. It does not notice what a disk has lost or changed.
"""

import errno
import hashlib
import os
import stat
import time
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import lru_cache
from itertools import islice
from pathlib import Path

from holdfast.host import files
from holdfast.host.waiting import FOREVER, polls

from . import handles
from .facts import INTERNAL
from .healing import Pending, is_marked, mark_of
from .preserving import preserve

# Reading this attribute has the engine heal a file at once, also one in split-brain.
HEAL_SPLIT_BRAIN = "glusterfs.heal-sbrain"
LACKS_CONTENTS = Pending(data=1).pack()
# Longer than the kernel remembers what it was told of a file.
PAUSE_S = 1.5
# A small file costs round trips, not work: so many are read at once, of so many at a time.
READERS, BATCH = 8, 256
# A scrub of all files has fewer readers, and each rests so many times as long as a file has taken. So it slows down
# when customers keep the servers busy.
THROTTLED_READERS, REST_FACTOR = 2, 1.0
# So many differences are held in memory, and healed before the comparison goes on.
MAX_DIFFERENCES = 10_000
# How often a file is healed in vain, and how often it may have changed again, before it is given up.
ATTEMPTS, CHANGES = 3, 5
# No file is given up sooner: a heal does nothing while a brick restarts, or self-heal has locked the file.
HEAL_TIMEOUT_S = 120.0
# Holes cost an application no room, and terabytes of them would take the scrub days. A file of at least this size
# that has data in less than this share of it, on every brick, is compared by its size only.
SPARSE_BYTES, SPARSE_SHARE = 2**20, 0.1


@dataclass(frozen=True, slots=True)
class Version:
    """What one brick has under a name. ``content``: the SHA-256 of a file, the target of a link, or an error.

    ``permissions``: mode, user and group.
    """

    kind: str
    size_bytes: int = 0
    content: str = ""
    permissions: tuple[int, ...] = ()


MISSING, PRESENT = Version("missing"), Version("present")
# By the engine's name of each brick.
Versions = Mapping[str, Version]


@dataclass(frozen=True, slots=True)
class Mounts:
    """Each brick by itself, by the engine's name for it, and all of them through a client that heals.

    ``own``: the name of this server's brick, which is mounted without the engine; ``folder``: where it is on the
    disk. None of these mounts may follow links: an application makes them.
    """

    bricks: Mapping[str, Path]
    volume: Path
    own: str
    folder: Path


def scrub(mounts: Mounts, paths: Iterable[Path] | None = None) -> tuple[list[str], list[str]]:
    """Compare and heal these paths, or everything at a throttled pace. Returns and raises as `settle`."""
    is_full = paths is None
    found = _compare(mounts, children(mounts, Path()) if paths is None else paths, descend=is_full, throttle=is_full)
    healed, failed = set[str](), set[str]()
    while batch := dict(islice(found, MAX_DIFFERENCES)):
        batch_healed, batch_failed = settle(mounts, batch)
        healed |= batch_healed
        failed |= batch_failed
    return sorted(healed), sorted(failed)


def settle(mounts: Mounts, found: dict[Path, Versions]) -> tuple[set[str], set[str]]:
    """Heal differences; return the paths that were healed, and those that still differ.

    What the engine knew of already, such as the files that a server has missed, does not count as healed. A file that
    is being written differs too, so only one that differs in the same way twice is healed. Raises OSError when a
    brick goes out of reach.
    """
    attempts, changes = Counter[Path](), Counter[Path]()
    unknown, failed = set[Path](), set[Path]()
    preserved = dict[Path, Versions]()
    # No timeout of its own: each file is given up after `ATTEMPTS` or `CHANGES`.
    pauses = islice(polls(FOREVER, PAUSE_S), 1, None)
    while found:
        is_overdue = next(pauses) > HEAL_TIMEOUT_S
        before, found = found, differences(mounts, found)
        due = dict[Path, Versions]()
        for path, versions in list(found.items()):
            if versions != before.get(path):
                changes[path] += 1
            elif attempts[path] >= ATTEMPTS and is_overdue:
                failed.add(path)
            else:
                if not attempts[path] and not is_known(mounts, path, versions):
                    unknown.add(path)
                due[path] = versions
                attempts[path] += 1
            if path in failed or changes[path] > CHANGES:
                del found[path]
        repair(mounts, due, preserved)
    return set(map(str, unknown - failed)), set(map(str, failed))


def repair(mounts: Mounts, due: Mapping[Path, Versions], preserved: dict[Path, Versions]) -> None:
    """Have the majority's version replace the other one, once that is in the quarantine. Raises OSError.

    ``preserved``: the differences whose losers are there already; it is updated.
    """
    losers = dict[Path, list[str]]()
    own = mounts.bricks[mounts.own]
    for path, versions in due.items():
        holders = [brick for brick, version in versions.items() if version != MISSING]
        if holders == [mounts.own] and handles.is_unfinished(own / path):
            handles.remove(own, own / path)
        elif is_known(mounts, path, versions):
            heal(mounts, path)
        elif wrong := outvoted(versions):
            losers[path] = wrong
    copies = dict[str, tuple[Path, list[Path]]]()
    for path, wrong in losers.items():
        for brick in wrong:
            if _has_contents(due[path][brick]) and preserved.get(path) != due[path]:
                copies.setdefault(brick, (mounts.bricks[brick], []))[1].append(path)
    if preserve(mounts.folder, copies):
        preserved.update({path: due[path] for path in losers})
    # The copies took time, in which an application may have written. Removals come first: a directory whose rename
    # was cut off cannot have both names.
    current = differences(mounts, losers, descend=False)
    for path in sorted(losers, key=lambda path: due[path][losers[path][0]] == MISSING):
        versions = due[path]
        is_safe = preserved.get(path) == versions or not any(_has_contents(versions[brick]) for brick in losers[path])
        if is_safe and current.get(path) == versions and not is_known(mounts, path, versions):
            overrule(mounts, path, versions, losers[path])


def _has_contents(version: Version) -> bool:
    return version == PRESENT or version.kind == "link" or (version.kind == "file" and version.size_bytes > 0)


def is_known(mounts: Mounts, path: Path, versions: Versions) -> bool:
    """Tell whether the engine has marked a difference, and so knows better than a vote. Raises OSError."""
    marked_path = path.parent if MISSING in versions.values() else path
    marks = set(map(mark_of, mounts.bricks))
    readable = [top for brick, top in mounts.bricks.items() if versions[brick].kind != "unreadable"]
    try:
        return not readable or any(is_marked(top / marked_path, marks) for top in readable)
    except OSError as error:
        if _is_gone(error):
            return True
        raise


def outvoted(versions: Versions) -> list[str]:
    """Return the bricks whose version differs from that of a majority; none if there is no majority.

    Empty files outvote no contents: disks that lose their caches in one power cut agree on those.
    """
    ((common, votes),) = Counter(versions.values()).most_common(1)
    if common.kind == "unreadable" or 2 * votes <= len(versions):
        return []
    filled = [version for version in versions.values() if version.kind == "file" and version.size_bytes]
    if common.kind == "file" and not common.size_bytes and filled:
        common = filled[0]
    return [brick for brick, version in versions.items() if version != common]


def overrule(mounts: Mounts, path: Path, versions: Versions, wrong: Collection[str]) -> None:
    """Give the wrong bricks the version of the others. The next comparison tells whether that has worked."""
    right = [brick for brick in versions if brick not in wrong]
    winner = versions[right[0]]
    with suppress(OSError):
        for brick in wrong:
            top = mounts.bricks[brick]
            if winner == MISSING and brick == mounts.own:
                handles.remove(top, top / path)
            elif winner == MISSING:
                files.discard(top / path)
            elif winner.permissions and replace(versions[brick], permissions=winner.permissions) == winner:
                mode, user, group = winner.permissions
                os.lchown(top / path, user, group)
                (top / path).chmod(stat.S_IMODE(mode))
            elif winner.kind == "file" and versions[brick] != MISSING:
                for source in right:
                    os.setxattr(mounts.bricks[source] / path, mark_of(brick), LACKS_CONTENTS, follow_symlinks=False)
        heal(mounts, path)


def heal(mounts: Mounts, path: Path) -> None:
    """Have the engine heal an entry by its marks. Without any, it creates what is missing and takes the longest."""
    # It answers with an error also when it has healed; the next comparison tells.
    with suppress(OSError):
        os.getxattr(mounts.volume / path, HEAL_SPLIT_BRAIN, follow_symlinks=False)


def differences(mounts: Mounts, paths: Iterable[Path], descend: bool = True) -> dict[Path, Versions]:
    """Return what differs among these paths, and with ``descend`` below them."""
    return dict(_compare(mounts, paths, descend, throttle=False))


def _compare(mounts: Mounts, paths: Iterable[Path], descend: bool, throttle: bool) -> Iterator[tuple[Path, Versions]]:
    """Yield what differs. Depth first, and a directory is listed only in its turn: so few names are in memory."""
    listed = lru_cache(maxsize=64)(_names)

    def look(path: Path) -> Versions:
        begun = time.monotonic()
        versions = _versions(mounts, listed, path)
        if throttle:
            time.sleep((time.monotonic() - begun) * REST_FACTOR)
        return versions

    left = [iter(paths)]
    with ThreadPoolExecutor(THROTTLED_READERS if throttle else READERS) as pool:
        while left:
            batch = list(islice(left[-1], BATCH))
            if not batch:
                left.pop()
            for path, versions in zip(batch, pool.map(look, batch), strict=True):
                distinct = set(versions.values())
                if descend and all(version.kind == "directory" for version in distinct):
                    left.append(children(mounts, path))
                if len(distinct) > 1 or distinct.pop().kind == "unreadable":
                    yield path, versions


def children(mounts: Mounts, folder: Path, only_uneven: bool = False) -> Iterator[Path]:
    """Yield what any brick has in a directory, but for the engine's own. ``only_uneven``: and some brick lacks."""
    holders = Counter(name for top in mounts.bricks.values() for name in _names(top / folder))
    for name in sorted(holders):
        if (folder.parts or not name.startswith(INTERNAL)) and not (
            only_uneven and holders[name] == len(mounts.bricks)
        ):
            yield folder / name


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
        size_bytes, permissions = found.st_size, (found.st_mode, found.st_uid, found.st_gid)
        if stat.S_ISDIR(found.st_mode):
            return Version("directory", permissions=permissions)
        if stat.S_ISLNK(found.st_mode):
            return Version("link", content=str(path.readlink()))
        if not stat.S_ISREG(found.st_mode):
            return PRESENT
        if not read:
            return Version("file", size_bytes, permissions=permissions)
        with os.fdopen(os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_NOFOLLOW), "rb") as file:
            return Version("file", size_bytes, hashlib.file_digest(file, "sha256").hexdigest(), permissions)
    except OSError as error:
        if error.errno == errno.ENOTCONN:
            raise
        return MISSING if _is_gone(error) else Version("unreadable", size_bytes, os.strerror(error.errno or 0))


def _is_gone(error: OSError) -> bool:
    """Tell whether an application has deleted, moved or replaced what was asked for."""
    return error.errno in (errno.ENOENT, errno.ESTALE, errno.ENOTDIR, errno.ELOOP)

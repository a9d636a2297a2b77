"""Scrub the bricks: compare them byte for byte while they are in use, and make GlusterFS heal the differences.

GlusterFS notices only operations that failed for a client. It does not notice data that a disk has lost or changed.
In a scrub, the bricks vote on each difference: the version of the majority wins, and the bricks with another version
are the losers. A *mark* is the extended attribute by which GlusterFS records that a brick has missed a change (see
`healing.py`).
"""

import errno
import hashlib
import os
import stat
import time
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, replace
from itertools import islice
from pathlib import Path

from holdfast.host import files
from holdfast.host.waiting import FOREVER, polls

from . import handles
from .facts import INTERNAL_PREFIX
from .healing import PendingCounters, is_marked, mark_of
from .listings import Listings, is_gone
from .preserving import copy_to_quarantine

# Reading this attribute makes GlusterFS heal a file at once, even in split-brain.
HEAL_SPLIT_BRAIN = "glusterfs.heal-sbrain"
MISSING_CONTENTS_MARK = PendingCounters(data=1).pack()
# The pause between two comparisons of a file. It outlasts the kernel's cache of the file's attributes.
PAUSE_S = 1.5
# Reading a small file is mostly waiting for round trips, so several threads read files, in batches.
READERS, BATCH_SIZE = 8, 256
# A full scrub has fewer readers. After each file, a reader sleeps for the reading time multiplied by REST_FACTOR,
# so the scrub slows down when applications keep the servers busy.
THROTTLED_READERS, REST_FACTOR = 2, 1.0
# At most this many differences are held in memory. They are healed before the comparison continues.
MAX_DIFFERENCES = 10_000
# A file is given up after MAX_ATTEMPTS failed heals, or after it has changed more than MAX_CHANGES times.
MAX_ATTEMPTS, MAX_CHANGES = 3, 5
# Heals are retried for at least this long, because a heal has no effect while a brick is restarting or while the
# self-heal daemon has locked the file.
HEAL_TIMEOUT_S = 120.0
# Sparse files cost an application no disk space, but reading terabytes of holes would take days. So a file is
# compared only by its size if it has at least SPARSE_BYTES, and less than SPARSE_SHARE of it is allocated.
SPARSE_BYTES, SPARSE_SHARE = 2**20, 0.1


@dataclass(frozen=True, slots=True)
class Version:
    """One brick's version of a path.

    - ``kind``: "file", "directory", "link", "unreadable", or the kind of `MISSING` or `PRESENT`.
    - ``content``: the SHA-256 of a file, the target of a link, or an error message.
    - ``permissions``: the mode, the user and the group.
    """

    kind: str
    size_bytes: int = 0
    content: str = ""
    permissions: tuple[int, ...] = ()


# PRESENT stands for an entry that is not examined further: a special file, or an entry that another brick lacks.
MISSING, PRESENT = Version("missing"), Version("present")
# An entry that some brick has listed without a gfid. The next comparison reads it.
UNFINISHED = Version("unreadable", content="no gfid")
# The versions of one path, keyed by GlusterFS's name for each brick.
Versions = Mapping[str, Version]


@dataclass(frozen=True, slots=True)
class Mounts:
    """The mounts that a scrub reads. None of them may follow links, because applications can create links.

    - ``bricks``: a separate mount of each brick, by GlusterFS's name for the brick.
    - ``volume``: a mount of the whole volume, through a client that can heal files.
    - ``local_brick``: the name of this server's brick, which is mounted without GlusterFS.
    - ``local_brick_path``: the path of that brick on the disk.
    """

    bricks: Mapping[str, Path]
    volume: Path
    local_brick: str
    local_brick_path: Path


def scrub(mounts: Mounts, paths: Iterable[Path], throttle: bool = False) -> tuple[list[str], list[str]]:
    """Compare and heal ``paths``.

    Returns the paths that were healed, and those that still differ. Raises OSError if a brick becomes unreachable.
    """
    differences = _compare(mounts, paths, descend=False, throttle=throttle)
    healed_paths, failed_paths = set[str](), set[str]()
    while batch := dict(islice(differences, MAX_DIFFERENCES)):
        batch_healed, batch_failed = heal_differences(mounts, batch)
        healed_paths |= batch_healed
        failed_paths |= batch_failed
    return sorted(healed_paths), sorted(failed_paths)


def heal_differences(mounts: Mounts, differences: dict[Path, Versions]) -> tuple[set[str], set[str]]:
    """Heal differences; return the paths that were healed, and those that still differ.

    Paths that GlusterFS had already marked, such as files that a server has missed, are not reported as healed.

    While an application writes a file, the bricks differ without any damage. A file is therefore healed only if two
    comparisons in a row find the same versions. Raises OSError when a brick becomes unreachable.
    """
    attempts, changes = Counter[Path](), Counter[Path]()
    unmarked_paths, failed_paths = set[Path](), set[Path]()
    quarantined = dict[Path, Versions]()
    # The loop needs no timeout, because each file is given up after `MAX_ATTEMPTS` or `MAX_CHANGES`.
    # `polls` yields once before its first pause, so that value is skipped.
    elapsed_times_s = islice(polls(FOREVER, PAUSE_S), 1, None)
    while differences:
        is_overdue = next(elapsed_times_s) > HEAL_TIMEOUT_S
        previous_differences, differences = differences, find_differences(mounts, differences)
        to_repair = dict[Path, Versions]()
        for path, versions in list(differences.items()):
            if versions != previous_differences.get(path):
                changes[path] += 1
            elif attempts[path] >= MAX_ATTEMPTS and is_overdue:
                failed_paths.add(path)
            else:
                if not attempts[path] and not is_marked_by_gluster(mounts, path, versions):
                    unmarked_paths.add(path)
                to_repair[path] = versions
                attempts[path] += 1
            if path in failed_paths or changes[path] > MAX_CHANGES:
                del differences[path]
        repair(mounts, to_repair, quarantined)
    return set(map(str, unmarked_paths - failed_paths)), set(map(str, failed_paths))


def repair(mounts: Mounts, to_repair: Mapping[Path, Versions], quarantined: dict[Path, Versions]) -> None:
    """Save the outvoted versions in the quarantine folder, then replace them with the majority's. Raises OSError.

    ``quarantined``: the differences whose losing versions are already in the quarantine; updated in place.
    """
    losers = dict[Path, list[str]]()
    local_mount = mounts.bricks[mounts.local_brick]
    for path, versions in to_repair.items():
        holders = [brick for brick, version in versions.items() if version != MISSING]
        if holders == [mounts.local_brick] and handles.is_unfinished(local_mount / path):
            handles.remove(local_mount, local_mount / path)
        elif is_marked_by_gluster(mounts, path, versions):
            heal(mounts, path)
        elif losing_bricks := find_outvoted_bricks(versions):
            losers[path] = losing_bricks
    to_quarantine = dict[str, tuple[Path, list[Path]]]()
    for path, losing_bricks in losers.items():
        for brick in losing_bricks:
            if _has_contents(to_repair[path][brick]) and quarantined.get(path) != to_repair[path]:
                _mount, paths = to_quarantine.setdefault(brick, (mounts.bricks[brick], []))
                paths.append(path)
    if copy_to_quarantine(mounts.local_brick_path, to_quarantine):
        quarantined.update({path: to_repair[path] for path in losers})
    # Compare again, because an application may have written while the files were copied to the quarantine.
    current_differences = find_differences(mounts, losers, descend=False)
    # Paths that a loser lacks come last. If the rename of a directory was interrupted, the old name must be removed
    # before the new one is created, because a directory cannot have two names.
    for path in sorted(losers, key=lambda path: to_repair[path][losers[path][0]] == MISSING):
        versions = to_repair[path]
        is_safe_to_overwrite = quarantined.get(path) == versions or not any(
            _has_contents(versions[brick]) for brick in losers[path]
        )
        if (
            is_safe_to_overwrite
            and current_differences.get(path) == versions
            and not is_marked_by_gluster(mounts, path, versions)
        ):
            overwrite_losers(mounts, path, versions, losers[path])


def _has_contents(version: Version) -> bool:
    return version == PRESENT or version.kind == "link" or (version.kind == "file" and version.size_bytes > 0)


def is_marked_by_gluster(mounts: Mounts, path: Path, versions: Versions) -> bool:
    """Return whether GlusterFS has marked a difference. Its marks take precedence over a vote. Raises OSError."""
    marked_path = path.parent if MISSING in versions.values() else path
    marks = set(map(mark_of, mounts.bricks))
    readable_roots = [root for brick, root in mounts.bricks.items() if versions[brick].kind != "unreadable"]
    try:
        return not readable_roots or any(is_marked(root / marked_path, marks) for root in readable_roots)
    except OSError as error:
        if is_gone(error):
            return True
        raise


def find_outvoted_bricks(versions: Versions) -> list[str]:
    """Return the bricks whose version differs from that of a majority; none if there is no majority.

    If the majority has an empty file and another brick has contents, the majority loses instead. Two disks that lose
    their caches in the same power cut can both be left with an empty file.
    """
    winning_version, votes = Counter(versions.values()).most_common(1)[0]
    if winning_version.kind == "unreadable" or 2 * votes <= len(versions):
        return []
    nonempty_versions = [version for version in versions.values() if version.kind == "file" and version.size_bytes]
    if winning_version.kind == "file" and not winning_version.size_bytes and nonempty_versions:
        winning_version = nonempty_versions[0]
    return [brick for brick, version in versions.items() if version != winning_version]


def overwrite_losers(mounts: Mounts, path: Path, versions: Versions, losing_bricks: Collection[str]) -> None:
    """Give the losing bricks the version of the others. The next comparison shows whether that has worked."""
    winning_bricks = [brick for brick in versions if brick not in losing_bricks]
    winner = versions[winning_bricks[0]]
    with suppress(OSError):
        for brick in losing_bricks:
            root = mounts.bricks[brick]
            if winner == MISSING and brick == mounts.local_brick:
                handles.remove(root, root / path)
            elif winner == MISSING:
                files.discard(root / path)
            elif winner.permissions and replace(versions[brick], permissions=winner.permissions) == winner:
                # Only the permissions differ.
                mode, user, group = winner.permissions
                os.lchown(root / path, user, group)
                (root / path).chmod(stat.S_IMODE(mode))
            elif winner.kind == "file" and versions[brick] != MISSING:
                for source in winning_bricks:
                    os.setxattr(
                        mounts.bricks[source] / path, mark_of(brick), MISSING_CONTENTS_MARK, follow_symlinks=False
                    )
        heal(mounts, path)


def heal(mounts: Mounts, path: Path) -> None:
    """Make GlusterFS heal an entry according to its marks.

    If there are no marks, GlusterFS creates the missing copies, and replaces shorter copies with the longest one.
    """
    # The call fails even after a successful heal; the next comparison shows the result.
    with suppress(OSError):
        os.getxattr(mounts.volume / path, HEAL_SPLIT_BRAIN, follow_symlinks=False)


def find_differences(mounts: Mounts, paths: Iterable[Path], descend: bool = True) -> dict[Path, Versions]:
    """Return the versions of the paths that differ. With ``descend``, directories are compared recursively."""
    return dict(_compare(mounts, paths, descend, throttle=False))


def _compare(mounts: Mounts, paths: Iterable[Path], descend: bool, throttle: bool) -> Iterator[tuple[Path, Versions]]:
    """Yield the differences. Walks depth first and lists directories lazily, to keep few names in memory."""
    listings = Listings()

    def read_versions(path: Path) -> Versions:
        started_at = time.monotonic()
        versions = _read_versions(mounts, listings, path)
        if throttle:
            rest_after_reading(started_at)
        return versions

    stack = [iter(paths)]
    with ThreadPoolExecutor(THROTTLED_READERS if throttle else READERS) as pool:
        while stack:
            batch = list(islice(stack[-1], BATCH_SIZE))
            if not batch:
                stack.pop()
            for path, versions in zip(batch, pool.map(read_versions, batch), strict=True):
                distinct_versions = set(versions.values())
                if descend and all(version.kind == "directory" for version in distinct_versions):
                    stack.append(list_children(mounts, listings, path))
                if len(distinct_versions) > 1 or distinct_versions.pop().kind == "unreadable":
                    yield path, versions


def rest_after_reading(started_at: float) -> None:
    """Throttle a reader that began with its last entry at ``started_at`` (`time.monotonic`)."""
    time.sleep((time.monotonic() - started_at) * REST_FACTOR)


def list_children(mounts: Mounts, listings: Listings, folder: Path, only_missing: bool = False) -> Iterator[Path]:
    """Yield the paths that any brick has in a directory, except GlusterFS's internal ones.

    With ``only_missing``, yield only the paths that at least one brick lacks.
    """
    brick_counts = Counter(name for root in mounts.bricks.values() for name in listings.names(root, folder))
    for name in sorted(brick_counts):
        is_internal = not folder.parts and name.startswith(INTERNAL_PREFIX)
        is_everywhere = brick_counts[name] == len(mounts.bricks)
        if not is_internal and not (only_missing and is_everywhere):
            yield folder / name


def _read_versions(mounts: Mounts, listings: Listings, path: Path) -> Versions:
    is_present = {brick: path.name in listings.names(root, path.parent) for brick, root in mounts.bricks.items()}
    if not all(is_present.values()):
        # There is no vote below a directory that a brick lacks. GlusterFS marks only the top of a tree that it has
        # yet to copy, so two new bricks would outvote the only one that has the files.
        if not _is_folder_everywhere(mounts, listings, path.parent):
            return dict.fromkeys(mounts.bricks, MISSING)
        return {brick: PRESENT if exists else MISSING for brick, exists in is_present.items()}
    # Look the path up through the volume first. A file whose creation was interrupted has no gfid yet, and only this
    # lookup gives it the same gfid on all bricks.
    volume_version = read_version(mounts.volume / path, with_contents=False)
    if volume_version.kind in ("missing", "unreadable"):
        return dict.fromkeys(mounts.bricks, volume_version)
    if not all(listings.may_look_up(root, path) for root in mounts.bricks.values()):
        return dict.fromkeys(mounts.bricks, UNFINISHED)
    with_contents = not all(is_sparse(root / path) for root in mounts.bricks.values())
    return {brick: read_version(root / path, with_contents) for brick, root in mounts.bricks.items()}


def _is_folder_everywhere(mounts: Mounts, listings: Listings, path: Path) -> bool:
    if not all(listings.may_look_up(root, path) for root in mounts.bricks.values()):
        return False
    roots = (*mounts.bricks.values(), mounts.volume)
    return all(read_version(root / path, with_contents=False).kind == "directory" for root in roots)


def is_sparse(path: Path) -> bool:
    """Return whether a file has so many holes that only its size is compared."""
    with suppress(OSError):
        status = path.lstat()
        return status.st_size >= SPARSE_BYTES and status.st_blocks * 512 < status.st_size * SPARSE_SHARE
    return False


def read_version(path: Path, with_contents: bool = True) -> Version:
    """Return the version at a path, whose last name is not followed. Raises OSError if its brick is unreachable."""
    size_bytes = 0
    try:
        status = path.lstat()
        size_bytes, permissions = status.st_size, (status.st_mode, status.st_uid, status.st_gid)
        if stat.S_ISDIR(status.st_mode):
            return Version("directory", permissions=permissions)
        if stat.S_ISLNK(status.st_mode):
            return Version("link", content=str(path.readlink()))
        if not stat.S_ISREG(status.st_mode):
            return PRESENT
        if not with_contents:
            return Version("file", size_bytes, permissions=permissions)
        with os.fdopen(os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_NOFOLLOW), "rb") as file:
            return Version("file", size_bytes, hashlib.file_digest(file, "sha256").hexdigest(), permissions)
    except OSError as error:
        if error.errno == errno.ENOTCONN:
            raise
        return MISSING if is_gone(error) else Version("unreadable", size_bytes, os.strerror(error.errno or 0))

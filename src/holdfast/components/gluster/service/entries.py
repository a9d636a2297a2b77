"""Read the metadata of this server's brick directly from its disk, bypassing the engine."""

import errno
import os
import stat
import struct
import time
import uuid
import zlib
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path

from .facts import INTERNAL_PREFIX
from .handles import gfid_of, handle_of
from .healing import DIRTY, MARK_PREFIX, PendingCounters

ROOT_GFID = str(uuid.UUID(int=1))
# `posix_mdata_disk_t`. It begins with the time of the last change, which the client sends to all bricks.
TIMES_XATTR, CHANGE_TIME = "trusted.glusterfs.mdata", struct.Struct(">9xQQ")
PENDING_NAMES = f"{INTERNAL_PREFIX}/indices/entry-changes"
# The brick process rewrites it twice a minute.
HEALTH_CHECK = f"{INTERNAL_PREFIX}/health_check"
# No path within PATH_MAX is deeper.
MAX_DEPTH = 2048


@dataclass(frozen=True, slots=True)
class Entry:
    """One brick's version of a file, link or directory.

    ``changed_ns``: the engine's ctime, which never decreases and which no application can set; 0 if unknown.
    ``metadata``: mode, owner and user attributes. ``size_bytes``: of a regular file, else None. ``children``: name →
    gfid for a directory, else None. ``marks``: the changes that other bricks lack, by the engine's brick name.
    ``pending_names``: the children that those marks refer to.
    """

    gfid: str
    changed_ns: int
    metadata: str
    size_bytes: int | None = None
    children: Mapping[str, str] | None = None
    marks: Mapping[str, PendingCounters] = field(default_factory=dict)
    pending_names: frozenset[str] = frozenset()


@contextmanager
def skip_if_gone() -> Iterator[None]:
    """Skip an entry that was deleted meanwhile, has no gfid yet, or lies deeper than the engine can reach."""
    try:
        yield
    except OSError as error:
        if error.errno not in (errno.ENOENT, errno.ENOTDIR, errno.ELOOP, errno.ENODATA, errno.ENAMETOOLONG):
            raise


def read_entry(brick: Path, path: Path) -> Entry:
    """Return the entry at a path in a brick. Raises OSError."""
    gfid, status = gfid_of(path), path.lstat()
    names = sorted(os.listxattr(path, follow_symlinks=False))
    attributes = {name: os.getxattr(path, name, follow_symlinks=False) for name in names}
    seconds, nanoseconds = CHANGE_TIME.unpack_from(attributes[TIMES_XATTR]) if TIMES_XATTR in attributes else (0, 0)
    user_attributes = ascii([(name, attributes[name]) for name in names if name.startswith("user.")])
    marks = {
        name.removeprefix(MARK_PREFIX): PendingCounters.unpack(counters)
        for name, counters in attributes.items()
        if name.startswith(MARK_PREFIX) and name != DIRTY and any(counters)
    }
    return Entry(
        gfid=gfid,
        changed_ns=seconds * 10**9 + nanoseconds,
        metadata=f"{status.st_mode:o} {status.st_uid}:{status.st_gid} {zlib.crc32(user_attributes.encode())}",
        size_bytes=status.st_size if stat.S_ISREG(status.st_mode) else None,
        children=_read_children(brick, path) if stat.S_ISDIR(status.st_mode) else None,
        marks=marks,
        pending_names=frozenset(
            link.name for link in (_list_folder(brick, brick / PENDING_NAMES / gfid) if marks else ())
        ),
    )


def walk(brick: Path) -> Iterator[tuple[str, float]]:
    """Yield every path of a brick with its ctime on this disk (Unix time). Follows no link. Raises OSError."""
    yield str(brick), brick.stat().st_ctime
    folders = [brick]
    while folders:
        for child in _list_folder(brick, folders.pop()):
            with skip_if_gone():
                yield child.path, child.stat(follow_symlinks=False).st_ctime
                if child.is_dir(follow_symlinks=False):
                    folders.append(Path(child))


def last_served_at(brick: Path) -> float:
    """Return when a brick was last in service (Unix time); 0 if that is unknown."""
    with suppress(FileNotFoundError):
        if (served_at := (brick / HEALTH_CHECK).stat().st_mtime) <= time.time():
            return served_at
    return 0.0


def locate(brick: Path, gfid: str) -> Path:
    """Return the path of a directory, or the handle of anything else. Raises FileNotFoundError, OSError."""
    with skip_if_gone():
        if gfid_of(handle := handle_of(brick, gfid)) == gfid:
            return handle
    # A directory's handle is a link to "HANDLE OF ITS PARENT/NAME". The kernel would follow only 40 of them.
    ancestor, names = gfid, list[str]()
    while ancestor != ROOT_GFID and len(names) < MAX_DEPTH:
        ancestor, name = handle_of(brick, ancestor).readlink().parts[-2:]
        names.insert(0, name)
    if gfid_of(folder := brick.joinpath(*names)) != gfid:
        raise FileNotFoundError(errno.ENOENT, f"no entry has the gfid {gfid}")
    return folder


def _list_folder(brick: Path, folder: Path) -> Iterator[os.DirEntry[str]]:
    with skip_if_gone(), os.scandir(folder) as children:
        yield from (child for child in children if not (child.name.startswith(INTERNAL_PREFIX) and folder == brick))


def _read_children(brick: Path, folder: Path) -> dict[str, str]:
    gfids = {}
    for child in _list_folder(brick, folder):
        with skip_if_gone():
            gfids[child.name] = gfid_of(child.path)
    return gfids

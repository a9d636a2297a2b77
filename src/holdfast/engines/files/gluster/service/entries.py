"""Read the metadata of a brick's entries (files, links and directories) from its disk, bypassing GlusterFS."""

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
from .healing import DIRTY_XATTR, MARK_PREFIX, PendingCounters

ROOT_GFID = str(uuid.UUID(int=1))
# The attribute in which GlusterFS stores an entry's times (`posix_mdata_disk_t`). The first of these times is the
# ctime. The client sends the same ctime to all bricks.
TIMES_XATTR, CTIME_FORMAT = "trusted.glusterfs.mdata", struct.Struct(">9xQQ")
# For each directory, this index lists the children whose creation or removal another brick has missed.
PENDING_NAMES_INDEX = f"{INTERNAL_PREFIX}/indices/entry-changes"
# The brick process rewrites this file twice a minute.
HEALTH_CHECK_FILE = f"{INTERNAL_PREFIX}/health_check"
# No path that fits into PATH_MAX has more levels than this.
MAX_DEPTH = 2048


@dataclass(frozen=True, slots=True)
class Entry:
    """One brick's version of a file, link or directory.

    - ``gfid``: GlusterFS's ID for the entry, which is the same on all bricks.
    - ``changed_ns``: GlusterFS's ctime, which never decreases and which no application can set; 0 if unknown.
    - ``metadata``: the mode, the owner and a checksum of the user attributes.
    - ``size_bytes``: the size of a regular file; None for other entries.
    - ``children``: the gfid of each child of a directory, by name; None for other entries.
    - ``marks``: the changes to this entry that other bricks have missed, by GlusterFS's name for each such brick.
    - ``pending_names``: the names of the children whose creation or removal another brick has missed.
    """

    gfid: str
    changed_ns: int
    metadata: str
    size_bytes: int | None = None
    children: Mapping[str, str] | None = None
    marks: Mapping[str, PendingCounters] = field(default_factory=dict)
    pending_names: frozenset[str] = frozenset()

    def permissions(self) -> tuple[int, int, int]:
        """Return the mode, the user and the group. Raises ValueError."""
        mode, user, group, _checksum = self.metadata.replace(":", " ").split()
        return int(mode, 8), int(user), int(group)


@contextmanager
def skip_if_gone() -> Iterator[None]:
    """Skip an entry that was deleted meanwhile, has no gfid yet, or has a path that is too long."""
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
    seconds, nanoseconds = CTIME_FORMAT.unpack_from(attributes[TIMES_XATTR]) if TIMES_XATTR in attributes else (0, 0)
    user_attributes = ascii([(name, attributes[name]) for name in names if name.startswith("user.")])
    marks = {
        name.removeprefix(MARK_PREFIX): PendingCounters.unpack(counters)
        for name, counters in attributes.items()
        if name.startswith(MARK_PREFIX) and name != DIRTY_XATTR and any(counters)
    }
    pending_links = _list_folder(brick, brick / PENDING_NAMES_INDEX / gfid) if marks else ()
    return Entry(
        gfid=gfid,
        changed_ns=seconds * 10**9 + nanoseconds,
        metadata=f"{status.st_mode:o} {status.st_uid}:{status.st_gid} {zlib.crc32(user_attributes.encode())}",
        size_bytes=status.st_size if stat.S_ISREG(status.st_mode) else None,
        children=_read_children(brick, path) if stat.S_ISDIR(status.st_mode) else None,
        marks=marks,
        pending_names=frozenset(link.name for link in pending_links),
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
        if (served_at := (brick / HEALTH_CHECK_FILE).stat().st_mtime) <= time.time():
            return served_at
    return 0.0


def locate_entry(brick: Path, gfid: str) -> Path:
    """Return the path of the entry with the given gfid. Raises OSError, such as FileNotFoundError.

    The result is the real path of a directory, or for any other entry its handle: the hard link that GlusterFS keeps
    under the gfid (see `handles.py`).
    """
    with skip_if_gone():
        if gfid_of(handle := handle_of(brick, gfid)) == gfid:
            return handle
    # A directory's handle is a symbolic link to PARENT_HANDLE/NAME, so the handles form a chain up to the root. The
    # chain is resolved here, because the kernel follows at most 40 links.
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

"""The one place where files are made, replaced, moved and removed: durably, and through no link of a stranger.

**Durably.** When a function here returns, what it did survives a power cut; a cut before that leaves the old file or
the new one, never a part. A rename alone promises neither: it may reach the disk before the data, or not at all. So
the data is flushed first, then renamed, then the folder is flushed. On tmpfs all that costs nothing.

**Through no link.** A service may write into folders of its own, and so may foreign code that a build runs: at any
moment a name there can become a link that leads to /etc. So a path is opened one folder after the other, and what is
done to a name is done in the open folder. A link is followed only when it is root's own (or the caller's), in a
folder that nobody else may write: Debian has such (/var/run), and so has an administrator whose data is on another
disk. On the operator's computer all links are the operator's: there, pass ``path.resolve()``.
"""

import ctypes
import errno
import hashlib
import os
import pwd
import re
import shutil
import stat
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from io import BufferedReader
from pathlib import Path
from typing import IO, TextIO

from holdfast.host.errors import Failed

LINKS_MAX = 40
# What is not in its place yet is hidden and has no suffix, so that no `*.conf` or `*.json` finds it.
DRAFT = re.compile(r"\.holdfast-[0-9a-f]{12}")
# A draft of this age was left by a crash; a younger one may belong to another writer.
ABANDONED_S = 24 * 3600
# Where packages, users and units are written; each may be a file system of its own.
SYSTEM = tuple(map(Path, ("/boot", "/etc", "/usr", "/usr/local", "/var/cache", "/var/lib")))
# The operator's computer may have no O_PATH.
_HANDLE = getattr(os, "O_PATH", os.O_RDONLY | os.O_NONBLOCK)
_NEW = os.O_RDWR | os.O_CREAT | os.O_EXCL


class Refused(Failed, OSError):
    """A path leads through a link of a stranger, or to a thing of another kind."""


@contextmanager
def opened(path: Path, make: bool = False) -> Iterator[int]:
    """Yield what is at a path, whatever it is, as a descriptor that reads and writes nothing (O_PATH).

    ``make``: folders that are missing are made. Raises FileNotFoundError, Refused for a link that others can make.
    """
    if not path.is_absolute() or ".." in path.parts:
        raise Refused(f"{path} is no whole path from / on: nothing is done there")
    here, left, links, ours = os.open("/", _HANDLE), [*reversed(path.parts[1:])], 0, True
    try:
        while left:
            name = left.pop()
            ours = ours and _only_root_writes(here)
            below = _below(here, name, make)
            found = os.fstat(below)
            if not stat.S_ISLNK(found.st_mode):
                os.close(here)
                here = below
                continue
            target = os.readlink("", dir_fd=below)
            os.close(below)
            links += 1
            if not ours or found.st_uid not in (0, os.geteuid()) or links > LINKS_MAX:
                raise Refused(_refusal(f"{_place(here)}/{name}", target, found.st_uid))
            if target.startswith("/"):
                os.close(here)
                here = os.open("/", _HANDLE)
            left += [each for each in reversed(target.split("/")) if each not in ("", ".")]
        yield here
    finally:
        os.close(here)


def _below(folder: int, name: str, make: bool) -> int:
    how = _HANDLE | os.O_NOFOLLOW
    try:
        return os.open(name, how, dir_fd=folder)
    except FileNotFoundError:
        if not make:
            raise
    with suppress(FileExistsError):
        os.mkdir(name, 0o755, dir_fd=folder)
        _flush_names(folder)
    return os.open(name, how, dir_fd=folder)


def _only_root_writes(folder: int) -> bool:
    found = os.fstat(folder)
    return found.st_uid in (0, os.geteuid()) and not found.st_mode & 0o022


def _place(descriptor: int) -> str:
    # Without /proc, a refusal must not turn into "no such file".
    with suppress(FileNotFoundError):
        return str(Path(f"/proc/self/fd/{descriptor}").readlink()).rstrip("/")
    return "…"


def _refusal(link: str, target: str, owner: int) -> str:
    try:
        who = pwd.getpwuid(owner).pw_name
    except KeyError:
        who = f"user {owner}"
    return (
        f"{link} is a link to {target} (made by {who}), in a folder that others than root may write: it is not "
        f"followed. See who made it and why, remove it (rm {link}), and run this again; another disk is mounted "
        "there, not linked"
    )


def status(path: Path) -> os.stat_result | None:
    """Return what the system says of the thing at a path; None for nothing. Raises Refused, see `opened`."""
    try:
        with opened(path) as found:
            return os.fstat(found)
    except (FileNotFoundError, NotADirectoryError):
        return None


def is_file(path: Path) -> bool:
    """Return whether there is a regular file. Raises Refused, see `opened`."""
    found = status(path)
    return found is not None and stat.S_ISREG(found.st_mode)


def is_folder(path: Path) -> bool:
    """Return whether there is a directory. Raises Refused, see `opened`."""
    found = status(path)
    return found is not None and stat.S_ISDIR(found.st_mode)


def reading(path: Path) -> BufferedReader:
    """Open a regular file for reading. Raises FileNotFoundError, Refused for anything else (a pipe never ends)."""
    with opened(path) as found:
        if not stat.S_ISREG(os.fstat(found).st_mode):
            raise Refused(f"{path} is no file")
        with suppress(FileNotFoundError):
            return Path(f"/proc/self/fd/{found}").open("rb")
        # The operator's computer may have no /proc.
        file = os.fdopen(os.open(path, os.O_RDONLY | os.O_NONBLOCK), "rb")
        if not os.path.sameopenfile(found, file.fileno()):
            file.close()
            raise OSError(errno.ESTALE, "replaced while it was opened", str(path))
        return file


def digest_of(path: Path) -> str:
    """Return the SHA-256 of a file, the target of a link, "" when there is neither."""
    try:
        with opened(path.parent) as folder, suppress(OSError):
            return link_mark(os.readlink(path.name, dir_fd=folder))
        with reading(path) as file:
            return hashlib.file_digest(file, "sha256").hexdigest()
    except (FileNotFoundError, IsADirectoryError, NotADirectoryError, Refused):
        return ""


def link_mark(target: str) -> str:
    """Return what the ledger keeps of a link instead of a digest."""
    return f"link to {target}"


def make_folder(path: Path, mode: int = 0o755, owner: int = -1, group: int = -1) -> None:
    """Make a directory, or give the one that is there this owner and mode. Raises Refused for anything else there."""
    with opened(path.parent, make=True) as parent, suppress(FileExistsError):
        os.mkdir(path.name, 0o700, dir_fd=parent)
        _flush_names(parent)
    with opened(path) as found:
        if not stat.S_ISDIR(os.fstat(found).st_mode):
            raise Refused(f"{path} is no directory: move it away, and run this again")
        with _entered(found) as folder:
            os.fchown(folder, owner, group)
            os.fchmod(folder, mode)
        _flush_names(found)


def replace(path: Path, data: bytes | str, mode: int = 0o644, owner: int = -1, group: int = -1) -> None:
    """Put a file in place, whole or not at all; folders that are missing are made. Owner -1 is the caller."""
    with replacing(path, mode, owner, group) as file:
        file.write(data.encode() if isinstance(data, str) else data)


@contextmanager
def replacing(path: Path, mode: int = 0o644, owner: int = -1, group: int = -1) -> Iterator[IO[bytes]]:
    """Yield a file that is put in place when the block has ended well. Of several writers, the last one wins."""
    with opened(path.parent, make=True) as folder, _draft(folder) as draft:
        with os.fdopen(os.open(draft, _NEW, 0o600, dir_fd=folder), "wb") as file:
            os.fchown(file.fileno(), owner, group)
            os.fchmod(file.fileno(), mode)
            yield file
            file.flush()
            os.fsync(file.fileno())
        _rename(folder, draft, folder, path.name)


def copy(source: Path, target: Path) -> None:
    """Copy a file with owner, mode and times. Raises Refused, see `reading`."""
    with reading(source) as file:
        found = os.fstat(file.fileno())
        mode = stat.S_IMODE(found.st_mode)
        with replacing(target, mode, found.st_uid, found.st_gid) as fresh:
            shutil.copyfileobj(file, fresh)
            fresh.flush()
            os.utime(fresh.fileno(), ns=(found.st_atime_ns, found.st_mtime_ns))


def link(path: Path, target: str) -> None:
    """Point a symbolic link somewhere, atomically."""
    with opened(path.parent, make=True) as folder, _draft(folder) as draft:
        os.symlink(target, draft, dir_fd=folder)
        _rename(folder, draft, folder, path.name)


def hard_link(path: Path, source: Path) -> None:
    """Give a regular file one more name, atomically. Raises Refused for anything else."""
    with opened(path.parent, make=True) as folder, opened(source.parent) as other, _draft(folder) as draft:
        if not stat.S_ISREG(os.stat(source.name, dir_fd=other, follow_symlinks=False).st_mode):
            raise Refused(f"{source} is no file")
        os.link(source.name, draft, src_dir_fd=other, dst_dir_fd=folder, follow_symlinks=False)
        _rename(folder, draft, folder, path.name)


def remove(path: Path) -> None:
    """Remove what is at a path, with all that is in it; a link itself, never what it leads to.

    A cut in the middle leaves a part of a directory: where that could pass for the whole, `move` it away first.
    """
    with suppress(FileNotFoundError, NotADirectoryError), opened(path.parent) as folder:
        _remove(folder, path.name)
        _flush_names(folder)


def discard(path: Path) -> None:
    """Remove as `remove` does, but flush nothing: for thousands of files that may well come back."""
    with suppress(FileNotFoundError, NotADirectoryError), opened(path.parent) as folder:
        _remove(folder, path.name)


def remove_empty(folder: Path) -> None:
    """Remove a directory if nothing is in it."""
    with suppress(FileNotFoundError), opened(folder.parent) as parent, suppress(OSError):
        os.rmdir(folder.name, dir_fd=parent)
        _flush_names(parent)


def move(path: Path, target: Path) -> None:
    """Rename a file or directory on its disk, after all in it was flushed. A file or empty directory there goes."""
    with opened(path.parent) as folder, opened(target.parent) as other:
        if stat.S_ISREG(os.stat(path.name, dir_fd=folder, follow_symlinks=False).st_mode):
            with os.fdopen(os.open(path.name, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK, dir_fd=folder)) as file:
                os.fsync(file.fileno())
        else:
            _flush_disk(folder)
        _rename(folder, path.name, other, target.name)


def flush(*folders: Path) -> None:
    """Flush the file systems that directories are on: what other programs wrote, before a note says it is there.

    Links are followed, as nothing changes by it.
    """
    for folder in {each.stat().st_dev: each for each in folders if each.is_dir()}.values():
        found = os.open(folder, _HANDLE | os.O_DIRECTORY)
        try:
            _flush_disk(found)
        finally:
            os.close(found)


@contextmanager
def scratch(folder: Path) -> Iterator[Path]:
    """Yield a fresh directory in ``folder`` that is gone afterwards, unless it was moved away."""
    with opened(folder, make=True) as found, _draft(found) as draft:
        os.mkdir(draft, 0o700, dir_fd=found)
        yield folder / draft


@contextmanager
def locking(path: Path) -> Iterator[TextIO]:
    """Yield the file of a lock, made when it is missing; whoever yields it has not locked it yet."""
    with opened(path.parent, make=True) as folder:
        handle = os.open(path.name, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW | os.O_CLOEXEC, 0o600, dir_fd=folder)
    with os.fdopen(handle, "r+") as file:
        yield file


@contextmanager
def _draft(folder: int) -> Iterator[str]:
    """Yield an unused name in a folder; what still has it afterwards is removed, as are abandoned drafts."""
    with _entered(folder) as readable, os.scandir(readable) as entries:
        drafts = [each.name for each in entries if DRAFT.fullmatch(each.name)]
    for name in drafts:
        with suppress(OSError):
            if time.time() - os.stat(name, dir_fd=folder, follow_symlinks=False).st_ctime > ABANDONED_S:
                _remove(folder, name)
    name = f".holdfast-{os.urandom(6).hex()}"
    try:
        yield name
    finally:
        with suppress(FileNotFoundError):
            _remove(folder, name)


def _remove(folder: int, name: str) -> None:
    if stat.S_ISDIR(os.stat(name, dir_fd=folder, follow_symlinks=False).st_mode):
        shutil.rmtree(name, dir_fd=folder)
    else:
        os.unlink(name, dir_fd=folder)


def _rename(folder: int, name: str, other: int, new_name: str) -> None:
    os.rename(name, new_name, src_dir_fd=folder, dst_dir_fd=other)
    for each in {other, folder}:
        _flush_names(each)


@contextmanager
def _entered(folder: int) -> Iterator[int]:
    """Yield a folder as a descriptor that can be listed and flushed, which one of `opened` cannot."""
    readable = os.open(".", os.O_RDONLY | os.O_DIRECTORY, dir_fd=folder)
    try:
        yield readable
    finally:
        os.close(readable)


def _flush_names(folder: int) -> None:
    with _entered(folder) as readable:
        try:
            os.fsync(readable)
        except OSError as error:
            # Some network file systems cannot flush a folder.
            if error.errno != errno.EINVAL:
                raise


def _flush_disk(folder: int) -> None:
    """One syncfs(2) for thousands of files. Not sync(2), where there is a choice: it waits for every mount."""
    syncfs = getattr(ctypes.CDLL(None, use_errno=True), "syncfs", None)
    with _entered(folder) as readable:
        if syncfs is None:
            os.sync()
        elif syncfs(readable):
            raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))

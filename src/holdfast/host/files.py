"""Create, replace, move and remove files durably, without following untrusted links.

**Durability.** When a function here returns, its change survives a power cut. A power cut before that leaves the old
file or the new one, never a partial file. A rename alone gives neither of these guarantees, because it may reach the
disk before the data, or not at all. So the file is flushed first, then renamed, and then its folder is flushed.

**Links.** A service can write to its own folders, and so can third-party code that a build runs. Either could replace
an entry with a link to /etc at any moment. A path is therefore opened one folder at a time, and each operation is
relative to the open folder.

A link is followed only if root (or the caller) owns it and nobody else can write to its folder. Debian has
such links (/var/run), and an administrator may create one to keep data on another disk. On the operator's computer
every link can be trusted, so callers there pass ``path.resolve()``.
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

from holdfast.host.errors import HostError

MAX_LINKS = 40
# A draft (a file not yet renamed into place) is hidden and has no suffix, so `*.conf` or `*.json` never matches it.
DRAFT_NAME = re.compile(r"\.holdfast-[0-9a-f]{12}")
# A draft of this age was left by a crash; a younger one may belong to another writer.
ABANDONED_AFTER_S = 24 * 3600
# The folders that change when packages, users and units are installed. Each may be a separate file system.
SYSTEM_FOLDERS = tuple(map(Path, ("/boot", "/etc", "/usr", "/usr/local", "/var/cache", "/var/lib")))
# O_PATH exists only on Linux, and the operator's computer may run another system.
_PATH_FLAGS = getattr(os, "O_PATH", os.O_RDONLY | os.O_NONBLOCK)
_DISK_ERRORS = (errno.ENOSPC, errno.EDQUOT, errno.EFBIG, errno.EROFS, errno.EIO)
_CREATE_FLAGS = os.O_RDWR | os.O_CREAT | os.O_EXCL


class UnsafePathError(HostError, OSError):
    """A path leads through an untrusted link, or to the wrong type of file."""


@contextmanager
def naming(path: Path) -> Iterator[None]:
    """Put ``path`` into an OSError that names only a part of it, or a draft, or no file although a disk failed."""
    try:
        yield
    except OSError as error:
        name = str(error.filename)
        is_unnamed = error.errno in _DISK_ERRORS and not isinstance(error.filename, str | Path)
        if is_unnamed or name in (*path.parts, ".") or DRAFT_NAME.fullmatch(name):
            error.filename = str(path)
        raise


def write(path: Path, data: bytes | bytearray | str) -> None:
    """Write a report or a temporary file in place, not durably. Unlike with `Path.write_text`, errors name it."""
    with naming(path):
        path.write_bytes(data.encode(errors="surrogateescape") if isinstance(data, str) else data)


@contextmanager
def open_path(path: Path, create_folders: bool = False) -> Iterator[int]:
    """Yield an O_PATH descriptor for a file of any type. The descriptor allows neither reading nor writing.

    With ``create_folders``, missing folders are created. Raises FileNotFoundError, or UnsafePathError if the path
    leads through an untrusted link.
    """
    if not path.is_absolute() or ".." in path.parts:
        raise UnsafePathError(f"{path} is a relative path, or contains '..': nothing was changed")
    with naming(path), _open_step_by_step(path, create_folders) as descriptor:
        yield descriptor


@contextmanager
def _open_step_by_step(path: Path, create_folders: bool) -> Iterator[int]:
    remaining_names = list(reversed(path.parts[1:]))  # A stack, with the next name on top.
    link_count, is_trusted = 0, True
    current_fd = os.open("/", _PATH_FLAGS)
    try:
        while remaining_names:
            name = remaining_names.pop()
            is_trusted = is_trusted and _is_trusted_folder(current_fd)
            child_fd = _open_child(current_fd, name, create_folders)
            metadata = os.fstat(child_fd)
            if not stat.S_ISLNK(metadata.st_mode):
                os.close(current_fd)
                current_fd = child_fd
                continue
            target = os.readlink("", dir_fd=child_fd)
            os.close(child_fd)
            link_count += 1
            if not is_trusted or metadata.st_uid not in (0, os.geteuid()) or link_count > MAX_LINKS:
                raise UnsafePathError(
                    _format_link_refusal(f"{_describe_path(current_fd)}/{name}", target, metadata.st_uid)
                )
            if target.startswith("/"):
                os.close(current_fd)
                current_fd = os.open("/", _PATH_FLAGS)
            remaining_names += [part for part in reversed(target.split("/")) if part not in ("", ".")]
        yield current_fd
    finally:
        os.close(current_fd)


def _open_child(folder_fd: int, name: str, create_folders: bool) -> int:
    flags = _PATH_FLAGS | os.O_NOFOLLOW
    try:
        return os.open(name, flags, dir_fd=folder_fd)
    except FileNotFoundError:
        if not create_folders:
            raise
    with suppress(FileExistsError):
        os.mkdir(name, 0o755, dir_fd=folder_fd)
        _fsync_folder(folder_fd)
    return os.open(name, flags, dir_fd=folder_fd)


def _is_trusted_folder(folder_fd: int) -> bool:
    """Return whether root or the caller owns a folder, and nobody else can write to it."""
    metadata = os.fstat(folder_fd)
    return metadata.st_uid in (0, os.geteuid()) and not metadata.st_mode & (stat.S_IWGRP | stat.S_IWOTH)


def _describe_path(descriptor: int) -> str:
    # The path is needed only for an error message, so a placeholder will do if /proc is not mounted.
    with suppress(FileNotFoundError):
        return str(Path(f"/proc/self/fd/{descriptor}").readlink()).rstrip("/")
    return "…"


def _format_link_refusal(link: str, target: str, owner: int) -> str:
    try:
        username = pwd.getpwuid(owner).pw_name
    except KeyError:
        username = f"user {owner}"
    return (
        f"{link} is a link to {target} (made by {username}), in a folder that non-root users can write to, so "
        f"it is not followed. Find out why the link was made, remove it (rm {link}), and run the command again. "
        "To use another disk, mount that disk in place of the link"
    )


def stat_path(path: Path) -> os.stat_result | None:
    """Return the stat result of a path, or None if it does not exist. Raises UnsafePathError, see `open_path`."""
    try:
        with open_path(path) as descriptor:
            return os.fstat(descriptor)
    except (FileNotFoundError, NotADirectoryError):
        return None


def is_file(path: Path) -> bool:
    """Return whether the path is a regular file. Raises UnsafePathError, see `open_path`."""
    metadata = stat_path(path)
    return metadata is not None and stat.S_ISREG(metadata.st_mode)


def is_folder(path: Path) -> bool:
    """Return whether the path is a folder. Raises UnsafePathError, see `open_path`."""
    metadata = stat_path(path)
    return metadata is not None and stat.S_ISDIR(metadata.st_mode)


def open_for_reading(path: Path) -> BufferedReader:
    """Open a regular file for reading. Raises FileNotFoundError, or UnsafePathError for a pipe or other type."""
    with open_path(path) as descriptor:
        if not stat.S_ISREG(os.fstat(descriptor).st_mode):
            raise UnsafePathError(f"{path} is not a regular file")
        with suppress(FileNotFoundError):
            return Path(f"/proc/self/fd/{descriptor}").open("rb")
        # The operator's computer may have no /proc.
        file = os.fdopen(os.open(path, os.O_RDONLY | os.O_NONBLOCK), "rb")
        if not os.path.sameopenfile(descriptor, file.fileno()):
            file.close()
            raise OSError(errno.ESTALE, "the file was replaced while it was being opened", str(path))
        return file


def digest_of(path: Path) -> str:
    """Return the SHA-256 of a file, the text "link to TARGET" for a link, or "" if the path is neither."""
    try:
        with open_path(path.parent) as folder_fd, suppress(OSError):
            return link_mark(os.readlink(path.name, dir_fd=folder_fd))
        with open_for_reading(path) as file:
            return hashlib.file_digest(file, "sha256").hexdigest()
    except (FileNotFoundError, IsADirectoryError, NotADirectoryError, UnsafePathError):
        return ""


def link_mark(target: str) -> str:
    """Return the text that is recorded for a symbolic link where a file would have a digest; see `host/ledger.py`."""
    return f"link to {target}"


def make_folder(path: Path, mode: int = 0o755, owner: int = -1, group: int = -1) -> None:
    """Create a folder if it is missing, and set its owner and mode. Raises UnsafePathError for other types."""
    with open_path(path.parent, create_folders=True) as parent_fd, suppress(FileExistsError):
        os.mkdir(path.name, 0o700, dir_fd=parent_fd)
        _fsync_folder(parent_fd)
    with open_path(path) as descriptor:
        if not stat.S_ISDIR(os.fstat(descriptor).st_mode):
            raise UnsafePathError(f"{path} is not a directory: move it away, and run this again")
        with _open_readable(descriptor) as folder_fd:
            os.fchown(folder_fd, owner, group)
            os.fchmod(folder_fd, mode)
        _fsync_folder(descriptor)


def replace(path: Path, data: bytes | str, mode: int = 0o644, owner: int = -1, group: int = -1) -> None:
    """Write a file atomically, creating missing folders. If ``owner`` is -1, the caller owns the file."""
    with replacing(path, mode, owner, group) as file:
        file.write(data.encode() if isinstance(data, str) else data)


@contextmanager
def replacing(path: Path, mode: int = 0o644, owner: int = -1, group: int = -1) -> Iterator[IO[bytes]]:
    """Yield a file that replaces ``path`` if the block succeeds. With several writers, the last one wins."""
    with open_path(path.parent, create_folders=True) as folder_fd, naming(path), _reserve_draft(folder_fd) as draft:
        with os.fdopen(os.open(draft, _CREATE_FLAGS, 0o600, dir_fd=folder_fd), "wb") as file:
            os.fchown(file.fileno(), owner, group)
            os.fchmod(file.fileno(), mode)
            yield file
            file.flush()
            os.fsync(file.fileno())
        _rename(folder_fd, draft, folder_fd, path.name)


def copy(source: Path, target: Path) -> None:
    """Copy a file, preserving its owner, mode and times. Raises UnsafePathError, see `open_for_reading`."""
    with open_for_reading(source) as file:
        metadata = os.fstat(file.fileno())
        mode = stat.S_IMODE(metadata.st_mode)
        with replacing(target, mode, metadata.st_uid, metadata.st_gid) as target_file:
            shutil.copyfileobj(file, target_file)
            target_file.flush()
            os.utime(target_file.fileno(), ns=(metadata.st_atime_ns, metadata.st_mtime_ns))


def link(path: Path, target: str) -> None:
    """Create or replace a symbolic link atomically."""
    with open_path(path.parent, create_folders=True) as folder_fd, naming(path), _reserve_draft(folder_fd) as draft:
        os.symlink(target, draft, dir_fd=folder_fd)
        _rename(folder_fd, draft, folder_fd, path.name)


def hard_link(path: Path, source: Path) -> None:
    """Create a hard link to a regular file atomically. Raises UnsafePathError for other file types."""
    with (
        open_path(path.parent, create_folders=True) as folder_fd,
        open_path(source.parent) as source_folder_fd,
        _reserve_draft(folder_fd) as draft,
    ):
        if not stat.S_ISREG(os.stat(source.name, dir_fd=source_folder_fd, follow_symlinks=False).st_mode):
            raise UnsafePathError(f"{source} is not a regular file")
        os.link(source.name, draft, src_dir_fd=source_folder_fd, dst_dir_fd=folder_fd, follow_symlinks=False)
        _rename(folder_fd, draft, folder_fd, path.name)


def remove(path: Path) -> None:
    """Remove a path recursively. Links are removed, not followed.

    A power cut can leave a folder partly removed. If the remains could be mistaken for the complete folder,
    `move` it to another name first.
    """
    with suppress(FileNotFoundError, NotADirectoryError), open_path(path.parent) as folder_fd:
        _remove(folder_fd, path.name)
        _fsync_folder(folder_fd)


def discard(path: Path) -> None:
    """Remove a path as `remove` does, but without flushing, so that it may reappear after a power cut.

    This is much faster when thousands of files are removed.
    """
    with suppress(FileNotFoundError, NotADirectoryError), open_path(path.parent) as folder_fd:
        _remove(folder_fd, path.name)


def remove_empty_folder(folder: Path) -> None:
    """Remove a folder if it is empty."""
    with suppress(FileNotFoundError), open_path(folder.parent) as parent_fd, suppress(OSError):
        os.rmdir(folder.name, dir_fd=parent_fd)
        _fsync_folder(parent_fd)


def move(path: Path, target: Path) -> None:
    """Flush a file or folder, then rename it to ``target``, which must be on the same file system.

    A file or an empty folder at ``target`` is replaced.
    """
    with open_path(path.parent) as folder_fd, open_path(target.parent) as target_folder_fd:
        if stat.S_ISREG(os.stat(path.name, dir_fd=folder_fd, follow_symlinks=False).st_mode):
            with os.fdopen(os.open(path.name, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK, dir_fd=folder_fd)) as file:
                os.fsync(file.fileno())
        else:
            _flush_file_system(folder_fd)
        _rename(folder_fd, path.name, target_folder_fd, target.name)


def flush(*folders: Path) -> None:
    """Flush the file systems that hold these folders. Links are followed, since flushing changes nothing.

    Call this after another program has written data, and before recording that the data is complete.
    """
    folder_by_device = {path.stat().st_dev: path for path in folders if path.is_dir()}
    for folder in folder_by_device.values():
        descriptor = os.open(folder, _PATH_FLAGS | os.O_DIRECTORY)
        try:
            _flush_file_system(descriptor)
        finally:
            os.close(descriptor)


@contextmanager
def temporary_folder(folder: Path) -> Iterator[Path]:
    """Yield a new subfolder of ``folder``, and remove it afterwards unless it was moved away."""
    with open_path(folder, create_folders=True) as descriptor, _reserve_draft(descriptor) as draft:
        os.mkdir(draft, 0o700, dir_fd=descriptor)
        yield folder / draft


@contextmanager
def open_lock_file(path: Path) -> Iterator[TextIO]:
    """Yield an open lock file, created if it is missing. The caller must still acquire the lock."""
    with open_path(path.parent, create_folders=True) as folder_fd:
        descriptor = os.open(
            path.name, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW | os.O_CLOEXEC, 0o600, dir_fd=folder_fd
        )
    with os.fdopen(descriptor, "r+") as file:
        yield file


@contextmanager
def _reserve_draft(folder_fd: int) -> Iterator[str]:
    """Remove abandoned drafts and yield an unused name in a folder; remove any file with that name afterwards."""
    with _open_readable(folder_fd) as readable_fd, os.scandir(readable_fd) as entries:
        drafts = [entry.name for entry in entries if DRAFT_NAME.fullmatch(entry.name)]
    for name in drafts:
        with suppress(OSError):
            if time.time() - os.stat(name, dir_fd=folder_fd, follow_symlinks=False).st_ctime > ABANDONED_AFTER_S:
                _remove(folder_fd, name)
    name = f".holdfast-{os.urandom(6).hex()}"
    try:
        yield name
    finally:
        with suppress(FileNotFoundError):
            _remove(folder_fd, name)


def _remove(folder_fd: int, name: str) -> None:
    if stat.S_ISDIR(os.stat(name, dir_fd=folder_fd, follow_symlinks=False).st_mode):
        shutil.rmtree(name, dir_fd=folder_fd)
    else:
        os.unlink(name, dir_fd=folder_fd)


def _rename(folder_fd: int, name: str, target_folder_fd: int, new_name: str) -> None:
    os.rename(name, new_name, src_dir_fd=folder_fd, dst_dir_fd=target_folder_fd)
    for descriptor in {target_folder_fd, folder_fd}:
        _fsync_folder(descriptor)


@contextmanager
def _open_readable(folder_fd: int) -> Iterator[int]:
    """Reopen a folder as a descriptor that can be listed and flushed, unlike a descriptor from `open_path`."""
    readable_fd = os.open(".", os.O_RDONLY | os.O_DIRECTORY, dir_fd=folder_fd)
    try:
        yield readable_fd
    finally:
        os.close(readable_fd)


def _fsync_folder(folder_fd: int) -> None:
    with _open_readable(folder_fd) as readable_fd:
        try:
            os.fsync(readable_fd)
        except OSError as error:
            # Some network file systems cannot flush a folder.
            if error.errno != errno.EINVAL:
                raise


def _flush_file_system(folder_fd: int) -> None:
    """Flush a whole file system with syncfs(2). Falls back to sync(2), which waits for every mount."""
    syncfs = getattr(ctypes.CDLL(None, use_errno=True), "syncfs", None)
    with _open_readable(folder_fd) as readable_fd:
        if syncfs is None:
            os.sync()
        elif syncfs(readable_fd) != 0:
            raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), _describe_path(folder_fd))

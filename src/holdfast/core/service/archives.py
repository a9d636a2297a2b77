"""Receive and unpack untrusted archives, so that no entry can reach outside the target directory."""

import os
import shutil
import stat
import sys
import tarfile
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from types import MappingProxyType
from typing import IO

from holdfast.host.errors import HostError
from holdfast.host.files import open_path

# The UID of the user "nobody", who owns untrusted files and links. Holdfast follows only links that root owns.
NOBODY = 65534


@contextmanager
def receive_stdin(folder: Path, size_bytes: int) -> Iterator[IO[bytes]]:
    """Copy standard input to an anonymous file in a folder, and yield the file. Raises HostError for a wrong size."""
    with (
        open_path(folder, create_folders=True) as folder_fd,
        tempfile.TemporaryFile(dir=f"/proc/self/fd/{folder_fd}") as file,
    ):
        shutil.copyfileobj(sys.stdin.buffer, file)
        if file.tell() != size_bytes:
            raise HostError(f"only {file.tell()} of {size_bytes} bytes arrived")
        file.seek(0)
        yield file


def extract_safely(
    archive: tarfile.TarFile,
    folder: Path,
    *more_archives: tarfile.TarFile,
    unpacked_dirs: Mapping[tarfile.TarFile, Path] = MappingProxyType({}),
) -> None:
    """Unpack files, directories and links into a new or empty directory that no other user can change.

    The archives are untrusted. No path or link may leave the directory, except for links into ``/usr`` like those of
    a Python environment. The execute bit is the only permission that is kept.

    ``unpacked_dirs`` maps an archive to an existing unpacked copy, whose files are hard-linked instead of extracted.

    Raises HostError for an entry that breaks these rules, and if the contents exceed the free space.
    """
    folder.mkdir(parents=True, exist_ok=True)
    if any(folder.iterdir()):
        raise HostError(f"{folder.resolve()} is not empty, so nothing was unpacked")
    entries = [(source, member) for source in (archive, *more_archives) for member in source.getmembers()]
    members = [member for _, member in entries]
    for member in members:
        if reason := _rejection_reason(member):
            raise HostError(f"{member.name!r} is not allowed in an archive: {reason}")
    size_bytes, free_bytes = sum(member.size for member in members if member.isfile()), shutil.disk_usage(folder).free
    if size_bytes > free_bytes:
        raise HostError(
            f"the archive needs {size_bytes / 1e9:.1f} GB unpacked, but only {free_bytes / 1e9:.1f} GB are free"
        )
    for source, member in entries:
        path = folder / member.name
        (path if member.isdir() else path.parent).mkdir(parents=True, exist_ok=True)
        if member.isfile():
            _extract_file(source, member, path, unpacked_dirs.get(source))
    # Create links last, when all directories exist, so that nothing is ever written through a link.
    links = [(folder / member.name, member.linkname) for member in members if member.issym()]
    for path, target in links:
        path.symlink_to(target)
        if os.geteuid() == 0:
            os.lchown(path, NOBODY, NOBODY)
    allowed_roots = (folder.resolve(), Path("/usr"))
    for path, _ in links:
        # A link can escape through a chain of other links that all look harmless.
        if not path.readlink().is_absolute() and not any(map(path.resolve().is_relative_to, allowed_roots)):
            raise HostError(f"{path.relative_to(folder)} is not allowed in an archive: it links outside the archive")


def _extract_file(archive: tarfile.TarFile, member: tarfile.TarInfo, path: Path, unpacked_dir: Path | None) -> None:
    # An archive may contain a name twice: never write into a file that is hard-linked to another release.
    path.unlink(missing_ok=True)
    # The unpacked copy is untrusted, too: the file or one of its parents may be a link.
    existing_file = unpacked_dir / member.name if unpacked_dir else None
    if existing_file and existing_file.resolve() == existing_file and existing_file.is_file():
        os.link(existing_file, path)
    elif data := archive.extractfile(member):
        with path.open("wb") as file:
            shutil.copyfileobj(data, file)
        path.chmod(0o755 if member.mode & stat.S_IXUSR else 0o644)


def _rejection_reason(member: tarfile.TarInfo) -> str:
    """Return the reason for rejecting an archive entry; "" if it is acceptable."""
    if not (member.isfile() or member.isdir() or member.issym()):
        return "it is not a file, directory or symbolic link"
    if _escapes_folder(member.name):
        return "its path is outside the archive"
    if member.issym() and _escapes_folder(str(Path(member.name).parent / member.linkname)):
        # A Python environment has links into /usr.
        return "" if os.path.normpath(member.linkname).startswith("/usr/") else f"it links to {member.linkname}"
    return ""


def _escapes_folder(path: str) -> bool:
    return os.path.normpath(path).startswith(("..", "/"))


def touch_tree(folder: Path, time_s: int) -> None:
    """Set the time of modification of a directory, and of all files below it."""
    with open_path(folder) as top_fd:
        for _, _, file_names, parent_fd in os.fwalk(".", dir_fd=top_fd):
            for name in file_names:
                os.utime(name, (time_s, time_s), dir_fd=parent_fd, follow_symlinks=False)
        os.utime(f"/proc/self/fd/{top_fd}", (time_s, time_s))


def chown_tree(folder: Path, owner: int) -> None:
    """Change the owner and group of a directory tree. Raises HostError for a file with several hard links."""
    with open_path(folder) as top_fd:
        for parent, folders, file_names, parent_fd in os.fwalk(".", dir_fd=top_fd):
            for name in (*folders, *file_names):
                status = os.stat(name, dir_fd=parent_fd, follow_symlinks=False)
                if not stat.S_ISDIR(status.st_mode) and status.st_nlink > 1:
                    raise HostError(f"{folder / parent / name} has several hard links, so its owner was not changed")
                os.chown(name, owner, owner, dir_fd=parent_fd, follow_symlinks=False)
        os.chown(f"/proc/self/fd/{top_fd}", owner, owner)

"""Archives that strangers made: receiving and unpacking them, so that nothing in them reaches outside."""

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

from holdfast.host.errors import Failed
from holdfast.host.files import opened

# Whose everything is that strangers made: what they link to is not root's word.
NOBODY = 65534
# Archives, each with a directory in which its files lie already, and can be given a second name.
Unpacked = Mapping[tarfile.TarFile, Path]
NOWHERE: Unpacked = MappingProxyType({})


@contextmanager
def received(folder: Path, size_bytes: int) -> Iterator[IO[bytes]]:
    """Yield a file of that size which comes over standard input; it has no name in its folder. Raises Failed."""
    with opened(folder, make=True) as found, tempfile.TemporaryFile(dir=f"/proc/self/fd/{found}") as file:
        shutil.copyfileobj(sys.stdin.buffer, file)
        if file.tell() != size_bytes:
            raise Failed(f"only {file.tell()} of {size_bytes} bytes arrived")
        file.seek(0)
        yield file


def extract(archive: tarfile.TarFile, folder: Path, *more: tarfile.TarFile, unpacked: Unpacked = NOWHERE) -> None:
    """Unpack archives into an empty directory as `extract_here` does. Raises Failed."""
    with opened(folder) as found:
        extract_here(archive, Path(f"/proc/self/fd/{found}"), *more, unpacked=unpacked)


def extract_here(
    archive: tarfile.TarFile, folder: Path, *more: tarfile.TarFile, unpacked: Unpacked = NOWHERE
) -> None:
    """Unpack files, directories and links into a new or empty directory that nobody else can change, on any system.

    Raises Failed for anything else, and for too much.

    What is in it is a stranger's: nothing leads out of the directory, but for links to what Debian has, as those of a
    Python environment; no rights come along but that of running a program.
    """
    folder.mkdir(parents=True, exist_ok=True)
    if any(folder.iterdir()):
        raise Failed(f"{folder.resolve()} is not empty: nothing is unpacked there")
    sources = [(each, member) for each in (archive, *more) for member in each.getmembers()]
    members = [member for _, member in sources]
    for member in members:
        if complaint := _complaint(member):
            raise Failed(f"{member.name!r} does not belong into an archive of ours: {complaint}")
    size_bytes, free_bytes = sum(each.size for each in members if each.isfile()), shutil.disk_usage(folder).free
    if size_bytes > free_bytes:
        raise Failed(f"it has {size_bytes / 1e9:.1f} GB unpacked, and {free_bytes / 1e9:.1f} GB are free here")
    for source, member in sources:
        place = folder / member.name
        (place if member.isdir() else place.parent).mkdir(parents=True, exist_ok=True)
        if member.isfile():
            _put_file(source, member, place, unpacked.get(source))
    # Last, when all directories are there, so that nothing is ever written through them.
    links = [folder / each.name for each in members if each.issym()]
    for place, target in zip(links, (each.linkname for each in members if each.issym()), strict=True):
        place.symlink_to(target)
        if not os.geteuid():
            os.lchown(place, NOBODY, NOBODY)
    inside = (folder.resolve(), Path("/usr"))
    for place in links:
        # By way of others, each of which looks harmless.
        if not place.readlink().is_absolute() and not any(map(place.resolve().is_relative_to, inside)):
            raise Failed(f"{place.relative_to(folder)} does not belong into an archive of ours: it leads outside")


def _put_file(archive: tarfile.TarFile, member: tarfile.TarInfo, place: Path, unpacked: Path | None) -> None:
    # An archive may have a name twice: nothing is written into a file that another release has, too.
    place.unlink(missing_ok=True)
    # What lies there is a stranger's, too: it may be a link, or behind one.
    if unpacked and (same := unpacked / member.name).resolve() == same and same.is_file():
        os.link(same, place)
    elif data := archive.extractfile(member):
        with place.open("wb") as file:
            shutil.copyfileobj(data, file)
        place.chmod(0o755 if member.mode & 0o100 else 0o644)


def _complaint(member: tarfile.TarInfo) -> str:
    """Return why something in an archive is refused, "" when it is not."""
    if not (member.isfile() or member.isdir() or member.issym()):
        return "it is neither a file nor a directory nor a link"
    if _leaves(member.name):
        return "it lies outside"
    if member.issym() and _leaves(str(Path(member.name).parent / member.linkname)):
        # As those of a Python environment.
        return "" if os.path.normpath(member.linkname).startswith("/usr/") else f"it leads to {member.linkname}"
    return ""


def _leaves(path: str) -> bool:
    return os.path.normpath(path).startswith(("..", "/"))


def give(folder: Path, owner: int) -> None:
    """Give a directory and all in it to somebody. Raises Failed for a file that has another name elsewhere, too."""
    with opened(folder) as top:
        for place, names, others, here in os.fwalk(".", dir_fd=top):
            for name in (*names, *others):
                found = os.stat(name, dir_fd=here, follow_symlinks=False)
                if not stat.S_ISDIR(found.st_mode) and found.st_nlink > 1:
                    raise Failed(f"{folder / place / name} has another name elsewhere: it stays whose it is")
                os.chown(name, owner, owner, dir_fd=here, follow_symlinks=False)
        os.chown(f"/proc/self/fd/{top}", owner, owner)

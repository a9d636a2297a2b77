"""Files of an old site: out of a folder, a tar or a zip archive, into a folder of the application."""

import os
import secrets
import shutil
import tarfile
import zipfile
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import IO, Self

from holdfast.design.design import Design
from holdfast.host import files
from holdfast.model.dump import DumpError
from holdfast.model.errors import UsageError
from holdfast.model.folders import shared
from holdfast.model.member import Member
from holdfast.model.spec import SiteOptions
from holdfast.model.terms import SharedFolderTerms
from holdfast.model.thresholds import UPLOADS_REFUSED_PERCENT
from holdfast.moving.source import DAMAGED, PIECE_BYTES, ZIP_MAGIC, open_zip, unpacked
from holdfast.runner.agent import run_data_command
from holdfast.runner.fleet import Fleet
from holdfast.runner.vault import private_folder
from holdfast.wire.base import Wire, WireError

# Hears the name of what is neither a file nor a folder.
Skip = Callable[[str], None]
# The parts of each file's name, and its size.
Listing = list[tuple[list[str], int]]
_HEADER_BYTES_MAX = 2**24
# The Unix time of 1981. Zip archives cannot say less than 1980.
_NO_TIME_UNTIL_S = 347155200
# In the application's folder: the files of an import that has not ended.
INCOMING = ".import-new"
# These scripts run as the application, in its folder. $1: a mark, $2: the host.
# What Holdfast keeps there (.released) is none of the site's files.
_COUNT = """find . -path './.import-*' -prune -o -type f ! -name .released -printf '%s\\n' |
    awk '{ files++; bytes += $1 } END { printf "%.0f %.0f\\n", files, bytes }'
"""
# A host that sees the mark of another one has the same folder, and prints nothing.
_MARK = """for mark in ".import-$1-"*; do [ ! -e "$mark" ] || exit 0; done
mkdir ".import-$1-$2"
echo marked
"""
# Used, available and already staged (KiB).
_ROOM = f"""df -Pk . | awk 'END {{ print $3, $4 }}'
du -sk {INCOMING} 2> /dev/null | awk '{{ kb = $1 }} END {{ print kb + 0 }}'
"""
_CLEAN = 'rm -rf ".import-$1-"*'


@dataclass(frozen=True, slots=True)
class Size:
    """How many files there are, and how many bytes in them."""

    files: int = 0
    size_bytes: int = 0


@dataclass(frozen=True, slots=True)
class Upload:
    """One file; ``open`` returns its content."""

    name: str
    size_bytes: int
    changed_s: float
    open: Callable[[], IO[bytes]]


@dataclass(frozen=True, slots=True)
class OldUploads:
    """The files of an old site. ``links``: what is left out, as it is neither a file nor a folder.

    ``prefix``: the folders with which the names in an archive begin, and which are cut off: wp-content/uploads. Files
    elsewhere are meant for another folder.
    """

    path: Path
    size: Size
    prefix: tuple[str, ...]
    links: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class FileTree:
    """Files in a folder of this computer. ``sizes``: the bytes of each, by its path below ``root``."""

    root: Path
    sizes: Mapping[str, int]

    def only(self, names: Iterable[str]) -> "FileTree":
        """Return the tree with some of its files."""
        return FileTree(self.root, {name: self.sizes[name] for name in names})

    @property
    def size(self) -> Size:
        """The number of files, and their bytes."""
        return Size(len(self.sizes), sum(self.sizes.values()))


@dataclass(frozen=True, slots=True)
class BulkLoad:
    """The fast way into a shared folder.

    ``command``: see `SharedFolderTerms`. ``target``: the folder's path. ``spool``: where files wait on the host.
    """

    command: tuple[str, ...]
    target: str
    spool: str = "/var/lib/holdfast-import"


@dataclass(frozen=True, slots=True)
class UploadFolder:
    """A folder of an application on one of its hosts, and how a host's program is run there as the application."""

    member: Member
    folder: str
    command: Callable[[tuple[str, ...]], tuple[str, ...]]
    is_shared: bool = False
    bulk_load: BulkLoad | None = None

    def inside(self, argv: Sequence[str]) -> tuple[str, ...]:
        """Return the command that runs a program of the system, never one of the release, in the folder."""
        script = 'cd "$STATE_DIRECTORY/$0" && PATH=/usr/bin:/bin exec "$@"'
        return self.command(("sh", "-c", script, self.folder, *argv))

    def run(self, script: str, mark: str = "") -> tuple[str, ...]:
        """Return the command that runs a script in the folder."""
        return self.inside(("sh", "-euc", script, "import", mark, self.member.host))


def upload_folders(design: Design, application: str, folder: str) -> tuple[UploadFolder, ...]:
    """Return the folder that is meant on every host; "": the only shared one. Raises UsageError if unclear."""
    options = SiteOptions.of(design.spec.layers[application])
    known = options.files
    if not known:
        hint = "write `files: [uploads]` there, and holdfast apply"
        raise UsageError(f"layer {application} has no folder of files: {hint}")
    likely = tuple(options.shared_files(design.spec)) or known
    if folder not in known and (folder or len(likely) > 1):
        raise UsageError(f"which folder of {application}? --into takes one of: {', '.join(known)}")
    component = design.components[design.serving(application)]

    def place(member: Member) -> UploadFolder:
        make, context = component.releases.host_command, design.contexts[member]
        name = folder or likely[0]
        path = shared(context.spec, context.layer).get(name, "")
        loaders = [binding.offer.terms.bulk_load for binding in context.bound(SharedFolderTerms)]
        bulk_load = BulkLoad(loaders[0], path) if path and loaders else None
        return UploadFolder(member, name, lambda argv: make(context, argv) if make else argv, bool(path), bulk_load)

    return tuple(place(member) for member in design.of(design.serving(application)))


def spread(path: Path, folders: Sequence[str]) -> dict[str, OldUploads]:
    """Return the files for each of several folders; nothing if their names do not tell. Raises as `examine`.

    They tell if all lie in these folders, as those of an export do, or in one that is called like one of them.
    """
    found, links = _listing(path)
    prefixes = sorted((Path(each).parts for each in folders if each != "."), key=len, reverse=True)
    sizes: dict[tuple[str, ...], list[int]] = {}
    for parts, size in found:
        sizes.setdefault(next((each for each in prefixes if _is_below(parts, each)), ()), []).append(size)
    if () not in sizes:
        return {"/".join(at): OldUploads(path, Size(len(own), sum(own)), at, links) for at, own in sizes.items()}
    around = (path.resolve().name,) if path.is_dir() else _common(found)
    named = [each for each in folders if Path(each).name in around]
    return {named[0]: examine(path, named[0])} if len(named) == 1 else {}


def _is_below(parts: Sequence[str], prefix: tuple[str, ...]) -> bool:
    return tuple(parts[:-1][: len(prefix)]) == prefix


def examine(path: Path, folder: str) -> OldUploads:
    """Read a folder or an archive that is meant for ``folder``.

    Raises OSError, and DumpError for an archive that cannot be read or has no file: that would empty the folder.
    """
    found, links = _listing(path)
    shared, own = _common(found), Path(folder).name
    prefix = shared[: shared.index(own) + 1] if own in shared and not path.is_dir() else ()
    return OldUploads(path, Size(len(found), sum(size for _, size in found)), prefix, links)


def size_of(path: Path) -> Size:
    """Read a whole archive, and count its files. Raises DumpError when it cannot be read."""
    with _entries(path, lambda _name: None) as every:
        sizes = [each.size_bytes for each in every]
    return Size(len(sizes), sum(sizes))


def _listing(path: Path) -> tuple[Listing, tuple[str, ...]]:
    """Return the files, and the names of what is left out."""
    links: list[str] = []
    with _entries(path, links.append) as every:
        found = [(_parts(each.name), each.size_bytes) for each in every]
    if not found:
        hint = f", only links such as {links[0]}: pack what they lead to (tar --dereference)" if links else ""
        raise DumpError(f"{path} has no file{hint}")
    return found, tuple(links)


def _common(found: Listing) -> tuple[str, ...]:
    return Path(os.path.commonpath([Path(*parts[:-1]) for parts, _ in found])).parts


@contextmanager
def uploads(old: OldUploads) -> Iterator[Iterator[Upload]]:
    """Yield the files, by the names that they get in the folder. Raises as `examine`."""
    with _entries(old.path, lambda _name: None) as every:
        own = (each for each in every if _is_below(_parts(each.name), old.prefix))
        yield (replace(each, name="/".join(_parts(each.name)[len(old.prefix) :])) for each in own)


class _Header(tarfile.TarInfo):
    """`tarfile` takes a missing or damaged header for the archive's end, and reads names of any size into memory."""

    @classmethod
    def fromtarfile(cls, archive: tarfile.TarFile) -> Self:
        try:
            return super().fromtarfile(archive)
        except tarfile.HeaderError as error:
            if isinstance(error, tarfile.EOFHeaderError):  # type: ignore[attr-defined]
                raise
            raise tarfile.ReadError(str(error)) from error

    def _proc_member(self, archive: tarfile.TarFile) -> tarfile.TarInfo:
        if not self.isfile() and self.size > _HEADER_BYTES_MAX:
            raise tarfile.ReadError(f"a header has {self.size:,} bytes")
        return super()._proc_member(archive)  # type: ignore[misc, no-any-return]


@contextmanager
def _entries(path: Path, skip: Skip) -> Iterator[Iterator[Upload]]:
    if path.is_dir():
        yield _of_folder(path, skip)
        return
    try:
        with path.open("rb", buffering=0) as file:
            # Not by its end, as `zipfile.is_zipfile` does: the last file of a tar archive may be a zip archive.
            if os.pread(file.fileno(), len(ZIP_MAGIC), 0) == ZIP_MAGIC:
                with open_zip(file) as archive:
                    yield _of_zip(archive, skip)
            else:
                with unpacked(file) as content, tarfile.open(fileobj=content, mode="r|", tarinfo=_Header) as stream:
                    yield _of_tar(stream, skip)
                    # The checksum of a compressed file is at its very end.
                    while content.read(PIECE_BYTES):
                        pass
    except (tarfile.TarError, *DAMAGED) as error:
        raise DumpError(f"{path} is not a folder, tar or zip archive, or it is truncated ({error})") from error


def refuse(error: OSError) -> None:
    """For `os.walk`, which takes a folder that it cannot read for an empty one."""
    raise error


def _of_folder(path: Path, skip: Skip) -> Iterator[Upload]:
    for place, folders, names in os.walk(path, onerror=refuse):
        folders.sort()
        for each in (Path(place, name) for name in sorted((*names, *folders))):
            if each.is_file() and not each.is_symlink():
                found = each.stat()
                yield Upload(str(each.relative_to(path)), found.st_size, found.st_mtime, partial(_opened, each))
            elif each.is_symlink() or not each.is_dir():
                skip(str(each.relative_to(path)))


def _opened(path: Path) -> IO[bytes]:
    return path.open("rb")


def _of_zip(archive: zipfile.ZipFile, skip: Skip) -> Iterator[Upload]:
    for each in archive.infolist():
        # The upper half is the mode that a file had on Unix.
        if not each.is_dir() and (each.external_attr >> 16) & 0o170000 in (0, 0o100000):
            changed_s = datetime(*each.date_time).timestamp()
            yield Upload(each.filename, each.file_size, changed_s, partial(archive.open, each))
        elif not each.is_dir():
            skip(each.filename)


def _of_tar(stream: tarfile.TarFile, skip: Skip) -> Iterator[Upload]:
    for each in stream:
        if each.isfile():
            yield Upload(each.name, each.size, each.mtime, partial(_content, stream, each))
        elif not each.isdir():
            skip(each.name)


def _content(stream: tarfile.TarFile, member: tarfile.TarInfo) -> IO[bytes]:
    found = stream.extractfile(member)
    assert found
    return found


def _parts(name: str) -> list[str]:
    parts = [part for part in Path(name).parts if part not in ("/", ".")]
    if ".." in parts:
        raise DumpError(f"{name} would lie outside of the folder: this archive is not loaded")
    return parts


@contextmanager
def on_disk(old: OldUploads, scratch_parent: Path) -> Iterator[FileTree]:
    """Yield the files in a folder.

    An archive is unpacked below ``scratch_parent`` while the block runs. Raises as `examine`, and UsageError if it
    does not fit there.
    """
    if old.path.is_dir():
        with uploads(old) as found:
            yield FileTree(old.path.joinpath(*old.prefix), {upload.name: upload.size_bytes for upload in found})
        return
    private_folder(scratch_parent)
    if shutil.disk_usage(scratch_parent).free < old.size.size_bytes:
        raise UsageError(f"{scratch_parent} has no space to unpack {old.path}: unpack it elsewhere, and import that")
    with files.scratch(scratch_parent) as scratch:
        with uploads(old) as found:
            sizes = {upload.name: _unpack(upload, scratch / upload.name) for upload in found}
        yield FileTree(scratch, sizes)


def _unpack(upload: Upload, path: Path) -> int:
    path.parent.mkdir(parents=True, exist_ok=True)
    with upload.open() as content, path.open("wb") as file:
        shutil.copyfileobj(content, file)
    # Some programs give all files of an archive the earliest possible time. They must not pass for unchanged.
    if upload.changed_s > _NO_TIME_UNTIL_S:
        os.utime(path, (upload.changed_s, upload.changed_s))
    return upload.size_bytes


async def distinct_folders(fleet: Fleet, places: tuple[UploadFolder, ...]) -> list[UploadFolder]:
    """Return the places, but only one of those that share a folder. Raises WireError."""
    mark, distinct = secrets.token_hex(8), list[UploadFolder]()
    for place in places:
        if place.member.host not in fleet.wires:
            raise WireError(f"{fleet.unreachable[place.member.host]}: its files would be missing there")
    try:
        for place in places:
            if await _run(fleet.wires[place.member.host], place, _MARK, mark):
                distinct.append(place)
    finally:
        for place in distinct:
            await _run(fleet.wires[place.member.host], place, _CLEAN, mark)
    return distinct


async def free_bytes(wire: Wire, place: UploadFolder) -> int:
    """Return how much an import may put beside the files that are there. Raises WireError."""
    used, available, staged = (1024 * int(kb) for kb in (await _run(wire, place, _ROOM)).split())
    # A shared folder does not count the databases' reserve as available.
    reserve = 0 if place.is_shared else (used + available) * (100 - UPLOADS_REFUSED_PERCENT) // 100
    return max(0, available + staged - reserve)


async def count(wire: Wire, place: UploadFolder) -> Size:
    """Return what a folder has. Raises WireError."""
    return Size(*map(int, (await _run(wire, place, _COUNT)).split()))


async def _run(wire: Wire, place: UploadFolder, script: str, mark: str = "") -> str:
    result = await run_data_command(wire, place.run(script, mark))
    if result.exit_code:
        reason = " / ".join(result.stderr.strip().splitlines()[-3:])
        raise WireError(f"{place.member.host}: folder {place.folder} of the application cannot be read: {reason}")
    return result.stdout

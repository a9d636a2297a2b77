"""Import an old site's files from a folder, a tar archive or a zip archive into a folder of the application."""

import io
import os
import secrets
import shutil
import stat
import tarfile
import zipfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import IO, Self

from holdfast.common.errors import UsageError
from holdfast.core.agent import run_data_command
from holdfast.core.contract.hooks.dumps import DumpError
from holdfast.core.contract.member import Member
from holdfast.core.contract.thresholds import UPLOADS_REFUSED_PERCENT
from holdfast.core.fleet import Fleet
from holdfast.features.app_import.source import DAMAGE_ERRORS, PIECE_BYTES, ZIP_MAGIC, open_decompressed, open_zip
from holdfast.host import files
from holdfast.host.files import naming
from holdfast.ssh.connection import Wire, WireError
from holdfast.state.vault import make_private_folder

# Called with the name of each entry that is neither a regular file nor a folder.
OnSkip = Callable[[str], None]
# The path components and size of each file.
Listing = list[tuple[list[str], int]]
# For each path in a volume: its mode with the file type, and its target if it is a symlink.
Attributes = Mapping[str, tuple[int, str]]
# The largest extended tar header, such as a long file name, that is read into memory.
_HEADER_BYTES_MAX = 2**24
# The start of 1981. An earlier file time counts as unknown, since 1980 is the earliest year of a zip archive.
_MIN_PLAUSIBLE_TIME_S = 347155200
# The subfolder of the application's folder that holds the files of an unfinished import.
INCOMING = ".import-new"
# The three scripts below run as the application, in its folder. Arguments: a random token, and the host's name.
# The first creates a marker and prints "marked". If it finds another host's marker instead, the two hosts share the
# folder, and it prints nothing.
_MARK_SCRIPT = """for mark in ".import-$1-"*; do [ ! -e "$mark" ] || exit 0; done
mkdir ".import-$1-$2"
echo marked
"""
# Prints the used and the available disk space, and the size of the files that are already staged, all in KiB.
_SPACE_SCRIPT = f"""df -Pk . | awk 'END {{ print $3, $4 }}'
du -sk {INCOMING} 2> /dev/null | awk '{{ kb = $1 }} END {{ print kb + 0 }}'
"""
_CLEAN_SCRIPT = 'rm -rf ".import-$1-"*'


@dataclass(frozen=True, slots=True)
class Size:
    """A number of files and their total size."""

    file_count: int = 0
    size_bytes: int = 0


@dataclass(frozen=True, slots=True)
class Upload:
    """One file of the old site. ``open`` opens it for reading."""

    name: str
    size_bytes: int
    modified_s: float
    open: Callable[[], IO[bytes]]


@dataclass(frozen=True, slots=True)
class OldUploads:
    """The files of an old site. ``skipped_names`` are the entries that are neither files nor folders.

    ``prefix`` is the leading path that is stripped from names in an archive, such as wp-content/uploads. Files
    outside it belong to another folder.
    """

    path: Path
    size: Size
    prefix: tuple[str, ...]
    skipped_names: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class FileTree:
    """Files in a local folder. ``sizes`` maps each path below ``root`` to its size in bytes.

    The paths in ``flattened`` are staged on the server under their base names, without their folders.
    Only the files of a volume have ``attributes``.
    """

    root: Path
    sizes: Mapping[str, int]
    flattened: frozenset[str] = frozenset()
    attributes: Attributes = field(default_factory=dict)

    def staged_name(self, name: str) -> str:
        """Return a file's path below `INCOMING`."""
        return name.rpartition("/")[2] if name in self.flattened else name

    @property
    def size(self) -> Size:
        """The number of files and their total size."""
        return Size(len(self.sizes), sum(self.sizes.values()))


@dataclass(frozen=True, slots=True)
class BulkLoad:
    """The settings for fast loading into a shared folder.

    ``command`` is `SharedFolderTerms.bulk_load`. It copies from the local folder ``spool`` to the shared ``target``.
    """

    command: tuple[str, ...]
    target: str
    spool: str = "/var/lib/holdfast-import"


@dataclass(frozen=True, slots=True)
class LocalCopy:
    """A copy of the folder ``shared_path`` on the host's own disk. ``freshness_check`` is its `check_copy_argv`."""

    path: str
    freshness_check: tuple[str, ...]
    shared_path: str


@dataclass(frozen=True, slots=True)
class UploadFolder:
    """An application's folder on one host. ``wrap_command`` makes a command run as the application.

    A container's volume has its files in ``directory`` on the host. Other volumes and settings files are mounted at
    ``mount_points``, which are relative to that volume.
    """

    member: Member
    folder: str
    wrap_command: Callable[[tuple[str, ...]], tuple[str, ...]]
    is_shared: bool = False
    bulk_load: BulkLoad | None = None
    local_copy: LocalCopy | None = None
    directory: str = ""
    mount_points: tuple[str, ...] = ()

    def command_inside(self, argv: Sequence[str]) -> tuple[str, ...]:
        """Return the command that runs ``argv`` in the folder. PATH excludes the release's programs."""
        script = 'cd "$STATE_DIRECTORY" && cd "$0" && PATH=/usr/bin:/bin exec "$@"'
        return self.wrap_command(("sh", "-c", script, self.directory or f"./{self.folder}", *argv))


def assign_to_folders(path: Path, folders: Sequence[str]) -> dict[str, OldUploads]:
    """Assign the files in ``path`` to the application's ``folders``. Raises the errors of `examine_uploads`.

    This succeeds if the path of each file begins with one of ``folders``. It also succeeds if all files lie in a
    directory that has the base name of exactly one of ``folders``. Otherwise the result is {}.
    """
    listing, skipped = _list_files(path)
    folder_by_prefix = {tuple(split_name(folder)): folder for folder in folders if folder != "."}
    prefixes = sorted(folder_by_prefix, key=len, reverse=True)
    sizes: dict[tuple[str, ...], list[int]] = {}
    for parts, size in listing:
        # A file that is in none of the folders gets the empty prefix.
        matching_prefix = next((prefix for prefix in prefixes if _is_below(parts, prefix)), ())
        sizes.setdefault(matching_prefix, []).append(size)
    if () not in sizes:
        return {
            folder_by_prefix[prefix]: OldUploads(path, Size(len(file_sizes), sum(file_sizes)), prefix, skipped)
            for prefix, file_sizes in sizes.items()
        }
    parent_names = (path.resolve().name,) if path.is_dir() else _find_common_prefix(listing)
    matches = [folder for folder in folders if Path(folder).name in parent_names]
    return {matches[0]: examine_uploads(path, matches[0])} if len(matches) == 1 else {}


def _is_below(parts: Sequence[str], prefix: tuple[str, ...]) -> bool:
    folder_parts = parts[:-1]
    return tuple(folder_parts[: len(prefix)]) == prefix


def examine_uploads(path: Path, folder: str) -> OldUploads:
    """Summarize the directory or archive at ``path``, which is to be imported into ``folder``.

    Raises OSError, and DumpError if the archive cannot be read, or has no file (an import would empty the folder).
    """
    listing, skipped = _list_files(path)
    # An archive's paths may include the folder itself, as in wp-content/uploads/a.jpg. That part is stripped.
    common_parts, folder_name = _find_common_prefix(listing), Path(folder).name
    has_prefix = folder_name in common_parts and not path.is_dir()
    prefix = common_parts[: common_parts.index(folder_name) + 1] if has_prefix else ()
    return OldUploads(path, Size(len(listing), sum(size for _, size in listing)), prefix, skipped)


def measure_archive(path: Path) -> Size:
    """Read a whole archive, and count its files. Raises DumpError when it cannot be read."""
    with _open_entries(path, lambda _name: None) as entries:
        sizes = [entry.size_bytes for entry in entries]
    return Size(len(sizes), sum(sizes))


def _list_files(path: Path) -> tuple[Listing, tuple[str, ...]]:
    """Return the files, and the names of the skipped entries."""
    skipped: list[str] = []
    with _open_entries(path, skipped.append) as entries:
        listing = [(split_name(entry.name), entry.size_bytes) for entry in entries]
    if not listing:
        hint = f", only links such as {skipped[0]}: pack their targets instead (tar --dereference)" if skipped else ""
        raise DumpError(f"{path} has no file{hint}")
    return listing, tuple(skipped)


def _find_common_prefix(listing: Listing) -> tuple[str, ...]:
    return Path(os.path.commonpath(["/".join(parts[:-1]) for parts, _ in listing])).parts


@contextmanager
def open_uploads(old_files: OldUploads) -> Iterator[Iterator[Upload]]:
    """Yield an iterator over the files, named relative to the target folder. Raises DumpError, OSError."""
    with _open_entries(old_files.path, lambda _name: None) as entries:
        selected = (entry for entry in entries if _is_below(split_name(entry.name), old_files.prefix))
        yield (replace(entry, name="/".join(split_name(entry.name)[len(old_files.prefix) :])) for entry in selected)


class _StrictTarHeader(tarfile.TarInfo):
    """A tar header with stricter checks.

    By default, `tarfile` treats a missing or damaged header as the end of the archive, and reads names of any size.
    """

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
def _open_entries(path: Path, on_skip: OnSkip) -> Iterator[Iterator[Upload]]:
    if path.is_dir():
        yield _iter_folder(path, on_skip)
        return
    try:
        with path.open("rb", buffering=0) as file:
            # Not `zipfile.is_zipfile`, which checks the end: the last file of a tar archive may be a zip archive.
            if os.pread(file.fileno(), len(ZIP_MAGIC), 0) == ZIP_MAGIC:
                with open_zip(file) as archive:
                    yield _iter_zip(archive, on_skip)
            else:
                with (
                    open_decompressed(file) as content,
                    tarfile.open(fileobj=content, mode="r|", tarinfo=_StrictTarHeader) as stream,
                ):
                    yield _iter_tar(stream, on_skip)
                    # The checksum of a compressed file is at its very end.
                    while content.read(PIECE_BYTES):
                        pass
    except (tarfile.TarError, *DAMAGE_ERRORS) as error:
        raise DumpError(f"{path} is not a folder, tar or zip archive, or it is truncated ({error})") from error


def _iter_folder(root: Path, on_skip: OnSkip, prefix: str = "") -> Iterator[Upload]:
    with os.scandir(root / prefix) as scan:
        entries = sorted(scan, key=lambda entry: entry.name)
    for entry in entries:
        name = prefix + entry.name
        if entry.is_dir(follow_symlinks=False):
            yield from _iter_folder(root, on_skip, f"{name}/")
        elif entry.is_file(follow_symlinks=False):
            metadata = entry.stat()
            yield Upload(name, metadata.st_size, metadata.st_mtime, partial(io.FileIO, entry.path))
        else:
            on_skip(name)


def _iter_zip(archive: zipfile.ZipFile, on_skip: OnSkip) -> Iterator[Upload]:
    for member in archive.infolist():
        # The upper 16 bits are the file's Unix mode. Its file type is 0 if the archive does not record it.
        if not member.is_dir() and stat.S_IFMT(member.external_attr >> 16) in (0, stat.S_IFREG):
            modified_s = datetime(*member.date_time).timestamp()
            yield Upload(member.filename, member.file_size, modified_s, partial(archive.open, member))
        elif not member.is_dir():
            on_skip(member.filename)


def _iter_tar(stream: tarfile.TarFile, on_skip: OnSkip) -> Iterator[Upload]:
    for member in stream:
        if member.isfile():
            yield Upload(member.name, member.size, member.mtime, partial(_open_tar_member, stream, member))
        elif not member.isdir():
            on_skip(member.name)


def _open_tar_member(stream: tarfile.TarFile, member: tarfile.TarInfo) -> IO[bytes]:
    content = stream.extractfile(member)
    assert content
    return content


def split_name(name: str) -> list[str]:
    """Return the components of an entry's path. Raises DumpError if it leads out of its folder."""
    parts = [part for part in name.split("/") if part not in ("", ".")]
    if ".." in parts:
        raise DumpError(f"{name} would be unpacked outside the target folder, so this archive is refused")
    return parts


@contextmanager
def open_file_tree(old_files: OldUploads, scratch_parent: Path) -> Iterator[FileTree]:
    """Yield the files as a tree in a local folder. Raises DumpError, OSError.

    An archive is unpacked below ``scratch_parent`` while the block runs. Raises UsageError if it does not fit there.
    """
    if old_files.path.is_dir():
        with open_uploads(old_files) as entries:
            yield FileTree(
                old_files.path.joinpath(*old_files.prefix), {upload.name: upload.size_bytes for upload in entries}
            )
        return
    make_private_folder(scratch_parent)
    if shutil.disk_usage(scratch_parent).free < old_files.size.size_bytes:
        raise UsageError(
            f"{scratch_parent} has no space to unpack {old_files.path}: unpack it elsewhere, and import the folder"
        )
    with files.temporary_folder(scratch_parent) as scratch:
        with open_uploads(old_files) as entries:
            sizes = {upload.name: _unpack(upload, scratch / upload.name) for upload in entries}
        yield FileTree(scratch, sizes)


def _unpack(upload: Upload, path: Path) -> int:
    path.parent.mkdir(parents=True, exist_ok=True)
    with naming(path), upload.open() as content, path.open("wb") as file:
        shutil.copyfileobj(content, file)
    # Some programs give all files in an archive the earliest possible time. Such files keep the current time instead,
    # or else the next import would miss any change that leaves the size the same.
    if upload.modified_s > _MIN_PLAUSIBLE_TIME_S:
        os.utime(path, (upload.modified_s, upload.modified_s))
    return upload.size_bytes


async def find_distinct_folders(fleet: Fleet, folders: tuple[UploadFolder, ...]) -> list[UploadFolder]:
    """Return ``folders`` without duplicates: a folder that hosts share is returned only once. Raises WireError."""
    token, distinct_folders = secrets.token_hex(8), list[UploadFolder]()
    for folder in folders:
        if folder.member.host not in fleet.wires:
            raise WireError(
                f"{fleet.unreachable[folder.member.host]}; that host would not receive the imported files"
            )
    try:
        for folder in folders:
            if await _run_script(fleet.wires[folder.member.host], folder, _MARK_SCRIPT, token):
                distinct_folders.append(folder)
    finally:
        for folder in distinct_folders:
            await _run_script(fleet.wires[folder.member.host], folder, _CLEAN_SCRIPT, token)
    return distinct_folders


async def free_bytes(wire: Wire, folder: UploadFolder) -> int:
    """Return how many bytes an import may add beside the existing files. Raises WireError."""
    used, available, staged = (1024 * int(kb) for kb in (await _run_script(wire, folder, _SPACE_SCRIPT)).split())
    # Part of the disk is reserved for databases. For a shared folder, ``available`` already excludes that part.
    reserve = 0 if folder.is_shared else (used + available) * (100 - UPLOADS_REFUSED_PERCENT) // 100
    return max(0, available + staged - reserve)


async def _run_script(wire: Wire, folder: UploadFolder, script: str, token: str = "") -> str:
    """Run a shell script in the folder, with ``token`` and the host's name as its arguments. Return its stdout."""
    argv = folder.command_inside(("sh", "-euc", script, "import", token, folder.member.host))
    result = await run_data_command(wire, argv)
    if result.exit_code:
        reason = " / ".join(result.stderr.strip().splitlines()[-3:])
        raise WireError(f"{folder.member.host}: folder {folder.folder} of the application cannot be read: {reason}")
    return result.stdout

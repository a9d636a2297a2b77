"""Promotion: bring code back from a staging copy into the user's source folder.

The code is untrusted: any program on the staging copy could have altered its names and contents. Only regular files
are accepted, never hidden ones (.git/hooks or .envrc would run on the operator's computer). No link is followed.
"""

import base64
import json
import os
import re
import shutil
from collections.abc import AsyncIterable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from hashlib import sha256
from pathlib import Path, PurePosixPath

from holdfast.common.stored_keys import stored_keys
from holdfast.config.sources.project_folder import IGNORED_NAMES, MAX_SOURCE_FILES, FileIds
from holdfast.core.errors import RunError
from holdfast.host import files, records
from holdfast.host.files import write

MAX_FILE_BYTES, MAX_TOTAL_BYTES = 2**28, 2**30
VENV_MARKER = "pyvenv.cfg"
DIGEST = re.compile("[0-9a-f]{64}")
# Files that a site leaves behind while it runs or updates itself.
_RUNTIME_FILES = re.compile(r"(^|/)(wp-content/upgrade(-temp-backup)?/|error_log$)|\.(log|pyc)$")


@stored_keys(baseline="before", current="now", obstacle="why")
@dataclass(frozen=True, slots=True)
class Listing:
    """The files of a staging copy, each with its digest and size.

    - ``baseline``: the files as they were when they were copied from production, or when they were last promoted.
    - ``current``: the files as they are now.
    - ``obstacle``: the reason why the copy cannot run, or "".
    """

    baseline: dict[str, tuple[str, int]]
    current: dict[str, tuple[str, int]]
    obstacle: str = ""


@dataclass(frozen=True, slots=True)
class Change:
    """A file that was added, changed or removed on the staging copy.

    A digest is "" if the file does not exist. ``exclusion_reason`` says why the change cannot be promoted, or is "".
    """

    name: str
    old_digest: str
    new_digest: str
    size_bytes: int
    exclusion_reason: str = ""

    @property
    def kind(self) -> str:
        """The kind of change: "new", "changed" or "removed"."""
        if not self.new_digest:
            return "removed"
        return "changed" if self.old_digest else "new"


def read_listing(text: str) -> Listing:
    """Parse the file listing that a staging copy sent. Raises RunError."""
    try:
        listing = records.parse(Listing, text)
    except ValueError as error:
        raise RunError(f"the copy's list of files cannot be read: {error}") from None
    if len(listing.current) > MAX_SOURCE_FILES:
        raise RunError(f"the copy has more than {MAX_SOURCE_FILES} files: is a data folder missing from `files`?")
    return listing


def list_changes(listing: Listing, paths: Sequence[str] = ()) -> tuple[Change, ...]:
    """Return the changed files, sorted by name. If ``paths`` are given, include only files below them."""
    changes, absent_file = [], ("", 0)
    for name in sorted(listing.baseline.keys() | listing.current.keys()):
        old_digest, _ = listing.baseline.get(name, absent_file)
        new_digest, size_bytes = listing.current.get(name, absent_file)
        is_wanted = not paths or any(map(PurePosixPath(name).is_relative_to, paths))
        if old_digest != new_digest and is_wanted and not _RUNTIME_FILES.search(name):
            exclusion_reason = _find_exclusion_reason(name, (old_digest, new_digest), size_bytes)
            changes.append(Change(name, old_digest, new_digest, size_bytes, exclusion_reason))
    return tuple(changes)


def _find_exclusion_reason(name: str, digests: Iterable[str], size_bytes: int) -> str:
    parts = name.split("/")
    # On Windows file systems, "\" and ":" are separators, and a short name such as GIT~1 is an alias for .git.
    if not name.isprintable() or re.search(r"[\\:]|~\d", name) or not all(parts):
        return "its name is unsafe"
    if any(part.startswith(".") for part in parts[:-1]) or (parts[-1].startswith(".") and parts[-1] != ".htaccess"):
        return "it is hidden"
    if parts[-1].upper() == "HEAD":
        return "git would treat its folder as a repository, and run commands from its settings"
    if parts[-1].lower() == VENV_MARKER:
        return "editors would treat its folder as a Python environment, and run what is in it"
    if IGNORED_NAMES.intersection(parts):
        return "it is in a folder that releases leave out, such as node_modules"
    if not 0 <= size_bytes <= MAX_FILE_BYTES:
        return f"it is larger than {MAX_FILE_BYTES >> 20} MB"
    return "" if all(DIGEST.fullmatch(digest) for digest in digests if digest) else "it is not a regular file"


def find_conflicts(source: Path, changes: Sequence[Change], private_files: FileIds, is_built: bool) -> Iterator[str]:
    """Yield a message for each change that would destroy local data.

    ``private_files`` has the device and inode numbers of the cluster file and its key files. ``is_built`` means that
    a build adds files to each release. A file that is missing from ``source`` may then come from the build, so it
    does not count as removed by the user.
    """
    removed_paths = {source / change.name for change in changes if not change.new_digest}
    for change in changes:
        path = source / change.name
        if not change.new_digest and not os.path.lexists(path):
            continue
        ancestors = {folder for folder in path.parents if folder.is_relative_to(source)}
        if path.is_symlink() or any(map(_is_link_or_file, ancestors - removed_paths)):
            yield f"{change.name}: part of its path is a link, or a file where a folder is needed"
        elif any((folder / VENV_MARKER).exists() for folder in ancestors):
            yield f"{change.name}: it is in a Python environment, which would run it on this computer"
        elif path.is_dir() and not removed_paths.issuperset(entry for entry in path.rglob("*") if not entry.is_dir()):
            yield f"{change.name}: you have a folder of that name"
        elif path.is_file() and (path.stat().st_dev, path.stat().st_ino) in private_files:
            yield f"{change.name}: it is the cluster file, or a key file that the cluster file names"
        elif (local_digest := _local_digest(path)) not in (change.old_digest, change.new_digest):
            if local_digest:
                yield f"{change.name}: you have changed it, too"
            elif not is_built:
                yield f"{change.name}: you have removed it from your source folder"


def _is_link_or_file(path: Path) -> bool:
    return path.is_symlink() or (path.exists() and not path.is_dir())


def _local_digest(path: Path) -> str:
    """Return the SHA-256 of one of the user's files; "" if the file does not exist. Raises OSError."""
    return sha256(path.read_bytes()).hexdigest() if path.is_file() else ""


def require_free_space(source: Path, changes: Sequence[Change]) -> None:
    """Raise RunError if the changes are too large to be code, or would take over half of the free disk space."""
    size_bytes = sum(change.size_bytes for change in changes)
    if size_bytes > min(MAX_TOTAL_BYTES, shutil.disk_usage(source).free // 2):
        raise RunError(f"the changes are too large ({size_bytes >> 20:,} MB): name only the folders to promote")


async def receive(lines: AsyncIterable[str], changes: Sequence[Change], folder: Path) -> None:
    """Receive files from a staging copy. Each is saved in ``folder``, with its digest as the file name.

    The files arrive in the order of ``changes``. Each consists of lines of base64, followed by a line with a single
    dot. Raises RunError if a file is missing, or its digest differs from `Change.new_digest`.
    """
    pending_changes, content = [*reversed(changes)], bytearray()
    async for line in lines:
        try:
            content += b"" if line == "." else base64.b64decode(line, validate=True)
        except ValueError:
            break
        if not pending_changes or len(content) > pending_changes[-1].size_bytes:
            break
        if line == ".":
            if sha256(content).hexdigest() != pending_changes[-1].new_digest:
                break
            write(folder / pending_changes.pop().new_digest, content)
            content.clear()
    if pending_changes:
        raise RunError(f"{pending_changes[-1].name} has changed since it was listed; nothing was promoted: try again")


def apply_changes(source: Path, changes: Sequence[Change], folder: Path) -> None:
    """Apply changes to a source folder, each file atomically. ``folder`` has the received files.

    After an interruption, it is safe to apply the same changes again.
    """
    # Removals come first, because a new file may take the place of a removed folder, or the other way round.
    for change in sorted(changes, key=lambda change: bool(change.new_digest)):
        path = source / change.name
        if change.new_digest:
            mode = path.stat().st_mode & 0o777 if path.exists() else 0o644
            files.replace(path, (folder / change.new_digest).read_bytes(), mode)
        elif path.is_file():
            files.remove(path)
            for ancestor in (parent for parent in path.parents if source in parent.parents):
                files.remove_empty_folder(ancestor)


def encode_promoted(changes: Sequence[Change]) -> bytes:
    """Return the message that reports the promoted changes to the staging copy."""
    return json.dumps(
        {change.name: (change.new_digest, change.size_bytes) if change.new_digest else None for change in changes}
    ).encode()

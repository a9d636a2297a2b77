"""Code comes back from a staging copy into the user's source folder.

It is a stranger's: whoever ran on the copy chose every name, size and byte. Only plain files come, never hidden ones
(.git/hooks, .envrc and the like run on the operator's computer), and nothing is written through a link.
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

from holdfast.design.load import IGNORED, MAX_SOURCE_FILES, Private
from holdfast.host import files, records
from holdfast.runner.errors import RunError

FILE_BYTES_MAX, ALL_BYTES_MAX = 2**28, 2**30
VENV_MARKER = "pyvenv.cfg"
DIGEST = re.compile("[0-9a-f]{64}")
# What a site leaves while it runs, or updates itself.
_LITTER = re.compile(r"(^|/)(wp-content/upgrade(-temp-backup)?/|error_log$)|\.(log|pyc)$")


@dataclass(frozen=True, slots=True)
class Listing:
    """The digests and sizes of a copy's code at its last promotion, and now. ``why``: what keeps it from running."""

    before: dict[str, tuple[str, int]]
    now: dict[str, tuple[str, int]]
    why: str = ""


@dataclass(frozen=True, slots=True)
class Change:
    """A file that differs: its digests ("" for none), and its size now. ``left_out``: why it cannot be promoted."""

    name: str
    before: str
    now: str
    size_bytes: int
    left_out: str = ""

    @property
    def kind(self) -> str:
        """What has happened to it, in one word."""
        return "removed" if not self.now else "changed" if self.before else "new"


def read_listing(text: str) -> Listing:
    """Read what a copy says of its code. Raises RunError."""
    try:
        found = records.parse(Listing, text)
    except ValueError as error:
        raise RunError(f"the copy's list of files cannot be read: {error}") from None
    if len(found.now) > MAX_SOURCE_FILES:
        raise RunError(f"the copy has more than {MAX_SOURCE_FILES} files: is a folder missing under files?")
    return found


def changes(listing: Listing, below: Sequence[str] = ()) -> tuple[Change, ...]:
    """Return what differs, sorted; ``below``: only at these paths."""
    found, nothing = [], ("", 0)
    for name in sorted(listing.before.keys() | listing.now.keys()):
        (before, _), (now, size_bytes) = listing.before.get(name, nothing), listing.now.get(name, nothing)
        is_wanted = not below or any(map(PurePosixPath(name).is_relative_to, below))
        if before != now and is_wanted and not _LITTER.search(name):
            found.append(Change(name, before, now, size_bytes, _why_not(name, (before, now), size_bytes)))
    return tuple(found)


def _why_not(name: str, digests: Iterable[str], size_bytes: int) -> str:
    parts = name.split("/")
    # To some file systems \ and : divide paths, and GIT~1 is .git.
    if not name.isprintable() or re.search(r"[\\:]|~\d", name) or not all(parts):
        return "its name is unsafe"
    if any(each.startswith(".") for each in parts[:-1]) or (parts[-1].startswith(".") and parts[-1] != ".htaccess"):
        return "it is hidden"
    if parts[-1].upper() == "HEAD":
        return "git would take its folder for a repository, and run what that says"
    if parts[-1].lower() == VENV_MARKER:
        return "editors would take its folder for a Python environment, and run what is in it"
    if IGNORED.intersection(parts):
        return "no release has such a folder"
    if not 0 <= size_bytes <= FILE_BYTES_MAX:
        return f"it has more than {FILE_BYTES_MAX >> 20} MB"
    return "" if all(DIGEST.fullmatch(each) for each in digests if each) else "it is no plain file"


def conflicts(source: Path, wanted: Sequence[Change], private: Private, is_built: bool) -> Iterator[str]:
    """Say which changes would destroy something in a source folder. ``is_built``: a build adds files to it."""
    removed = {source / each.name for each in wanted if not each.now}
    for each in (one for one in wanted if one.now or os.path.lexists(source / one.name)):
        path = source / each.name
        above = [folder for folder in path.parents if folder.is_relative_to(source) and folder not in removed]
        if any(one.is_symlink() or (one.exists() and not one.is_dir()) for one in above) or path.is_symlink():
            yield f"{each.name}: there is a link or a file on its way"
        elif any((folder / VENV_MARKER).exists() for folder in path.parents if folder.is_relative_to(source)):
            yield f"{each.name}: that is in a Python environment, which would run it on this computer"
        elif path.is_dir() and not removed.issuperset(one for one in path.rglob("*") if not one.is_dir()):
            yield f"{each.name}: you have a folder of that name"
        elif path.is_file() and (path.stat().st_dev, path.stat().st_ino) in private:
            yield f"{each.name}: that is the cluster file, or one of its keys"
        elif (own := _local_digest(path)) not in (each.before, each.now) and (own or not is_built):
            yield f"{each.name}: you have {'changed' if own else 'removed'} it, too"


def _local_digest(path: Path) -> str:
    """Return the SHA-256 of one of the user's files; "" only if there is none. Raises OSError."""
    return sha256(path.read_bytes()).hexdigest() if path.is_file() else ""


def require_room(source: Path, wanted: Sequence[Change]) -> None:
    """Raise RunError for more than code usually is, or than fits."""
    size_bytes = sum(each.size_bytes for each in wanted)
    if size_bytes > min(ALL_BYTES_MAX, shutil.disk_usage(source).free // 2):
        raise RunError(f"the changes have {size_bytes >> 20:,} MB, which is too much: name the folders that you want")


async def receive(lines: AsyncIterable[str], wanted: Sequence[Change], folder: Path) -> None:
    """Keep files in a folder, each called like its digest. Raises RunError unless they are those that were shown."""
    left, content = [*reversed(wanted)], bytearray()
    async for line in lines:
        try:
            content += b"" if line == "." else base64.b64decode(line, validate=True)
        except ValueError:
            break
        if not left or len(content) > left[-1].size_bytes:
            break
        if line == ".":
            if sha256(content).hexdigest() != left[-1].now:
                break
            (folder / left.pop().now).write_bytes(content)
            content.clear()
    if left:
        raise RunError(f"{left[-1].name} has changed since it was listed; nothing was promoted: try again")


def put(source: Path, wanted: Sequence[Change], folder: Path) -> None:
    """Make the changes in a source folder, each file whole; ``folder`` has what was received. It may be repeated."""
    for each in sorted(wanted, key=lambda each: bool(each.now)):
        path = source / each.name
        if each.now:
            files.replace(
                path, (folder / each.now).read_bytes(), path.stat().st_mode & 0o777 if path.exists() else 0o644
            )
        elif path.is_file():
            files.remove(path)
            for above in (one for one in path.parents if source in one.parents):
                files.remove_empty(above)


def noted(wanted: Sequence[Change]) -> bytes:
    """Return what tells a copy that changes are promoted."""
    return json.dumps({each.name: (each.now, each.size_bytes) if each.now else None for each in wanted}).encode()

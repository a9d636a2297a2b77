"""One end of a copy between two servers; see `host_changes/transfers.py`. Runs as the user who owns the folder."""

import base64
import json
import os
import pwd
import stat
import sys
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from holdfast.core.service.processes import lower_own_priority
from holdfast.core.service.protocol import Data, emit_event
from holdfast.core.service.requests import TransferRequest
from holdfast.host import commands, disks, files
from holdfast.host.errors import HostError

# While this marker is in a folder, its first full copy is unfinished, and its files may be overwritten.
SEEDING_MARKER = ".seeding"
CHUNK_BYTES = 192 * 1024


def answer(request: TransferRequest) -> Data:
    """Perform one ``step`` of a transfer in ``folder``. Raises HostError.

    The steps "list", "send" and "receive" work on files. The steps "begin", "abandon" and "end" control seeding, the
    first full copy of the folder to a new host.
    """
    folder, step = Path(request["folder"]), request["step"]
    if not files.is_folder(folder):
        if step != "begin":
            return {"files": {}}
        owner = pwd.getpwnam(request["user"])
        files.make_folder(folder, 0o700, owner.pw_uid, owner.pw_gid)
    lower_own_priority()
    commands.become_user(request["user"])
    os.umask(0o027)
    if step == "list":
        return {"files": list_entries(folder, request["patterns"])}
    if step == "begin":
        return {"moved_to": begin_seeding(folder, request["patterns"])}
    if step == "abandon":
        return {"moved_to": abandon_seeding(folder, request["patterns"])}
    if step == "send":
        send_files(folder, request["names"])
    elif step == "receive":
        for name in request["remove"]:
            files.remove(path_within(folder, name))
        if request["size_bytes"] and (obstacle := disks.find_copy_obstacle(folder, request["size_bytes"])):
            raise HostError(f"{folder}: {obstacle}")
        receive_files(folder, map(json.loads, sys.stdin.buffer))
    else:
        files.remove(folder / SEEDING_MARKER)
    return {}


def list_entries(folder: Path, patterns: Sequence[str]) -> dict[str, tuple[int, int]]:
    """Map each entry's name to its size and mtime in ns, in the order of ``patterns``. A directory has (0, 0)."""
    # Files that match later patterns, such as indexes, refer to files that match earlier patterns. Evaluate the
    # patterns in reverse order, so that every referenced file is listed even if a backup is being written meanwhile.
    matches = [sorted(folder.glob(pattern)) for pattern in reversed(patterns)]
    entries = {}
    for path in (path for paths in reversed(matches) for path in paths):
        with suppress(FileNotFoundError):
            status, name = path.lstat(), str(path.relative_to(folder))
            if stat.S_ISDIR(status.st_mode):
                entries[name] = (0, 0)
            elif stat.S_ISREG(status.st_mode):
                entries[name] = (status.st_size, status.st_mtime_ns)
    return entries


def begin_seeding(folder: Path, patterns: Sequence[str]) -> str:
    """Mark a folder as being seeded and move its old files aside.

    The old files are not deleted, because they may exist nowhere else. Returns their new location, or "" if nothing
    was moved.
    """
    if files.is_folder(folder / SEEDING_MARKER):
        return ""
    aside_dir = _put_aside(folder, patterns, "former")
    files.make_folder(folder / SEEDING_MARKER)
    return aside_dir


def abandon_seeding(folder: Path, patterns: Sequence[str]) -> str:
    """Move an unfinished copy aside; return its new location, or "" if nothing was moved."""
    if not files.is_folder(folder / SEEDING_MARKER):
        return ""
    aside_dir = _put_aside(folder, patterns, "partial")
    files.remove(folder / SEEDING_MARKER)
    return aside_dir


def _put_aside(folder: Path, patterns: Sequence[str], label: str) -> str:
    aside_dir = folder / time.strftime(f".{label}-%Y%m%d-%H%M%S", time.gmtime())
    for name in sorted(list_entries(folder, patterns)):
        # A missing entry was already moved with its directory.
        if files.stat_path(folder / name):
            files.make_folder((aside_dir / name).parent, 0o700)
            files.move(folder / name, aside_dir / name)
    return str(aside_dir) if files.is_folder(aside_dir) else ""


def send_files(folder: Path, names: Iterable[str]) -> None:
    """Send the content of files as events, skipping files that no longer exist."""
    for name in names:
        if files.is_folder(path := path_within(folder, name)):
            emit_event(event="directory", name=name)
            continue
        with suppress(FileNotFoundError), files.open_for_reading(path) as file:
            emit_event(event="file", name=name, time_ns=os.fstat(file.fileno()).st_mtime_ns)
            while chunk := file.read(CHUNK_BYTES):
                emit_event(event="chunk", data=base64.b64encode(chunk).decode())
            emit_event(event="end")


def receive_files(folder: Path, events: Iterator[Data]) -> None:
    """Write the files from the events of `send_files`, each one atomically. Raises HostError."""
    for event in events:
        path = path_within(folder, event["name"])
        if event["event"] == "directory":
            files.make_folder(path, 0o750)
            continue
        with files.replacing(path, 0o640) as file:
            while "data" in (chunk := next(events, {})):
                file.write(base64.b64decode(chunk["data"]))
            if not chunk:
                raise HostError(f"only a part of {path} arrived")
            file.flush()
            # Keep the original modification time, because retention and recovery depend on it.
            os.utime(file.fileno(), ns=(event["time_ns"], event["time_ns"]))


def path_within(folder: Path, name: str) -> Path:
    """Return the path for a name received from another host. Raises HostError if it lies outside ``folder``."""
    if ".." in (path := folder / name).parts or folder not in path.parents:
        raise HostError(f"{name!r} is not within {folder}")
    return path

"""Look for SQLite databases in use in an application's shared folders, where the hosts would damage them.

sqlite REPORT NAME FOLDER [NAME FOLDER …]    list the databases in the file REPORT, and fail if there are any

NAME is the folder's name in the cluster file.

Anybody may upload a database, under any name, and a journal beside it. So a file counts only if SQLite has locked it,
or if it was changed in place since a search first saw it.
"""

import fcntl
import json
import os
import struct
import sys
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from holdfast.config.options.volumes import SHARED_SQLITE_REMEDY
from holdfast.host import files
from holdfast.host.errors import HostError

from .sharing import is_sqlite
from .volumes import list_entries

# The search examines this many entries of each folder, the shallowest first.
SEARCHED_ENTRIES_MAX = 3000
# SQLite locks only these bytes of a database. In WAL mode it holds a lock for as long as the file is open.
LOCK_OFFSET_BYTES, LOCK_LENGTH_BYTES = 2**30, 512
# `struct flock`: type, whence, start, length and process.
FLOCK = struct.Struct("hhqqi0q")


def find_sqlite(folder: Path) -> Iterator[Path]:
    """Yield the SQLite databases near the top of a directory tree. No link is followed."""
    pending = deque([(folder, True)])  # Pairs of (path, is_directory).
    for _ in range(SEARCHED_ENTRIES_MAX):
        if not pending:
            break
        path, is_directory = pending.popleft()
        # The application may remove or replace the entry meanwhile.
        with suppress(OSError):
            if is_directory:
                pending += list_entries(path)
            elif is_sqlite(path):
                yield path


def is_locked_by_sqlite(path: Path) -> bool:
    """Return whether SQLite holds a lock on a file, on any host. Takes no lock itself. Raises OSError."""
    query = FLOCK.pack(fcntl.F_WRLCK, os.SEEK_SET, LOCK_OFFSET_BYTES, LOCK_LENGTH_BYTES, 0)
    with files.open_for_reading(path) as file:
        lock_type, _, start, _, _ = FLOCK.unpack(fcntl.fcntl(file, fcntl.F_GETLK, query))
    # A lock on the whole file is not SQLite's.
    return bool(lock_type != fcntl.F_UNLCK and start >= LOCK_OFFSET_BYTES)


def main(report_file: str, *arguments: str) -> None:
    """Report the first database in use of each folder. Raises HostError if there is one."""
    # The modification time that each database had when it was first seen, by its folder and inode.
    times_file = Path(f"{report_file}.seen")
    former_times_ns = json.loads(times_file.read_text()) if times_file.exists() else {}
    first_times_ns: dict[str, int] = {}
    paths: dict[str, str] = {}
    for name, folder in zip(arguments[::2], map(Path, arguments[1::2]), strict=True):
        for database in find_sqlite(folder):
            # The application may remove or replace the file meanwhile.
            with suppress(OSError):
                status = database.lstat()
                key = f"{name}:{status.st_ino}"
                first_times_ns[key] = former_times_ns.get(key, status.st_mtime_ns)
                if first_times_ns[key] != status.st_mtime_ns or is_locked_by_sqlite(database):
                    paths.setdefault(name, f"{name}/{database.relative_to(folder)}")
    files.replace(times_file, json.dumps(first_times_ns))
    report = "".join(filter(str.isprintable, ", ".join(paths.values())))
    files.replace(Path(report_file), report)
    if report:
        raise HostError(f"a shared folder would damage the SQLite database {report}: {SHARED_SQLITE_REMEDY}")


if __name__ == "__main__":
    main(*sys.argv[1:])

"""Find the SQLite databases in folders, and make consistent copies of them while they are in use.

sqlite_copies find FOLDER…           print the path of each database, followed by a null byte
sqlite_copies copy TARGET FOLDER…    do the same, and copy each database to its path below TARGET

The files are untrusted, so this runs as their application. It imports nothing of Holdfast's, because an export sends
its source to the server.
"""

import os
import shutil
import sqlite3
import stat
import sys
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path

MAGIC, MIN_PAGE_BYTES = b"SQLite format 3\0", 512
# SQLite keeps these files beside a database. A copy has their committed changes, and they would damage it.
SIDE_FILE_SUFFIXES = ("-wal", "-shm", "-journal")
LOCK_TIMEOUT_S = 20.0
# The space that a copy must leave to the services on its disk.
RESERVE_BYTES = 256 * 2**20


def has_whole_pages(status: os.stat_result) -> bool:
    """Return whether a file could be a database. Most others are thus ruled out without being opened."""
    return stat.S_ISREG(status.st_mode) and status.st_size % MIN_PAGE_BYTES == 0


def find_databases(folder: str) -> Iterator[str]:
    """Yield the paths of the databases below a folder, whatever their names. No link below it is followed."""
    for directory, _, names in os.walk(folder):
        yield from filter(_is_database, (f"{directory}/{name}" for name in names))


def _is_database(path: str) -> bool:
    with suppress(FileNotFoundError, PermissionError):
        if has_whole_pages(os.lstat(path)):
            with Path(path).open("rb") as file:
                return file.read(len(MAGIC)) == MAGIC
    return False


def copy_database(path: Path, target: Path) -> None:
    """Copy a database as of one moment, with its owner, mode and times. Raises OSError."""
    status = path.lstat()
    target.parent.mkdir(parents=True, exist_ok=True)
    target.unlink(missing_ok=True)
    size_bytes = sum(size for size, _ in _read_versions(path).values())
    if size_bytes + RESERVE_BYTES > shutil.disk_usage(target.parent).free:
        raise OSError(f"the disk has no space for a temporary copy of {size_bytes / 1e6:,.0f} MB")
    try:
        _copy_in_transaction(path, target)
    except sqlite3.DatabaseError as error:
        # The database is damaged, or its program never releases the lock (locking_mode=EXCLUSIVE).
        if not _copy_if_idle(path, target):
            raise OSError(f"it keeps changing, and SQLite cannot read it: {error}") from None
    # The application may be able to read a file of another owner, but cannot give files away.
    with suppress(OSError):
        os.chown(target, status.st_uid, status.st_gid)
    target.chmod(stat.S_IMODE(status.st_mode))
    os.utime(target, ns=(status.st_atime_ns, status.st_mtime_ns))


def _copy_in_transaction(path: Path, target: Path) -> None:
    # With mode=ro, SQLite could not roll back a transaction that a crash has interrupted.
    uri = f"{path.absolute().as_uri()}?mode=rw"
    # Closing any descriptor of a file releases the process's locks on it, so `file` must outlive the connection.
    with path.open("rb") as file, closing(sqlite3.connect(uri, timeout=LOCK_TIMEOUT_S, uri=True)) as source:
        source.execute("BEGIN")
        source.execute("PRAGMA schema_version").fetchall()
        log = Path(f"{path}-wal")
        if log.exists() and log.stat().st_size:
            with closing(sqlite3.connect(target)) as copy:
                source.backup(copy)
        else:
            # The file has all commits, and our read lock keeps it as it is. Unlike SQLite's backup, this copy has
            # the same bytes, which matters if the database is somebody's upload.
            with target.open("wb") as target_file:
                shutil.copyfileobj(file, target_file)


def _copy_if_idle(path: Path, target: Path) -> bool:
    """Copy a database's files as a crash would leave them, and recover the copy. Return False if they changed."""
    versions = _read_versions(path)
    for suffix in versions:
        shutil.copyfile(f"{path}{suffix}", f"{target}{suffix}")
    if _read_versions(path) != versions:
        return False
    with suppress(sqlite3.DatabaseError), closing(sqlite3.connect(target)) as copy:
        copy.execute("PRAGMA schema_version")
    return True


def _read_versions(path: Path) -> dict[str, tuple[int, int]]:
    """Return the size and the time of the last change of each of a database's files, by suffix."""
    versions = {}
    for suffix in ("", *SIDE_FILE_SUFFIXES):
        with suppress(FileNotFoundError):
            status = os.lstat(f"{path}{suffix}")
            versions[suffix] = (status.st_size, status.st_ctime_ns)
    return versions


def main(verb: str, *arguments: str) -> None:
    """Run the subcommand ``verb``. Exits with a message if a database cannot be copied."""
    target, folders = (arguments[0], arguments[1:]) if verb == "copy" else ("", arguments)
    for folder in folders:
        for path in find_databases(folder):
            try:
                if target:
                    copy_database(Path(path), Path(f"{target}/{path}"))
                sys.stdout.buffer.write(os.fsencode(path) + b"\0")
            except OSError as error:
                if os.path.lexists(path):
                    sys.exit(f"the SQLite database {path!a} cannot be copied: {error}")


if __name__ == "__main__":
    main(*sys.argv[1:])

"""Collect the state of WAL archiving and of backups."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from holdfast.host.collectors import Data, read_host_state, read_mtimes


def collect(databases: Mapping[str, Mapping[str, Any]], standby_file: str, state: Mapping[str, Any]) -> Data:
    """Examine each local database, and call `read_host_state` with the keyword arguments in ``state``.

    ``standby_file`` exists at a standby site. Such a site makes no backups, so the result has only the current time.
    """
    if standby_file and Path(standby_file).exists():
        return read_host_state()
    return {"databases": {name: _examine(**paths) for name, paths in databases.items()}} | read_host_state(**state)


def _examine(data_folder: str, given_file: str, missed_files: Mapping[str, str]) -> Data:
    """Return these Unix times for one database, as far as they apply:

    - ``copy``: when the restored copy for inspection was started.
    - ``given``: when the last partial restore ended. Such a restore touches ``given_file``.
    - ``waits``: when the oldest unarchived segment became ready for archiving.
    - ``misses``: for each repository that lacks some WAL, when its marker in ``missed_files`` was written.
    """
    patterns = {"copy": f"{data_folder}-copy/postmaster.pid", "given": given_file}
    misses = {}
    # Only a leader archives WAL. A replica's unarchived segments are left over from its time as leader.
    if Path(data_folder, "postmaster.pid").exists() and not Path(data_folder, "standby.signal").exists():
        patterns["waits"] = f"{data_folder}/pg_wal/archive_status/*.ready"
        # A marker's content is not read, because a marker that was created on a full disk is empty.
        misses = {location: mtime for location, path in missed_files.items() for mtime in read_mtimes(path).values()}
    times = {key: min(mtimes.values()) for key, pattern in patterns.items() if (mtimes := read_mtimes(pattern))}
    return times | {"misses": misses}

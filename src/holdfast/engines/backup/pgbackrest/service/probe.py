"""Collect the state of WAL archiving and of backups."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from holdfast.host.collectors import Data, read_host_state, read_mtimes


def collect(databases: Mapping[str, Mapping[str, Any]], standby_file: str, state: Mapping[str, Any]) -> Data:
    """Return the archiving state of each local database, together with the general state of this host.

    ``state`` holds the keyword arguments of `read_host_state`, which name the units and files to report.

    ``standby_file`` exists at a standby site. Such a site makes no backups, so the result has only the current time.
    """
    if standby_file and Path(standby_file).exists():
        return read_host_state()
    times_by_database = {name: _read_event_times(**paths) for name, paths in databases.items()}
    return {"databases": times_by_database} | read_host_state(**state)


def _read_event_times(data_folder: str, given_file: str, missed_files: Mapping[str, str]) -> Data:
    """Return the Unix times of these events for one database. An event that has not happened is left out.

    - ``copy``: when the restored copy for inspection was started.
    - ``given``: when the last partial restore (of one database or table) ended, which is the mtime of ``given_file``.
    - ``waits``: when the oldest unarchived segment became ready for archiving.
    - ``misses``: for each repository that lacks some WAL, when the marker file that records this was written.
      ``missed_files`` maps each repository's location to the path of that file.
    """
    patterns = {"copy": f"{data_folder}-copy/postmaster.pid", "given": given_file}
    misses = {}
    # Only a leader archives WAL. A replica's unarchived segments are left over from its time as leader.
    if Path(data_folder, "postmaster.pid").exists() and not Path(data_folder, "standby.signal").exists():
        patterns["waits"] = f"{data_folder}/pg_wal/archive_status/*.ready"
        # The time comes from a marker's mtime and not from its content, which is empty if the disk was full.
        misses = {location: mtime for location, path in missed_files.items() for mtime in read_mtimes(path).values()}
    times = {}
    for event, pattern in patterns.items():
        if mtimes := read_mtimes(pattern):
            times[event] = min(mtimes.values())
    return times | {"misses": misses}

"""Collect evidence from a server, to help find the root cause of a problem. Read-only."""

import json
import os
import pwd
import time
from contextlib import suppress
from pathlib import Path

from holdfast.core.service.connect import OPEN, try_connections
from holdfast.core.service.processes import run
from holdfast.core.service.protocol import Data
from holdfast.core.service.requests import EvidenceRequest
from holdfast.core.service.systemd import read_unit_properties
from holdfast.core.service.users import user_name

UNIT_PROPERTIES = (
    "Id,Type,LoadState,ActiveState,SubState,UnitFileState,Result,ExecMainStatus,NRestarts,MainPID,InactiveEnterTimestamp,"
    "User,StateDirectory,ReadWritePaths"
)
SEARCH_TIMEOUT_S = 1.0
JOURNAL_LINES = 120
MIN_FREE_BYTES, MIN_FREE_INODES = 64 * 2**20, 100


def answer(request: EvidenceRequest) -> Data:
    """Return the state and journal of units, the problems of folders, and the ports that accept no connection.

    The request's ``folders`` maps paths to their expected owners; the units' data folders are checked as well. Its
    ``ports`` lists the (address, port) of each service to connect to.
    """
    units: dict[str, Data] = dict(read_unit_properties(request["units"], UNIT_PROPERTIES))
    for properties in units.values():
        properties["is_suspended"] = is_suspended(properties.get("MainPID") or "0")
    data_folders = {name: data_folders_of(properties) for name, properties in units.items()}
    owners = {path: units[name].get("User") or "root" for name, paths in data_folders.items() for path in paths}
    return {
        "now_s": time.time(),
        "units": units,
        "data_folders": data_folders,
        "journals": {name: read_unit_journal(name) for name in request["units"]},
        "folders": {
            path: problems
            for path, owner in (owners | request["folders"]).items()
            if (problems := find_folder_problems(Path(path), owner))
        },
        "closed_ports": find_closed_ports([(address, port) for address, port in request["ports"]]),
    }


def is_suspended(pid: str) -> bool:
    """Return whether a process has been stopped by a signal such as SIGSTOP."""
    with suppress(OSError):
        # The state follows the process name in parentheses. T and t mean stopped; see proc_pid_stat(5).
        state = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
        return state in ("T", "t")
    return False


def data_folders_of(properties: Data) -> list[str]:
    """Return the folders in which a unit keeps its data, according to its systemd properties."""
    paths = [f"/var/lib/{name}" for name in properties.get("StateDirectory", "").split()]
    paths += [path.lstrip("-+") for path in properties.get("ReadWritePaths", "").split()]
    return [path for path in dict.fromkeys(paths) if path.startswith("/var/lib/")]


def read_unit_journal(unit: str) -> list[Data]:
    """Return a unit's last journal lines, including systemd's messages about the unit, oldest first."""
    argv = ["journalctl", "-q", "-u", unit, "-n", str(JOURNAL_LINES), "-o", "json"]
    fields = "--output-fields=MESSAGE,SYSLOG_IDENTIFIER,PRIORITY"
    lines = run([*argv, fields], timeout_s=5.0).stdout.splitlines()
    return [
        {
            "at_s": int(entry["__REALTIME_TIMESTAMP"]) / 1e6,
            "program": entry.get("SYSLOG_IDENTIFIER", ""),
            "text": entry["MESSAGE"][:600],
        }
        for entry in map(json.loads, lines)
        if isinstance(entry.get("MESSAGE"), str)
    ]


def find_folder_problems(path: Path, owner: str) -> Data:
    """Return the problems of a folder: it is missing, full or read-only, or has an entry with the wrong owner."""
    try:
        disk = os.statvfs(path)
    except OSError as error:
        return {"missing": error.strerror}
    problems: Data = {}
    free_bytes = disk.f_bavail * disk.f_frsize
    # Some file systems report no inode counts.
    lacks_inodes = disk.f_files > 0 and disk.f_favail < MIN_FREE_INODES
    if free_bytes < MIN_FREE_BYTES or lacks_inodes:
        problems["full"] = free_bytes
    if disk.f_flag & os.ST_RDONLY:
        problems["read_only"] = True
    if owner != "root" and (mismatch := find_wrong_owner(path, owner)):
        problems["wrong_owner"] = mismatch
    return problems


def find_wrong_owner(folder: Path, owner: str) -> list[str]:
    """Return [path, actual owner, expected owner] for the first entry with the wrong owner; [] if none is found."""
    deadline_s = time.monotonic() + SEARCH_TIMEOUT_S
    try:
        expected_uid = pwd.getpwnam(owner).pw_uid
    except KeyError:
        return []
    for parent, _, files in os.walk(folder):
        for path in (Path(parent), *(Path(parent, name) for name in files)):
            with suppress(OSError):
                if (uid := path.lstat().st_uid) != expected_uid:
                    return [str(path), user_name(uid), owner]
        if time.monotonic() > deadline_s:
            break
    return []


def find_closed_ports(targets: list[tuple[str, int]]) -> list[list[object]]:
    """Return [address, port, outcome] for each target that accepts no connection."""
    return [[*target, outcome] for target, outcome in try_connections(targets).items() if outcome != OPEN]

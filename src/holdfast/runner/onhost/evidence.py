"""What a server can tell of the causes when something on it is not well; changes nothing."""

import json
import os
import pwd
import time
from contextlib import suppress
from pathlib import Path

from holdfast.runner.onhost.connect import OPEN, tried
from holdfast.runner.onhost.processes import run
from holdfast.runner.onhost.protocol import Data
from holdfast.runner.onhost.systemd import unit_facts
from holdfast.runner.onhost.users import user_name

FACTS = (
    "Id,Type,LoadState,ActiveState,SubState,UnitFileState,Result,ExecMainStatus,NRestarts,MainPID,InactiveEnterTimestamp,"
    "User,StateDirectory,ReadWritePaths"
)
SEARCH_S = 1.0
LINES = 120
ROOM_BYTES, ROOM_FILES = 64 * 2**20, 100


def answer(request: Data) -> Data:
    """Return what systemd and the journal say of units, what ails folders, and which ports do not answer.

    ``folders``: each with its owner; those of units come besides. ``ports``: addresses and ports of others' services.
    """
    units: dict[str, Data] = {
        name: facts | halted(facts) for name, facts in unit_facts(request["units"], FACTS).items()
    }
    homes = {name: data_of(facts) for name, facts in units.items()}
    folders = {path: units[name].get("User") or "root" for name, own in homes.items() for path in own}
    return {
        "now_s": time.time(),
        "units": units,
        "homes": homes,
        "words": {name: words_of(name) for name in request["units"]},
        "folders": {
            path: found
            for path, owner in (folders | request["folders"]).items()
            if (found := ailing(Path(path), owner))
        },
        "closed": closed([(address, port) for address, port in request["ports"]]),
    }


def halted(facts: Data) -> Data:
    """Return whether the main process of a unit was halted by a signal."""
    with suppress(OSError):
        state = Path(f"/proc/{facts.get('MainPID') or 0}/stat").read_text().rpartition(")")[2].split()[0]
        return {"halted": state in "Tt"}
    return {"halted": False}


def data_of(facts: Data) -> list[str]:
    """Return the folders in which a unit keeps its data, as systemd knows them."""
    named = [f"/var/lib/{name}" for name in facts.get("StateDirectory", "").split()]
    named += [path.lstrip("-+") for path in facts.get("ReadWritePaths", "").split()]
    return [path for path in dict.fromkeys(named) if path.startswith("/var/lib/")]


def words_of(unit: str) -> list[Data]:
    """Return the last lines that a unit and systemd wrote about it, the newest last."""
    argv = ["journalctl", "-q", "-u", unit, "-n", str(LINES), "-o", "json"]
    fields = "--output-fields=MESSAGE,SYSLOG_IDENTIFIER,PRIORITY"
    lines = run([*argv, fields], 5.0).stdout.splitlines()
    return [
        {
            "at_s": int(found["__REALTIME_TIMESTAMP"]) / 1e6,
            "by": found.get("SYSLOG_IDENTIFIER", ""),
            "text": found["MESSAGE"][:600],
        }
        for found in map(json.loads, lines)
        if isinstance(found.get("MESSAGE"), str)
    ]


def ailing(path: Path, owner: str) -> Data:
    """Return what is wrong with a folder: no room, read-only, or something in it that belongs to somebody else."""
    try:
        found = os.statvfs(path)
    except OSError as error:
        return {"missing": error.strerror}
    wrong: Data = {}
    # Some file systems do not count their files.
    if found.f_bavail * found.f_frsize < ROOM_BYTES or (found.f_files and found.f_favail < ROOM_FILES):
        wrong["full"] = found.f_bavail * found.f_frsize
    if found.f_flag & os.ST_RDONLY:
        wrong["read_only"] = True
    if owner != "root" and (other := wrong_owner(path, owner)):
        wrong["wrong_owner"] = other
    return wrong


def wrong_owner(folder: Path, owner: str) -> list[str]:
    """Return the first thing in a folder that is not its owner's, whose it is and should be; [] for nothing."""
    end_s = time.monotonic() + SEARCH_S
    try:
        wanted = pwd.getpwnam(owner).pw_uid
    except KeyError:
        return []
    for root, _, files in os.walk(folder):
        for path in (Path(root), *(Path(root, name) for name in files)):
            with suppress(OSError):
                if (uid := path.lstat().st_uid) != wanted:
                    return [str(path), user_name(uid), owner]
        if time.monotonic() > end_s:
            break
    return []


def closed(targets: list[tuple[str, int]]) -> list[list[object]]:
    """Return address and port of those that accept no connection, and whether they refused it or were silent."""
    return [[*target, how] for target, how in tried(targets).items() if how != OPEN]

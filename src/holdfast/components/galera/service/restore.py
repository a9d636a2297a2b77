# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
"""The whole cluster goes back to an earlier moment: galera-tool restore FACTS VERB NOTE

prepare NOTE  this member gets the data of that moment, beside the database, which goes on
hold NOTE     this member stops, and waits with all others for the one that has these data
finish NOTE   that one puts them in place, and starts the cluster with them; the others get a copy
undo NOTE     a restore that has not ended is given up: the cluster starts with what it had

NOTE is JSON (`recovery_target.py`). The member that restores keeps it in a file with its phase, and the others
ask for it before they start. So it does not matter who loses power or comes back in the middle.
"""

import json
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

from holdfast.host import files

from .archive import hand_over
from .copies import remove, restore, stop
from .decision import RESTORES, RUNS
from .facts import COPIES, DATA, ENDED, HANDED_OVER, RESTORE, Facts, ended_here, facts_for_root, read_json, write_json
from .kept import Kept, NoBackupError, RecoveryTarget
from .peers import state_of, states
from .store import FACTS, TOOL, Failed, as_server, everything, run

UNIT = "mariadb.service"
PREPARED, RESTORED, DONE = "prepared", "restored", "done"
# Where the data of the moment are until they are in place, and then those that were there before.
COPY, FORMER = COPIES / "restored", COPIES / "former"
STOP_S, START_S, REPLICA_S = 600.0, 180.0, 60.0
Note = dict[str, Any]


def mark(note: Note, phase: str, **more: object) -> None:
    """Write down how far this restore is. If it is given up, the one before it is the last one again."""
    found = read_json(RESTORE)
    past = found if found.get("phase") == DONE and found["since"] != note["since"] else found.get("past", {})
    kept = {name: each for name, each in past.items() if name != "past"}
    # The note must not be on the disk before the data that it speaks of.
    files.flush(DATA)
    write_json(RESTORE, note | {"phase": phase, "past": kept, **more})


def is_begun(note: Note, *phases: str) -> bool:
    """Tell whether this very restore is in one of some phases here."""
    found = read_json(RESTORE)
    return bool(found.get("since") == note["since"] and found["phase"] in phases)


def prepare(facts: Facts, note: Note) -> None:
    """Get the data. Raises Failed, NoBackupError: nothing has changed then."""
    if state_of(facts, facts.own).get("role"):
        # The moment may lie in the last half minute, whose log is in no backup yet.
        hand_over(facts, note["left"], anew=True)
    number = get_data(facts, RecoveryTarget(**note["goal"]), everything(facts)[0])
    mark(note, PREPARED)
    print(f"the data are there, up to transaction {number}; the database goes on until all members stop")


def get_data(facts: Facts, goal: RecoveryTarget, kept: tuple[Kept, ...]) -> int:
    """Have the data of a moment lie beside the database; return their last transaction. Raises as `prepare`."""
    if read_json(RESTORE).get("phase") not in (RESTORES, RESTORED):
        # A power cut at the end of the last restore has left them. They would be taken for the present data.
        as_server("rm", "-rf", "--", str(FORMER))
    remove(COPY)
    number = restore(facts, COPY, goal, kept)
    stop(COPY)
    as_server("sh", "-c", 'cd "$0" && rm -f socket pid server.log', str(COPY))
    return number


def put_in_place(facts: Facts, note: Note) -> None:
    """Stop this member, and give it those data instead of its own. Raises Failed."""
    run("systemctl", "stop", UNIT)
    in_copies(PUT_IN_PLACE)
    write_json(ENDED, {"ended": sorted({*ended_here(facts), note["left"]})})


def hold(facts: Facts, note: Note) -> None:
    """Stop this member, and let it wait. Raises Failed."""
    if note["host"] == facts.own:
        mark(note, RESTORES)
    run("systemctl", "stop", UNIT)
    # Who was in the cluster last does not matter any more.
    as_server("rm", "-f", str(DATA / "gvwstate.dat"))
    if note["former"] == facts.own:
        found = hand_over(facts, note["left"], anew=True)
        lacking = [f"{place} ({each['why']})" for place, each in found.items() if each["why"]]
        print(f"all log is handed over, but to {' and '.join(lacking)}" if lacking else "all log is handed over")
        write_json(HANDED_OVER, {"since": note["since"]})
    run("systemctl", "start", "--no-block", UNIT)


def finish(facts: Facts, note: Note) -> None:
    """Put the data in place, and start the cluster with them. Raises Failed."""
    if is_begun(note, RESTORES):
        if serving := [name for name, each in states(facts, facts.others).items() if each.get("phase") == RUNS]:
            raise Failed(f"{', '.join(serving)} still serves: give the same command again")
        put_in_place(facts, note)
        mark(note, RESTORED)
        run("systemctl", "start", "--no-block", UNIT)
    try:
        wait("the cluster runs with the restored data", lambda: bool(state_of(facts, facts.own).get("role")), START_S)
    except Failed as error:
        raise Failed(f"{error}; {given_up(facts, note)}") from error
    # Passwords may have changed since.
    as_server(TOOL, "accounts", FACTS, "apply")
    mark(note, DONE, until=str(time.time()))
    as_server("rm", "-rf", "--", str(FORMER))
    print("the database runs with the restored data; the other members get a copy")


# Both are run where the copies are, and go on where they were cut off: the names of folders say how far that was.
# `.sst` says that the data beside it are not whole (`run.py`), so it goes with them.
PUT_IN_PLACE = """
set -eu
if [ -d restored ]; then
    mkdir -p former
    find .. -mindepth 1 -maxdepth 1 '(' ! -name '.?*' -o -name .sst ')' -exec mv -t former -- {} +
    sync -f .
    mv restored fresh
    sync -f .
fi
[ ! -d fresh ] || find fresh -mindepth 1 -maxdepth 1 -exec mv -t .. -- {} +
rm -rf fresh
sync -f .
"""
TAKE_BACK = """
set -eu
if [ -d former ]; then
    # Else a part of the former data is in its place yet.
    [ -d restored ] || find .. -mindepth 1 -maxdepth 1 ! -name '.?*' -exec rm -rf -- {} +
    sync -f .
    mv former back
    sync -f .
fi
[ ! -d back ] || find back -mindepth 1 -maxdepth 1 -exec mv -t .. -- {} +
rm -rf back fresh restored
sync -f .
"""


def in_copies(script: str) -> None:
    """Run a script of the server's user where the copies are. Raises Failed."""
    as_server("sh", "-c", f'mkdir -p "$0" && cd "$0"\n{script}', str(COPIES))


def undo(facts: Facts, note: Note) -> None:
    """Give a restore up that has not ended. Raises Failed."""
    if not is_begun(note, DONE):
        print(given_up(facts, note))


def given_up(facts: Facts, note: Note) -> str:
    """Have the cluster start with what it had; say so. Raises Failed."""
    stopped = read_json(RESTORE).get("phase") in (RESTORES, RESTORED)
    if stopped:
        run("systemctl", "stop", UNIT)
        in_copies(TAKE_BACK)
        write_json(ENDED, {"ended": sorted(ended_here(facts) - {note["left"]})})
    if past := read_json(RESTORE).get("past"):
        write_json(RESTORE, past)
    else:
        files.remove(Path(RESTORE))
    if stopped:
        run("systemctl", "start", "--no-block", UNIT)
    remove(COPY)
    return "the cluster goes on with the data that it had"


def wait(what: str, is_so: Any, limit_s: float) -> None:
    """Wait for something. Raises Failed."""
    end = time.monotonic() + limit_s
    while not is_so():
        if time.monotonic() > end:
            raise Failed(f"waited {limit_s:.0f} s in vain until {what}")
        time.sleep(0.5)


if __name__ == "__main__":
    try:
        act = {"prepare": prepare, "hold": hold, "finish": finish, "undo": undo}[sys.argv[2]]
        act(facts_for_root(sys.argv[1]), json.loads(sys.argv[3]))
    except (Failed, NoBackupError, OSError, subprocess.SubprocessError) as error:
        sys.exit(str(error))

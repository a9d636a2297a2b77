# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
"""Run the server: galera-tool run FACTS

It finds out how new this host's data are, waits until the cluster runs or this member may start it, and becomes the
server then. A database with backups never starts empty unless `seed.py`, or a person, says that it is a new one.
"""

import os
import re
import subprocess
import sys
import time
from dataclasses import replace
from pathlib import Path
from typing import Any, NoReturn

from holdfast.host import files

from .decision import BUSY, NO_CLUSTER, READY, RESTORES, RUNS, Answer, Decision, decide, ended_by, read_note
from .facts import (
    DATA,
    EMPTY,
    FORCED,
    RECEIVED,
    RESTORE,
    SEED,
    SEED_NOTE,
    SEED_WANTED,
    UNFINISHED,
    Facts,
    ended_here,
    read_facts,
    read_json,
    write_json,
)
from .peers import answer_of, state_from, states
from .roles import WRITER

SERVER = "/usr/sbin/mariadbd"
BOOTSTRAP = "--wsrep-new-cluster"
NOTE = DATA / "gvwstate.dat"
# The script of an SST finds `mariadb-backup` there first, and ours flushes the data before it puts them in place.
SST_PROGRAMS = "/usr/local/lib/holdfast/galera-sst"
# As Debian does when the package is installed.
INSTALL = (
    "/usr/bin/mariadb-install-db",
    "--user=mysql",
    "--rpm",
    "--cross-bootstrap",
    "--disable-log-bin",
    "--skip-test-db",
)
PAUSE_S = 0.5
# Phases of a restore in which this host has its data.
HAS_DATA = ("restored", "done")
RETRY_S = 10.0
# Who ends sooner than this after a start has not got into the cluster; so often in a row it says so.
SOON_S, TOO_OFTEN = 60.0, 3
# A sentence that does not change is said again after this time.
REMIND_S = 60.0


def main(facts: Facts) -> None:
    """Become the server, with the options that the decision asks for."""
    failed = failed_starts(read_json(facts.starting), time.monotonic())
    write_json(facts.starting, {"phase": BUSY, "why": starting_words(failed)})
    # What was said for an earlier start does not hold for this one.
    for path in (FORCED, EMPTY, SEED_WANTED, RECEIVED):
        path.unlink(missing_ok=True)
    wait_for_data(facts)
    make_whole(DATA)
    cluster, position = recovered()
    begin, ended = f"{cluster}:{position}", ended_here(facts)
    if cluster in ended and is_restored(cluster, read_json(RESTORE)):
        # These data go on as a cluster of their own, which gets its name when it starts.
        cluster, begin = f"restored {read_json(RESTORE)['since']}", f"{NO_CLUSTER}:-1"
    print(f"has position {position} of cluster {cluster}", flush=True)
    note = read_note(NOTE.read_text()) if NOTE.exists() else None
    options = wait_for_turn(facts, Answer(READY, cluster, position, note, ended=ended))
    # Galera would start a cluster by itself from this file. There is one way to start one, and that is `decision.py`.
    NOTE.unlink(missing_ok=True)
    note_of_start = {"phase": BUSY, "why": starting_words(failed), "failed": failed, "begun_s": time.monotonic()}
    # A joiner writes its pid file only after the state transfer.
    write_json(facts.starting, note_of_start | ({} if BOOTSTRAP in options else {"joiner_pid": os.getpid()}))
    os.environ["PATH"] = f"{SST_PROGRAMS}:{os.environ['PATH']}"
    os.execv(SERVER, [SERVER, f"--wsrep-start-position={begin}", *options])  # noqa: S606


def is_restored(cluster: str, note: dict[str, Any]) -> bool:
    """Tell whether data of a cluster are those that the last restore on this host has put in place.

    Its note stays. A later restore on another host ends the cluster that came of it, whose data are then only old.
    """
    return note.get("phase") in HAS_DATA and cluster == note["goal"]["history"]


def wait_for_data(facts: Facts) -> None:
    """Wait while this member gets the data of an earlier moment; the others wait for it."""
    while (note := read_json(RESTORE)).get("phase") == RESTORES:
        if note["wanted"] == SEED:
            # No operator may be there to go on with it after a power cut.
            SEED_WANTED.touch()
        write_json(facts.starting, {"phase": RESTORES, "why": "gets the data of an earlier moment"})
        time.sleep(PAUSE_S)


def failed_starts(former: dict[str, Any], now_s: float) -> int:
    """Return how many starts in a row have failed. ``former``: what was noted of the last one."""
    return int(former.get("failed", 0)) + 1 if now_s - former.get("begun_s", -SOON_S) < SOON_S else 0


def starting_words(failed: int) -> str:
    """Say what a server is at, which has no answers yet."""
    if failed < TOO_OFTEN:
        return "starts, and gets what it lacks from the others"
    return f"ends soon after each start, {failed} times in a row now"


def make_whole(data: Path, install: tuple[str, ...] = INSTALL) -> None:
    """Give a member with half of its data, or none, an empty database until it gets a copy. Raises OSError."""
    mark = data / UNFINISHED
    # After a boot another process may have that number, and no transfer would begin until it has ended.
    (data / "wsrep_sst.pid").unlink(missing_ok=True)
    if mark.exists() or is_half_installed(data):
        print("a copy or the installation of the data was cut off: what came of it is removed", flush=True)
        for path in data.iterdir():
            if not path.name.startswith(".") and path.name != "lost+found":
                files.remove(path)
    if not (data / "ibdata1").exists():
        files.make_folder(mark, 0o700)
        subprocess.run(install, check=False)
        files.flush(data)
        files.remove(mark)


def is_half_installed(data: Path) -> bool:
    """Tell whether the first, empty database was not finished: the package never makes it again. Raises OSError."""
    names = {path.name for path in data.iterdir() if path.is_dir() and not path.name.startswith(".")}
    unused = names <= {"mysql", "performance_schema", "sys", "lost+found"} and not (data / "grastate.dat").exists()
    # `INSTALL` writes this file last.
    last = data / "mariadb_upgrade_info"
    return unused and (data / "ibdata1").exists() and not (last.exists() and last.stat().st_size)


def recovered() -> tuple[str, int]:
    """Return the cluster and the position of the data on this host, after a crash too. Raises OSError."""
    done = subprocess.run([SERVER, "--wsrep-recover", "--disable-log-error"], capture_output=True, text=True)
    found = re.search(r"Recovered position:\s*([0-9a-f-]{36}):(-?\d+)", done.stderr)
    if done.returncode or not found:
        raise OSError(f"the data cannot be read: {complaint(done.stderr)}")
    return found[1], int(found[2])


def complaint(text: str) -> str:
    """Return the server's first error in its own words, without the time; else the last thing that it said."""
    errors = [line.partition("[ERROR] ")[2] for line in text.splitlines() if "[ERROR] " in line]
    said = [error for error in errors if error != "Aborting"] or text.splitlines()[-1:] or ["it says nothing"]
    return said[0]


def wait_for_turn(facts: Facts, own: Answer) -> list[str]:
    """Wait until the cluster runs or is to be started here; return the options for that."""
    said, said_s = "", 0.0
    while True:
        without = frozenset(read_json(str(FORCED)).get("without", ()))
        found = states(facts, facts.others)
        answers = {name: answer_of(state) for name, state in found.items()}
        answers[facts.own] = own = replace(own, without=without)
        decision = decide(facts.own, facts.members, answers)
        seeding = {}
        if decision.act == "start" and own.is_empty and facts.store and not EMPTY.exists():
            SEED_WANTED.touch()
            seeding = {SEED: read_json(SEED_NOTE)}
            decision = Decision("wait", seed_words(seeding[SEED], facts.own))
        else:
            SEED_WANTED.unlink(missing_ok=True)
        if decision.why != said or time.monotonic() - said_s > REMIND_S:
            print(f"{decision.act}: {decision.why}", flush=True)
            said, said_s = decision.why, time.monotonic()
        if decision.act == "join":
            # It is sure now that the cluster goes on with the restored data.
            running = [each for each in answers.values() if each.phase == RUNS]
            write_json(facts.ended, {"ended": sorted(own.ended | ended_by(running))})
            return donors(found)
        if decision.act == "start":
            # The person may have said it on another host.
            forced = any(each.without for each in answers.values())
            allow_start(anew=forced)
            return [BOOTSTRAP, *([f"--wsrep-start-position={NO_CLUSTER}:-1"] if forced else [])]
        write_json(facts.starting, state_from(replace(own, why=decision.why)) | seeding)
        time.sleep(PAUSE_S)


def seed_words(note: dict[str, Any], host: str) -> str:
    """Say what a member waits for that is to start a cluster without data. ``note``: that of `seed.py`."""
    if "failed" in note:
        way = f"to give its backups up and start empty, run this on {host}: touch {EMPTY}"
        return f"the database has no data yet: {note['failed']}; {way}"
    return f"restores {note['restores']}" if note else "has no data, and asks whether there are backups"


def donors(found: dict[str, dict[str, object]]) -> list[str]:
    """Prefer as donors those that take no writes; the comma at the end allows any other."""
    free = [name for name, state in found.items() if state.get("role") not in ("", None, WRITER)]
    return [f"--wsrep-sst-donor={','.join(free)},"] if free else []


def allow_start(*, anew: bool) -> None:
    """Let Galera start a cluster where it was not the last to stop: who is newest was found out better.

    ``anew``: with another name. Who was given up may have changes with the numbers of those to come, and would join
    as if it had the same data.
    """
    path = DATA / "grastate.dat"
    if path.exists():
        text = re.sub(r"safe_to_bootstrap:\s*0", "safe_to_bootstrap: 1", path.read_text())
        files.replace(path, re.sub(r"uuid:.*", f"uuid: {NO_CLUSTER}", text) if anew else text, 0o660)


def give_up(facts: Facts, why: str) -> NoReturn:
    """Let everybody read why this member cannot start, before it is tried again."""
    write_json(facts.starting, {"phase": BUSY, "why": f"cannot start: {why}"})
    print(why, flush=True)
    time.sleep(RETRY_S)
    sys.exit(1)


if __name__ == "__main__":
    own = read_facts(sys.argv[1])
    try:
        main(own)
    except OSError as error:
        give_up(own, str(error))

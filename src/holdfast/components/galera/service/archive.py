# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
"""Backups of all data, and the log between them: galera-tool archive FACTS VERB

upkeep        hand over new log, and have a backup made when one is due: every half minute
run           a backup into every place, now
last          hand over all log that this host alone may have; the server does not run
list [--try]  what the places have, as JSON; --try: new log is handed over first

One member does this for all (`roles.archivist`).
"""

import fcntl
import json
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from itertools import pairwise
from pathlib import Path
from typing import Any

from holdfast.host.errors import Failed

from .facts import Facts, facts_for_root, read_json, write_json
from .kept import Kept, covered, reach_of
from .peers import state_of
from .roles import archivist
from .state import MemberState
from .store import ask, everything, keep

# Of root alone: what was done last.
FOLDER = Path("/var/lib/galera-archive")
NOTE = FOLDER / "archive.json"
BACKUP_UNIT = "galera-backup.service"
# After this time another member may have handed over log, too.
FRESH_S = 600.0
# A backup that failed is tried again after ten times as long as that took, and not before this time.
AGAIN_S = 600.0
# So long a member may take to get a whole copy: a day for some terabytes.
COPIED_S = 86400.0
# Everything that the server's own backup program needs to know; it says little when all is well.
COPY = """
folder=$(mktemp -d) && trap 'rm -rf "$folder"' EXIT
mariadb-backup --backup --stream=mbstream --galera-info --user=mysql --socket=/run/mysqld/mysqld.sock \
    --datadir=/var/lib/mysql --target-dir="$folder" --tmpdir="$folder" 2>"$folder/said" ||
    { grep -i error "$folder/said" | tail -n 3 >&2; exit 1; }
"""
Data = dict[str, Any]


def noted() -> Data:
    """Return what is known of the last time."""
    return read_json(str(NOTE))


def note(**fresh: object) -> None:
    """Write something down, beside what is known already."""
    with locked("note"):
        write_json(str(NOTE), noted() | fresh)


@contextmanager
def locked(what: str) -> Iterator[None]:
    """Wait until nobody else here does the same."""
    with (FOLDER / f"{what}.lock").open("w") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield


# Log


def is_archivist(facts: Facts, state: MemberState) -> bool:
    """Tell whether this member makes the backups. At a standby site none does."""
    serves = state.role and not state.read_only
    return bool(serves) and archivist(state.members, state.writer) == facts.own


def upkeep(facts: Facts) -> None:
    """Do what is due, if this member is the one that makes the backups."""
    state = state_of(facts, facts.own)
    # Without places: an apply has taken the backups out of the facts, and removes this timer at its end.
    if not facts.places or not is_archivist(facts, state):
        note(at=time.time(), busy=False, places={})
        return
    places = hand_over(facts, state.cluster)
    note(at=time.time(), busy=True, places=places)
    if any(is_due(time.time(), facts.schedule, each) for each in places.values()):
        subprocess.run(["systemctl", "start", "--no-block", BACKUP_UNIT], check=False)


def hand_over(facts: Facts, history: str, *, anew: bool = False) -> dict[str, Data]:
    """Give every place the log that it lacks; return what each has. ``anew``: whatever it had the last time."""
    local = ask("binlog_files", "files")
    known: dict[str, Data] = {} if anew else noted().get("places", {})
    oldest, newest = (local[0]["after"], local[-1]["upto"]) if local else (0, 0)
    if any(is_stale(known.get(place, {}), history, newest) for place in facts.places):
        known = reached(facts, history, oldest)
    with ThreadPoolExecutor(len(facts.places)) as pool:
        found = pool.map(lambda place: send(facts, place, history, local, known[place]), facts.places)
    return dict(zip(facts.places, found, strict=True))


def is_stale(known: Data, history: str, newest: int) -> bool:
    """Tell whether a place must be asked what it has, before it is given log."""
    if not known or known["history"] != history or known["why"]:
        return True
    return bool(newest != known["reach"] and time.time() - known["at"] > FRESH_S)


def reached(facts: Facts, history: str, oldest: int) -> dict[str, Data]:
    """Ask every place how far its log goes, and when its newest backup was begun; ``oldest``: see `reach_of`."""
    kept, silent = everything(facts)
    found = {}
    for place in facts.places:
        own = [each for each in kept if each.place == place]
        fulls = [each.begun for each in own if each.full and each.history == history]
        found[place] = {
            "history": history,
            "reach": reach_of(own, history, oldest),
            "backup": max(fulls, default=0),
            "why": silent.get(place, ""),
            "at": time.time(),
        }
    return found


def send(facts: Facts, place: str, history: str, local: list[Data], known: Data) -> Data:
    """Give one place the log that it lacks; return what it has then."""
    reach = known["reach"]
    if known["why"] or reach is None:
        # Log alone is worth nothing.
        return known
    gap = False
    for each in local:
        if each["upto"] <= reach:
            continue
        gap = gap or each["after"] > reach
        words = (f"{name}={each[name]}" for name in ("after", "upto", "made"))
        try:
            keep(facts, place, "log", each["name"], (f"history={history}", *words), "cat", each["path"])
        except Failed as error:
            return known | {"reach": reach, "why": str(error), "since": known.get("since", time.time())}
        reach = each["upto"]
    return known | {"reach": reach, "at": time.time(), "gap": gap or known.get("gap", False)}


# Backups


def is_due(now: float, schedule: str, known: Data) -> bool:
    """Tell whether a place should get a backup: it has none of today, or log is missing since the last one."""
    if known["why"]:
        return False
    return bool(known.get("gap") or known["backup"] < last_time(now, schedule))


def last_time(now: float, schedule: str) -> float:
    """Return when the last daily backup was to begin."""
    moment = datetime.fromtimestamp(now, UTC)
    hour, minute = map(int, schedule.split(":"))
    today = moment.replace(hour=hour, minute=minute, second=0, microsecond=0)
    return (today if today <= moment else today - timedelta(days=1)).timestamp()


def back_up(facts: Facts, *, only_due: bool = False) -> dict[str, str]:
    """Make a backup in every place, or ``only_due`` where one is due; return what went wrong, by place."""
    with locked("backup"):
        begun, wrong = time.time(), {}
        history = state_of(facts, facts.own).cluster
        if not history:
            raise Failed("the database does not run on this host")
        known = noted().get("places", {}) if only_due else {}
        for place in facts.places:
            if only_due and not is_due(begun, facts.schedule, known[place]):
                continue
            after = ask("binlog_files", "files")[-1]["upto"]
            words = (f"history={history}", f"after={after}")
            try:
                keep(facts, place, "full", "all.mbstream", words, "bash", "-c", COPY)
            except Failed as error:
                wrong[place] = str(error)
        took = time.time() - begun
        note(places={}, backup={"at": begun, "took": took, "wrong": wrong})
        if len(wrong) < len(facts.places):
            note(newest_backup=begun)
        return wrong


def wait_for_server(facts: Facts) -> None:
    """Wait until the server on this host serves: after a restore it gets all of its data first. Raises Failed."""
    end = time.monotonic() + COPIED_S
    while not (state := state_of(facts, facts.own)).role:
        if time.monotonic() > end:
            raise Failed(f"the database on this host does not serve: {state.why or 'it does not answer'}")
        time.sleep(1)


def may_try(now: float) -> bool:
    """Tell whether a backup may be made by itself: not right after one that failed."""
    last = noted().get("backup", {})
    return not last.get("wrong") or now - last["at"] - last["took"] > max(AGAIN_S, 10 * last["took"])


# What there is


def listed(facts: Facts, *, thorough: bool) -> list[Data]:
    """Return what every place has."""
    problems = {}
    state = state_of(facts, facts.own)
    if thorough and is_archivist(facts, state):
        problems = {place: each["why"] for place, each in hand_over(facts, state.cluster, anew=True).items()}
    kept, silent = everything(facts)
    return [
        answer(place, [each for each in kept if each.place == place], silent.get(place) or problems.get(place, ""))
        for place in facts.places
    ]


def answer(place: str, kept: list[Kept], problem: str) -> Data:
    """Return what one place has: its backups, up to when it reaches, and from when to when log is missing."""
    fulls = sorted((each for each in kept if each.full), key=lambda each: each.ended)
    spans = [(each.ended, covered(kept, each)) for each in fulls]
    gaps = [(end, begin) for (_, end), (begin, _) in pairwise(spans) if end < begin]
    names = ("id", "begun", "ended", "data_bytes", "stored_bytes")
    return {
        "place": place,
        "problem": problem or ("" if fulls else "no backup yet"),
        "backups": [{name: getattr(each, name) for name in names} for each in fulls],
        "newest": spans[-1][1] if spans else 0,
        "gaps": gaps,
        "proven": noted().get("proofs", {}).get(place, {}).get("proven", 0),
    }


def main(facts: Facts, verb: str, *words: str) -> None:
    """Do what the words ask for. Raises Failed."""
    if verb == "upkeep":
        with locked("log"):
            upkeep(facts)
    elif verb == "list":
        print(json.dumps(listed(facts, thorough="--try" in words)))
    elif verb == "last":
        with locked("log"):
            print(json.dumps(hand_over(facts, words[0], anew=True)))
    elif verb == "due":
        if may_try(time.time()):
            back_up(facts, only_due=True)
    else:
        wait_for_server(facts)
        if not (wrong := back_up(facts)):
            return
        raise Failed("; ".join(f"{place}: {why}" for place, why in wrong.items()))


if __name__ == "__main__":
    try:
        main(facts_for_root(sys.argv[1]), *sys.argv[2:])
    except Failed as error:
        sys.exit(str(error))

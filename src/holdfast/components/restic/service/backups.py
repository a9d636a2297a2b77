"""Backups: made, thinned out, read, and listed."""

import subprocess
import time
from pathlib import Path

from .mending import mend
from .notes import CHECKS, NOTE, Data, is_known, note, noted, settings
from .places import PATIENT, Failed, NotMadeError, asked, restic, snapshots, unready
from .streams import tidy

OFTEN_S = 3000.0
DAY_S = 86400.0
WEEK_S = 7 * DAY_S
# All that is kept of the last two days; of the time before it one a day.
ALL_WITHIN = "2d"


def back_up(name: str, places: list[Data], *marks: str, wait: str = PATIENT) -> dict[str, str]:
    """Save the files of an application in every place; return what went wrong, by place.

    ``wait``: how long for a lock that somebody else has.
    """
    folders = settings()["applications"][name]["folders"]
    there = [each for each in folders if Path(each).is_dir()]
    owner = ("--host", settings()["host"])
    wrong = {}
    for place in places if there else ():
        words = ("backup", "--quiet", *owner, "--tag", ",".join((name, *marks)), *there)
        try:
            restic(place, wait, *words)
        except Failed as error:
            wrong[place["place"]] = str(error)
    return wrong


def run(places: list[Data]) -> dict[str, str]:
    """Save the files of all applications here, and note what came of it. Returns what went wrong, by place."""
    begun = time.time()
    wrong = unready(places)
    for name in settings()["applications"]:
        if is_known(name):
            wrong |= back_up(name, [each for each in places if each["place"] not in wrong])
    well = [each["place"] for each in places if each["place"] not in wrong]
    note(NOTE, at=begun, newest=noted(NOTE).get("newest", {}) | dict.fromkeys(well, begun), wrong=wrong)
    return wrong


def upkeep() -> dict[str, str]:
    """Make the backup of an hour. Once a day, what is too old goes from the places that this host keeps."""
    mend()
    newest = noted(NOTE).get("newest", {})
    wrong = run([each for each in settings()["places"] if time.time() - newest.get(each["place"], 0) > OFTEN_S])
    thinned = noted(NOTE).get("thinned", {})
    for place in settings()["places"]:
        name = place["place"]
        if place["kept"] and name not in wrong:
            tidy(place)
        if place["kept"] and name not in wrong and time.time() - thinned.get(name, 0) > DAY_S:
            thin(place)
            thinned |= {name: time.time()}
            note(NOTE, thinned=thinned)
    return wrong


def pause() -> None:
    """End a backup that is being made: somebody waits for files. `soon` goes on with it."""
    subprocess.run(["systemctl", "stop", "restic-upkeep.service"])


def soon() -> None:
    """Have the unit of the backups started, which goes on trying."""
    subprocess.run(["systemctl", "start", "--no-block", "restic-upkeep.service"])


def thin(place: Data) -> None:
    """Remove files that are older than they have to be, and give their room back. Raises Failed."""
    within = ("--keep-within", ALL_WITHIN, "--keep-within-daily", f"{settings()['days']}d")
    # Not what databases have there.
    if names := sorted({f"--tag={each['application']}" for each in snapshots(place)}):
        restic(place, PATIENT, "forget", "--quiet", "--group-by", "host,tags", *names, *within)
    restic(place, PATIENT, "prune", "--quiet")


def check() -> None:
    """Read the places that this host keeps, if a week has passed, and compare all with its checksums.

    Of a storage elsewhere a part is read: all of it may cost money.
    """
    for place in settings()["places"]:
        done = noted(CHECKS).get(place["place"], {})
        if not place["kept"] or time.time() - done.get("at", 0) < WEEK_S:
            continue
        try:
            # Others go on making backups meanwhile.
            restic(place, "check", "--no-lock", "--read-data" if place["here"] else "--read-data-subset=5%")
            done = {"why": "", "proven": time.time()}
        except NotMadeError:
            continue
        except Failed as error:
            done |= {"why": f"restic check finds damage: {error}"}
        note(CHECKS, **{place["place"]: done | {"at": time.time()}})


def listed() -> list[Data]:
    """Return what every place has."""
    checks = noted(CHECKS)
    return [
        {
            "place": place["place"],
            "backups": [] if isinstance(had, str) else had,
            "error": had if isinstance(had, str) else checks.get(place["place"], {}).get("why", ""),
            "proven": checks.get(place["place"], {}).get("proven", 0),
        }
        for place, had in asked(settings()["places"])
    ]

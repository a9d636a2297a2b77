"""Backups: which are due, and how they are made."""

import fcntl
import json
import re
import time
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path
from tempfile import NamedTemporaryFile

from holdfast.host import files

from .engine import (
    OWN,
    SPOOL,
    Data,
    Failed,
    answering,
    info,
    of_present,
    pgbackrest,
    repositories,
    settings,
    stanzas,
    written,
)
from .log import gaps, segments
from .state import keep_state

# One backup at a time; and what the last look found, for the probe.
LOCK, NOTE = SPOOL / "upkeep.lock", SPOOL / "note.json"
WEEK_S = 7 * 86400.0
# The full backup of a week may begin a little earlier in the day than the one before.
SLACK_S = 3600.0
# What failed is tried again after so many times as long as it took to fail.
PATIENCE = 10
# What a repository has missed is handed over within a minute after it is back.
LATE_S = 600.0
INVALID = re.compile(r"backup: (\S+), status: invalid")
# A database that is down, or only just being made, is no fault of the backups, and told of by others. Log that
# arrives just now locks its place in the repository for a moment. A new leader's control file names the old timeline
# until its first checkpoint.
NOT_OURS = (
    "unable to find primary cluster",
    "archive_mode must be enabled",
    "unable to acquire lock",
    "does not match pg_control timeline",
)


def run() -> None:
    """Make a full backup of every database in every repository that answers. Waits for one that is under way."""
    with locked(wait=True):
        found = noted()
        for stanza, number in kept():
            found[f"{stanza} {number}"] = attempted(stanza, number, "full", {})
        note(found)
    if wrong := [f"{name}: {each['why']}" for name, each in found.items() if each["why"]]:
        raise Failed("; ".join(wrong))


def upkeep(schedule: str, term: str = "") -> None:
    """Make the backups that are due, and note what there is. ``term``: a file that changes at a switch of sites."""
    switched = Path(term).stat().st_mtime if Path(term).is_file() else 0.0
    with locked(wait=False) as free:
        if free:
            keep_state()
            before = noted()
            note(
                {
                    f"{stanza} {number}": attended(stanza, number, schedule, before, switched)
                    for stanza, number in kept()
                }
            )


def kept() -> list[tuple[str, int]]:
    """Return every database with every repository that this host makes its backups for."""
    return [(stanza, number) for stanza in stanzas(OWN) for number in repositories(OWN)]


def attended(stanza: str, number: int, schedule: str, before: Data, switched: float = 0.0) -> Data:
    """Make the backup of a database that is due; return what there is now."""
    known: Data = before.get(f"{stanza} {number}", {})
    now = datetime.now(UTC)
    if now.timestamp() < known.get("again", 0):
        return known
    try:
        made = backups(stanza, number)
        # The log that the other site wrote is not in this archive.
        kind = "full" if ended(made) < switched else due(made, now, schedule)
        if known.get("damaged") not in [each["label"] for each in made]:
            known |= {"damaged": ""}
        if not kind and now.timestamp() - known.get("looked", 0) > LATE_S:
            known |= {"looked": now.timestamp()}
            kind = "full" if is_torn(stanza, number, made[-1]["archive"]["start"], now.timestamp()) else ""
    except Failed as error:
        return known | {"why": str(error), "newest": known.get("newest", 0)}
    if not kind:
        return known | {"why": "", "newest": ended(made)}
    found = attempted(stanza, number, kind, known)
    if any(words in found["why"] for words in NOT_OURS):
        return found | {"why": ""}
    return found if found["why"] else verified(stanza, number, found)


def verified(stanza: str, number: int, found: Data) -> Data:
    """Read all backups once a week, as disks forget; return what there is then."""
    now = time.time()
    if not is_here(number) or now - found.get("verified", 0) < WEEK_S - SLACK_S:
        return found
    try:
        found |= {"verified": now, "damaged": damaged(stanza, number)}
        # What is built on a damaged one is worth nothing.
        return attempted(stanza, number, "full", found) if found["damaged"] else found
    except Failed as error:
        print(f"{stanza}: the backups cannot be verified: {error}", flush=True)
        return found


def is_here(number: int) -> bool:
    """Tell whether a repository is on this host's own disk: reading all of another one may cost money."""
    return f"repo{number}-type" not in settings(OWN)["global"]


def damaged(stanza: str, number: int) -> str:
    """Read every file of a repository; return the label of a backup that is not as it was written, "" for none."""
    # It ends with 0 whatever it finds.
    said = pgbackrest(OWN, stanza, f"--repo={number}", "--output=text", "verify")
    return next(iter(INVALID.findall(said)), "")


def attempted(stanza: str, number: int, kind: str, known: Data) -> Data:
    """Make a backup; return what there is then: when the newest ended, why there is none, and when to try again."""
    begun = time.time()
    try:
        back_up(stanza, number, kind)
        return known | {"why": "", "newest": ended(backups(stanza, number))}
    except Failed as error:
        print(f"{stanza}: {error}", flush=True)
        again = time.time() + PATIENCE * (time.time() - begun)
        return known | {"why": str(error), "newest": known.get("newest", 0), "again": again}


def ended(made: list[Data]) -> float:
    """Return when the newest backup ended, 0 when there is none."""
    return float(made[-1]["timestamp"]["stop"]) if made else 0.0


def due(made: list[Data], now: datetime, schedule: str) -> str:
    """Return the kind of backup that is due: "full", "incr", or "" for none."""
    if not made:
        return "full"
    hour, minute = map(int, schedule.split(":"))
    latest = now.replace(hour=hour, minute=minute, second=0, microsecond=0)
    latest -= timedelta(days=1) if latest > now else timedelta()
    if made[-1]["timestamp"]["start"] >= latest.timestamp():
        return ""
    last_full = max(each["timestamp"]["start"] for each in made if each["type"] == "full")
    return "full" if now.timestamp() - last_full > WEEK_S - SLACK_S else "incr"


def is_torn(stanza: str, number: int, since: str, now: float) -> bool:
    """Tell whether log is missing that came after a segment, and is so late that it will not come any more."""
    there = {name: at for name, at in segments(OWN, stanza, number).items() if name >= since}
    return any(now - there[after] > LATE_S for _, after in gaps(there))


def back_up(stanza: str, number: int, kind: str) -> None:
    """Make one backup. The place of a new database in the repository is made first. Raises Failed."""
    if not archive_ids(stanza, number):
        pgbackrest(OWN, stanza, "stanza-create")
    begun = time.monotonic()
    argv = (f"--repo={number}", f"--type={kind}", "backup")
    with NamedTemporaryFile("w", dir=SPOOL) as file:
        answering(OWN, stanza).write(file, space_around_delimiters=False)
        file.flush()
        try:
            pgbackrest(Path(file.name), stanza, *argv)
        except Failed as error:
            if "do not match stanza" not in str(error):
                raise
            # The database was made anew. The backups of the one before stay for as long as any other.
            pgbackrest(OWN, stanza, "stanza-upgrade")
            pgbackrest(Path(file.name), stanza, *argv)
    print(f"{stanza}: {kind} backup made in {time.monotonic() - begun:.0f} s", flush=True)


def archive_ids(stanza: str, number: int) -> list[Data]:
    """Return what the repository has of the database's log; nothing when it does not know the database."""
    return [each for found in info(OWN, stanza, number) for each in found["archive"]]


def backups(stanza: str, number: int) -> list[Data]:
    """Return the backups of a database as it is now, oldest first."""
    return [each for found in info(OWN, stanza, number) for each in of_present(found)]


@contextmanager
def locked(wait: bool) -> Iterator[bool]:
    """Keep others from making backups here meanwhile; yields whether nobody else does."""
    with LOCK.open("w") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | (0 if wait else fcntl.LOCK_NB))
        except BlockingIOError:
            yield False
            return
        yield True


def noted() -> Data:
    """Return what the last look found."""
    found: Data = written(NOTE).get("kept", {})
    return found


def note(found: Data) -> None:
    """Write down what there is, for the probe."""
    files.replace(NOTE, json.dumps({"at": time.time(), "kept": found}))

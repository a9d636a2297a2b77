"""Places that keep files, and the engine that speaks to them."""

import json
import os
import re
import socket
import subprocess
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from pathlib import Path

from .notes import Data

ENGINE, KEY, CACHE = "restic", "/etc/restic/key", "/var/cache/restic"
CONNECT_S = 3
ANSWER_S = 15
# Somebody else makes the repository right after the first start.
MADE_WITHIN_S = 60
# How the engine ends when there is no repository, when somebody has locked it, and when it could not read all files.
NOT_MADE, BUSY, INCOMPLETE = 10, 11, 3
# What marks a backup of the state that a restore ends.
UNDO = "undo"
VANISHED = "no such file or directory"
# What the engine prints after an error that it did not expect: a function, then its place in the source.
STACK_FRAME = re.compile(r"^.+\n\t\S+:\d+$", re.MULTILINE)
# A backup waits while old ones are removed. Nobody waits for long who wants to have files back.
PATIENT, HURRIED = "--retry-lock=15m", "--retry-lock=5s"
# What places have, or why that is not known.
Answers = list[tuple[Data, list[Data] | str]]


class Failed(Exception):
    """Something that did not work; the message says what and why."""


class NotMadeError(Failed):
    """There is no repository at a place."""


class BusyError(Failed):
    """Somebody else has a lock there."""


def run(
    place: Data, *words: str, timeout_s: float | None = None, by: tuple[str, ...] = ()
) -> "subprocess.CompletedProcess[str]":
    """Run the engine with the repository of a place; ``by``: what runs it.

    Raises Failed when it does not answer, NotMadeError, BusyError.
    """
    argv, environment = call(place, *words)
    check_reachable(place)
    try:
        done = subprocess.run(
            [*by, *argv],
            env=environment,
            capture_output=True,
            text=True,
            errors="replace",
            timeout=timeout_s,
        )
    except subprocess.TimeoutExpired:
        raise Failed(f"{place['place']} does not answer") from None
    if done.returncode == NOT_MADE:
        raise NotMadeError(f"{place['place']} has no repository yet")
    if done.returncode == BUSY:
        lines = done.stderr.splitlines()
        who = next((each.partition("repository is ")[2] for each in lines if "already locked" in each), "locked")
        raise BusyError(f"{place['place']} is {who}; a lock of a dead process counts for half an hour at most")
    return done


def call(place: Data, *words: str) -> tuple[list[str], dict[str, str]]:
    """Return how the engine is called with the repository of a place: its words, and its environment."""
    key = "--insecure-no-password" if place.get("sealed") else f"--password-file={KEY}"
    own = ("--repo", place["repository"], key, f"--cache-dir={CACHE}")
    secrets = {name: Path(path).read_text().strip() for name, path in place.get("secrets", {}).items()}
    return [ENGINE, *own, *place.get("options", ()), *words], os.environ | place.get("environment", {}) | secrets


def restic(place: Data, *words: str, timeout_s: float | None = None, by: tuple[str, ...] = ()) -> str:
    """Return what the engine prints with the repository of a place. Raises Failed, NotMadeError, BusyError."""
    done = run(place, *words, timeout_s=timeout_s, by=by)
    lines = STACK_FRAME.sub("", done.stderr).strip().splitlines()
    # Files come and go while they are read.
    errors = [each for each in lines if each.startswith("error: ") and VANISHED not in each]
    if done.returncode and (done.returncode != INCOMPLETE or errors):
        why = (errors or lines or [f"restic ended with {done.returncode}"])[-1]
        raise Failed(f"{place['place']}: {why}")
    return done.stdout


def for_reading(place: Data) -> str:
    """Return how a place is read now: without a lock when somebody else has it, who may be dead.

    If not, old backups are removed at this moment, never the one that is wanted.
    """
    try:
        restic(place, HURRIED, "cat", "config")
    except BusyError:
        return "--no-lock"
    return HURRIED


def check_reachable(place: Data) -> None:
    """See whether somebody is there at all: the engine would wait for a quarter of an hour. Raises Failed."""
    if "address" in place:
        name, port = place["address"]
        try:
            socket.create_connection((name, port), CONNECT_S).close()
        except OSError as error:
            raise Failed(f"{place['place']} does not answer ({error.strerror or error})") from None


def forget_dead(place: Data) -> None:
    """Remove the locks of dead processes. Raises Failed.

    The engine asks for one of this host by a signal to its number, which may be another program's by now, and end it.
    So it looks from where no other process is seen, unless another one of its kind is at work here.
    """
    alone = () if ENGINE in map(name_of, Path("/proc").glob("[0-9]*/comm")) else ("unshare", "--pid", "--fork")
    restic(place, "unlock", timeout_s=ANSWER_S, by=alone)


def name_of(process: Path) -> str:
    """Return what a process is called; "" when it has ended by now."""
    try:
        return process.read_text().strip()
    except OSError:
        return ""


def ready(place: Data) -> None:
    """Return when a place has a repository that answers. The host that keeps it makes it. Raises Failed.

    Locks of dead processes are removed: of this host's, and of others' that nobody has renewed for half an hour.
    """
    until = time.monotonic() + MADE_WITHIN_S
    while True:
        try:
            forget_dead(place)
            return
        except NotMadeError:
            if place["kept"]:
                restic(place, "init")
            elif time.monotonic() > until:
                raise
            time.sleep(1)


def unready(places: list[Data]) -> dict[str, str]:
    """Return why places cannot take a backup, by place."""
    wrong = {}
    for place in places:
        try:
            ready(place)
        except Failed as error:
            wrong[place["place"]] = str(error)
    return wrong


def snapshots(place: Data) -> list[Data]:
    """Return what a place has of the files of applications, oldest first. Raises Failed when it does not answer."""
    found = ((each, each.pop("tags")) for each in everything(place))
    return [each | {"application": tags[0], "undo": UNDO in tags[1:]} for each, tags in found if "=" not in tags[0]]


def everything(place: Data) -> list[Data]:
    """Return all that a place has, oldest first. Raises Failed when it does not answer."""
    try:
        found = json.loads(restic(place, "snapshots", "--json", "--no-lock", timeout_s=ANSWER_S)) or []
    except NotMadeError:
        return []
    return sorted(
        (
            {
                "id": each["short_id"],
                "tags": each["tags"],
                "host": each["hostname"],
                "begun": moment(each["time"]),
                "ended": moment(each["summary"]["backup_end"]),
                "paths": each["paths"],
                "data_bytes": each["summary"]["total_bytes_processed"],
                "stored_bytes": each["summary"]["data_added_packed"],
            }
            for each in found
            if each.get("tags") and each.get("summary")
        ),
        key=lambda each: each["begun"],
    )


def moment(text: str) -> float:
    """Return a moment in seconds since 1970."""
    return datetime.fromisoformat(text).timestamp()


def asked(places: list[Data], question: Callable[[Data], list[Data]] = snapshots) -> Answers:
    """Return what every place has, or why that is not known; asked side by side, for a dead one takes its time."""

    def answer(place: Data) -> list[Data] | str:
        try:
            return question(place)
        except Failed as error:
            return str(error)

    with ThreadPoolExecutor(max(len(places), 1)) as pool:
        return list(zip(places, pool.map(answer, places), strict=True))

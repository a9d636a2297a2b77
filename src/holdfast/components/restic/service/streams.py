"""What databases on this host copy away by themselves: all their data, and the log since, each as one stream."""

import subprocess
import time
from collections.abc import Iterable

from .notes import Data, alone, settings
from .places import HURRIED, PATIENT, Failed, NotMadeError, asked, call, check_reachable, everything, ready, restic

FULL = "full"
DAY_S = 86400.0


def keep(place: str, owner: str, what: str, name: str, words: Iterable[str], command: Iterable[str]) -> None:
    """Keep what a command prints in one place, unless it fails. Raises Failed.

    ``words``: ``KEY=VALUE`` that are told with it later. Of all with the same name on a host the newest counts.
    """
    known = place_called(place)
    tags = ",".join((f"of={owner}", f"what={what}", *words))
    source = ("--stdin-filename", name, "--stdin-from-command", "--", *command)
    # Log that waits here for somebody else's work is handed over the next time.
    wait = PATIENT if what == FULL else HURRIED
    backup = ("backup", "--quiet", "--host", settings()["host"], "--tag", tags, *source)
    try:
        restic(known, wait, *backup)
    except NotMadeError:
        # Two that make a repository at once leave it with a key that does not fit.
        with alone():
            ready(known)
        restic(known, wait, *backup)


def bring(place: str, number: str, name: str) -> None:
    """Print something that is kept. Raises Failed."""
    known = place_called(place)
    check_reachable(known)
    argv, environment = call(known, "dump", "--quiet", "--no-lock", number, f"/{name}")
    done = subprocess.run(argv, env=environment, stderr=subprocess.PIPE, text=True, errors="replace")
    if done.returncode:
        raise Failed(f"{place}: {(done.stderr.strip() or 'no answer').splitlines()[-1]}")


def listed(owner: str) -> list[Data]:
    """Return what every place has of a database."""
    answers = asked(settings()["places"], lambda place: [each for each in streams(place) if each["of"] == owner])
    return [
        {
            "place": place["place"],
            "kept": [] if isinstance(had, str) else had,
            "error": had if isinstance(had, str) else "",
        }
        for place, had in answers
    ]


def streams(place: Data) -> list[Data]:
    """Return what a place has of all databases, oldest first. Raises Failed when it does not answer."""
    found = ((each, dict(word.partition("=")[::2] for word in each.pop("tags"))) for each in everything(place))
    return [
        each
        | {"of": words.pop("of"), "what": words.pop("what"), "name": each["paths"][0].lstrip("/"), "words": words}
        for each, words in found
        if "of" in words
    ]


def tidy(place: Data) -> None:
    """Remove what nobody needs to go back to any moment of the time that is kept. Raises Failed."""
    if old := outdated(streams(place), time.time() - settings()["days"] * DAY_S):
        restic(place, PATIENT, "forget", "--quiet", *old)


def outdated(found: Iterable[Data], since: float) -> list[str]:
    """Return the numbers of what nobody needs to go back to any moment since then.

    Of the time before, the newest whole copy is needed, and all log from its beginning on.
    """
    every = sorted(found, key=lambda each: float(each["begun"]))
    first = {each["of"]: each["begun"] for each in every if each["what"] == FULL and each["ended"] <= since}
    last = {(each["of"], each["host"], each["name"]): each["id"] for each in every if each["what"] != FULL}
    return [
        str(each["id"])
        for each in every
        if each["begun"] < first.get(each["of"], 0)
        or last.get((each["of"], each["host"], each["name"]), each["id"]) != each["id"]
    ]


def place_called(name: str) -> Data:
    """Return what is known of a place. Raises Failed."""
    for place in settings()["places"]:
        if place["place"] == name:
            found: Data = place
            return found
    raise Failed(f"{name} is no place that keeps backups")

"""The log in a repository: what is there, what is missing, and how the server hands it over once more."""

import json
import re
import time
from collections.abc import Iterable
from itertools import pairwise
from pathlib import Path

from holdfast.host import files

from .engine import ANSWER_S, DATABASES, FOLDER, SPOOL, Failed, leads, pgbackrest, settings

SEGMENT = re.compile("[0-9A-F]{24}")
# So often a repository that has missed some log is asked whether it is back.
AGAIN_S = 10


def refill() -> None:
    """Have every repository that has missed some log get it, however long it is away."""
    while marks := sorted((SPOOL / "missed").iterdir()):
        for mark in marks:
            try:
                hand_over_again(mark, mark.stem, int(mark.suffix[1:]))
            except Failed as error:
                print(f"{mark.name}: {error}", flush=True)
        if any(mark.exists() for mark in marks):
            time.sleep(AGAIN_S)


def hand_over_again(mark: Path, stanza: str, number: int) -> None:
    """Have the server archive once more what a repository has not got. Raises Failed when that takes nothing yet."""
    if not leads(stanza):
        # That is the leader's business now.
        mark.unlink()
        return
    log = Path(settings(DATABASES)[stanza]["pg1-path"], "pg_wal").resolve()
    # One that answers may still take nothing, as its disk is full: all others would be handed over in vain.
    if first := missing(log, stanza, number) or sorted(log.glob("archive_status/*.ready")):
        path = FOLDER / f"push-{number}.conf"
        pgbackrest(path, stanza, "--no-archive-async", "archive-push", str(log / first[0].stem), timeout_s=ANSWER_S)
    # Before anybody looks again: what is archived from now on goes there, too.
    mark.unlink()
    for done in missing(log, stanza, number):
        # It waits since now.
        done.touch()
        files.move(done, done.with_suffix(".ready"))


def missing(log: Path, stanza: str, number: int) -> list[Path]:
    """Return the server's notes of segments that are done with, and not in a repository."""
    there = segments(DATABASES, stanza, number)
    every = sorted(log.glob("archive_status/*.done"))
    return [each for each in every if SEGMENT.fullmatch(each.stem) and each.stem not in there]


def segments(path: Path, stanza: str, number: int) -> dict[str, float]:
    """Return all segments of a database in a repository, in their order, with the time when each arrived."""
    words = (f"--repo={number}", "--recurse", "--output=json", "repo-ls", f"archive/{stanza}")
    answer = json.loads(pgbackrest(path, stanza, *words, timeout_s=ANSWER_S))
    stored = [(name.split("/"), each["time"]) for name, each in answer.items() if each["type"] == "file"]
    # A database that was made anew begins a folder of its own: 17-2 after 17-1.
    last = max((folder for (folder, *_), _ in stored if "-" in folder), key=age_of, default="")
    found = {names[-1].partition("-")[0]: float(at) for names, at in stored if names[0] == last}
    return {name: found[name] for name in sorted(found) if SEGMENT.fullmatch(name)}


def age_of(folder: str) -> tuple[int, ...]:
    """Return what folders of the log are sorted by."""
    return tuple(int(part) for part in folder.split("-") if part.isdigit())


def gaps(names: Iterable[str]) -> list[tuple[str, str]]:
    """Return the segments between which others are missing: the last one before each gap, and the first after it."""
    return [(one, other) for one, other in pairwise(sorted(names)) if not follows(one, other)]


def follows(one: str, other: str) -> bool:
    """Tell whether nothing is missing between two segments. A new timeline begins anywhere on the one before."""
    timeline, log, segment = parts(one)
    new, *place = parts(other)
    after = [[log, segment + 1]]
    # How many segments a log has depends on their size, and is a power of two.
    if segment > 2 and segment & (segment + 1) == 0:
        after.append([log + 1, 0])
    return place in after or (new != timeline and place <= max(after))


def parts(name: str) -> tuple[int, int, int]:
    """Return the timeline, the log and the number that a segment's name consists of."""
    return int(name[:8], 16), int(name[8:16], 16), int(name[16:], 16)

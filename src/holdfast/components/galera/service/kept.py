# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
"""Which backup and which log lead to a moment. Pure.

A **history** is all that a cluster has lived through from one restore to the next; Galera gives it a name. Numbers of
transactions (`binlog.py`) go on through a history, and begin anew somewhere before its end when it was left for an
earlier moment. So log fits a backup only if both are of one history.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from .state import RecoveryTarget


class NoBackupError(Exception):
    """Nothing leads to that moment; the message says why."""


@dataclass(frozen=True, slots=True)
class Kept:
    """What is kept at a place: ``full``: all data; else a file of the log. Times are seconds since 1970.

    ``after``: the number of the last transaction before it; of all data: before it was begun. ``upto``: of the last
    one in the log. ``made``: when that file began. What was committed before ``begun`` is in it.
    """

    place: str
    id: str
    name: str
    host: str
    begun: float
    ended: float
    data_bytes: int
    stored_bytes: int
    full: bool
    history: str
    after: int
    upto: int = 0
    made: float = 0


def read_kept(answers: Iterable[Mapping[str, Any]]) -> tuple[Kept, ...]:
    """Read what the store tells of all places."""
    return tuple(_kept(answer["place"], each) for answer in answers for each in answer["kept"])


def _kept(place: str, found: Mapping[str, Any]) -> Kept:
    words = found["words"]
    return Kept(
        place=place,
        id=found["id"],
        name=found["name"],
        host=found["host"],
        begun=found["begun"],
        ended=found["ended"],
        data_bytes=found["data_bytes"],
        stored_bytes=found["stored_bytes"],
        full=found["what"] == "full",
        history=words["history"],
        after=int(words["after"]),
        upto=int(words.get("upto", 0)),
        made=int(words.get("made", 0)),
    )


def history_at(kept: Iterable[Kept], at: float) -> str:
    """Return the history that a moment is in. Raises NoBackupError."""
    begun = [(each.made or each.begun, each.history) for each in kept]
    past = [each for each in begun if each[0] <= at]
    if not past:
        raise NoBackupError("no backup is that old")
    return max(past)[1]


def last_backup(kept: tuple[Kept, ...], silent: Mapping[str, str]) -> Kept | None:
    """Return the backup that a cluster without data goes on with; None when it is sure to be a new one.

    ``silent``: why places did not tell what they have. Raises NoBackupError: one of those may have the only backup.
    """
    if fulls := [each for each in kept if each.full]:
        return max(fulls, key=lambda each: each.ended)
    if silent:
        raise NoBackupError(f"nobody knows whether there are backups: {'; '.join(silent.values())}")
    if kept:
        raise NoBackupError(f"{kept[0].place} has log of this database, but no backup that it belongs to")
    return None


def base_of(kept: Iterable[Kept], goal: RecoveryTarget) -> Kept:
    """Return the backup from which a goal is reached soonest. Raises NoBackupError."""
    found = [each for each in kept if each.full and each.history == goal.history]
    able = [each for each in found if not goal.at or each.ended <= goal.at]
    if not able:
        raise NoBackupError("no backup ended before that moment" if found else "there is no backup")
    return max(able, key=lambda each: each.ended)


def log_from(kept: Iterable[Kept], base: Kept, number: int) -> tuple[Kept, ...]:
    """Return the files of the log that follow a transaction of a history, in their order, as far as none is missing.

    As long as it can, it stays with the log of one member.
    """
    files = [each for each in kept if not each.full and each.history == base.history]
    chosen: list[Kept] = []
    host = base.host
    while able := [each for each in files if each.after <= number < each.upto]:
        chosen.append(max(able, key=lambda each: (each.host == host, each.upto)))
        number, host = chosen[-1].upto, chosen[-1].host
    return tuple(chosen)


def covered(kept: Iterable[Kept], full: Kept) -> float:
    """Return up to when everything can be brought back from a backup."""
    log = log_from(kept, full, full.after)
    return max([full.ended, *(each.begun for each in log[-1:])])


def lacks_log(kept: tuple[Kept, ...], base: Kept, goal: RecoveryTarget, number: int) -> bool:
    """Tell whether a goal may include transactions after ``number``, where the log of a backup ends."""
    if goal.before:
        return number + 1 < goal.before
    went_on = any(each.history == goal.history and each.after > number for each in kept)
    return went_on and covered(kept, base) < goal.at


def reach_of(kept: Iterable[Kept], history: str, oldest: int) -> int | None:
    """Return the transaction behind which the log of a history has to go on; None when there is no backup of it.

    ``oldest``: what comes after that one is still there to be kept. As many backups as possible are joined by log.
    """
    every = tuple(kept)
    reach = None
    for base in sorted(
        (each for each in every if each.full and each.history == history), key=lambda each: each.after
    ):
        log = log_from(every, base, base.after)
        reach = log[-1].upto if log else base.after
        if reach >= oldest:
            break
    return reach

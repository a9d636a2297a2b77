"""The backup catalog: which full backup and which binlog files lead to a recovery target. Pure.

A **history** is the life of a cluster from one restore to the next; Galera names it by a UUID. Transaction numbers
(`binlog.py`) grow through a history, and a restore sets them back. So a binlog fits a backup only if both are of one
history.
"""

import math
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Any

from holdfast.host.errors import Failed

from .state import RecoveryTarget


class NoBackupError(Failed):
    """No backup leads to the recovery target; the message says why."""


@dataclass(frozen=True, slots=True)
class Entry:
    """A ``full`` backup, or else a binlog file, in a repository. Times are seconds since 1970.

    ``after``: the number of the last transaction before the file, or before the backup began. ``upto``: that of the
    last one in the file. ``made``: when the file began. What was committed before ``begun`` is in it.
    ``fault``: what is wrong with a backup. ``tested``: when its last restore test ended, or 0.
    """

    repository: str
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
    fault: str = ""
    tested: float = 0


def entry_of(repository: str, stream: Mapping[str, Any]) -> Entry:
    """Return the entry for a stream, as the store lists it."""
    words = stream["words"]
    return Entry(
        repository,
        **{name: stream[name] for name in ("id", "name", "host", "begun", "ended", "data_bytes", "stored_bytes")},
        full=stream["what"] == "full",
        history=words["history"],
        after=int(words["after"]),
        upto=int(words.get("upto", 0)),
        made=int(words.get("made", 0)),
        fault=stream.get("fault", ""),
        tested=stream.get("tested", 0),
    )


def history_at(catalog: Iterable[Entry], silent: Mapping[str, str], at: float) -> str:
    """Return the history that was current at a time. ``silent``: as for `last_backup`. Raises NoBackupError."""
    begun = [(each.made or each.begun, each.history) for each in catalog]
    past = [each for each in begun if each[0] <= at]
    if not past:
        raise NoBackupError("; ".join(("no backup is that old", *silent.values())))
    return max(past)[1]


def last_backup(catalog: Sequence[Entry], silent: Mapping[str, str]) -> Entry | None:
    """Return the backup that a cluster without data starts from; None when the cluster is certainly new.

    ``silent``: why repositories did not answer. Raises NoBackupError: one of those may have the only backup.
    """
    if fulls := [each for each in catalog if each.full]:
        return base_of(catalog, RecoveryTarget(max(fulls, key=lambda each: each.ended).history))
    if silent:
        raise NoBackupError(f"nobody knows whether there are backups: {'; '.join(silent.values())}")
    if catalog:
        raise NoBackupError(f"{catalog[0].repository} has binlog of this database, but no backup that it belongs to")
    return None


def base_of(catalog: Sequence[Entry], target: RecoveryTarget) -> Entry:
    """Return the backup from which a recovery target is reached soonest. Raises NoBackupError.

    An older clean backup comes before a flagged one, unless binlog is missing between them: that would lose commits.
    """
    found = [each for each in catalog if each.full and each.history == target.history]
    able = [each for each in found if not target.at or each.ended <= target.at]
    if not able:
        raise NoBackupError("no backup ended before the recovery target" if found else "there is no backup")
    # By transaction first: a clock may have been wrong.
    able.sort(key=lambda backup: (backup.after, backup.ended), reverse=True)
    clean = next((backup for backup in able if not backup.fault), able[0])
    return clean if last_reachable(catalog, clean) >= able[0].after else able[0]


def last_reachable(catalog: Iterable[Entry], base: Entry) -> int:
    """Return the last transaction that a recovery from a backup can reach."""
    return max((base.after, *(binlog.upto for binlog in binlogs_after(catalog, base, base.after))))


def binlogs_after(catalog: Iterable[Entry], base: Entry, number: int) -> tuple[Entry, ...]:
    """Return the binlog files that follow a transaction, in their order, up to the first gap.

    It stays with one member's binlog for as long as it can.
    """
    files = [each for each in catalog if not each.full and each.history == base.history]
    chosen: list[Entry] = []
    host = base.host
    while able := [each for each in files if each.after <= number < each.upto]:
        chosen.append(max(able, key=lambda each: (each.host == host, each.upto)))
        number, host = chosen[-1].upto, chosen[-1].host
    return tuple(chosen)


def restorable_until(catalog: Iterable[Entry], base: Entry) -> float:
    """Return the latest time that a recovery from a backup can reach."""
    return max([base.ended, *(each.begun for each in binlogs_after(catalog, base, base.after)[-1:])])


def is_cut(catalog: Sequence[Entry], base: Entry) -> bool:
    """Tell whether the binlog behind a backup has a gap, and goes on after it."""
    reach = last_reachable(catalog, base)
    return any(each.history == base.history and each.after > reach for each in catalog)


def gaps(catalog: Sequence[Entry], fulls: Iterable[Entry]) -> list[tuple[float, float]]:
    """Return the times between backups, oldest first, that lack their binlog. A time without writes lacks none."""
    apart = ((one, later) for one, later in pairwise(fulls) if one.history != later.history or is_cut(catalog, one))
    return [(until, later.ended) for one, later in apart if (until := restorable_until(catalog, one)) < later.ended]


def without_newest_backup(catalog: Sequence[Entry], history: str) -> Sequence[Entry]:
    """Return the catalog without a history's newest backup, if binlog leads there from the one before."""
    fulls = sorted((each for each in catalog if each.full and each.history == history), key=lambda each: each.ended)
    if len(fulls) < 2 or is_cut(catalog, fulls[-2]):
        return catalog
    return [each for each in catalog if each != fulls[-1]]


def lacks_binlog(catalog: Sequence[Entry], base: Entry, target: RecoveryTarget, number: int) -> bool:
    """Tell whether a target may include transactions after ``number``, where the binlog behind a backup ends."""
    if target.before:
        return number + 1 < target.before
    went_on = any(each.history == target.history and each.after > number for each in catalog)
    # A target without a time is the end of its history.
    return went_on and restorable_until(catalog, base) < (target.at or math.inf)


def reach_of(catalog: Sequence[Entry], history: str, oldest: int) -> int | None:
    """Return the transaction after which archiving has to go on; None when there is no backup of the history.

    ``oldest``: the server still has the binlog after that one. As many backups as possible are joined by binlog.
    """
    reach = None
    bases = (each for each in catalog if each.full and each.history == history)
    for base in sorted(bases, key=lambda each: each.after):
        binlogs = binlogs_after(catalog, base, base.after)
        reach = binlogs[-1].upto if binlogs else base.after
        if reach >= oldest:
            break
    return reach

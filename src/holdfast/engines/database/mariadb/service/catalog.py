"""The backup catalog: which full backup and which binlog files lead to a recovery target.

A **history** is the life of a cluster from one restore to the next; Galera identifies it by a UUID. Transaction
numbers (`binlog.py`) grow within a history, and a restore sets them back. So a binlog fits a backup only if both
belong to the same history.
"""

import math
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Any

from holdfast.common.stored_keys import stored_keys
from holdfast.host import records
from holdfast.host.errors import HostError

from .state import RecoveryTarget


class NoBackupError(HostError):
    """No backup leads to the recovery target; the message gives the reason."""


@stored_keys(
    started_at="begun",
    ended_at="ended",
    is_full="full",
    after_number="after",
    last_number="upto",
    created_at="made",
    tested_at="tested",
)
@dataclass(frozen=True, slots=True)
class CatalogEntry:
    """A full backup or a binlog file in a repository. Times are Unix times.

    - ``started_at``, ``ended_at``: when the upload began and ended. The entry has all commits before ``started_at``.
    - ``is_full``: it is a full backup, not a binlog file.
    - ``after_number``: the last transaction before the binlog file, or before the backup began.
    - ``last_number``: the last transaction in the binlog file.
    - ``created_at``: when the server created the binlog file.
    - ``fault``: the defect of a backup, such as a failed restore test; "" for a clean backup.
    - ``tested_at``: when the backup's last restore test ended, or 0.
    """

    repository: str
    id: str
    name: str
    host: str
    started_at: float
    ended_at: float
    data_bytes: int
    stored_bytes: int
    is_full: bool
    history: str
    after_number: int
    last_number: int = 0
    created_at: float = 0
    fault: str = ""
    tested_at: float = 0


@stored_keys(after_number="after", last_number="upto", created_at="made")
@dataclass(frozen=True, slots=True)
class LocalBinlog:
    """A binlog file on this host. `CatalogEntry` explains the fields of the same names."""

    path: str
    name: str
    after_number: int
    last_number: int
    created_at: int


def entry_from_stream(repository: str, stream: Mapping[str, Any]) -> CatalogEntry:
    """Return the entry for a stream, which is the backup store's term for one uploaded backup or binlog file."""
    tags = stream["words"]
    numbers = {"after": int(tags["after"]), "upto": int(tags.get("upto", 0)), "made": int(tags.get("made", 0))}
    derived_keys = {"repository": repository, "full": stream["what"] == "full", "history": tags["history"], **numbers}
    return records.load(CatalogEntry, {**stream, **derived_keys})


def select_full_backups(catalog: Iterable[CatalogEntry], history: str) -> list[CatalogEntry]:
    """Return the full backups of one history."""
    return [entry for entry in catalog if entry.is_full and entry.history == history]


def history_at(catalog: Iterable[CatalogEntry], errors: Mapping[str, str], unix_time: float) -> str:
    """Return the history that was current at ``unix_time``.

    Raises NoBackupError, whose message includes the ``errors`` of the repositories that did not answer.
    """
    starts = [(entry.created_at or entry.started_at, entry.history) for entry in catalog]
    earlier_starts = [(started_at, history) for started_at, history in starts if started_at <= unix_time]
    if not earlier_starts:
        raise NoBackupError("; ".join(("no backup is that old", *errors.values())))
    _, latest_history = max(earlier_starts)
    return latest_history


def choose_seed_backup(catalog: Sequence[CatalogEntry], errors: Mapping[str, str]) -> CatalogEntry | None:
    """Return the backup with which to fill an empty cluster; None when the cluster is certainly new.

    ``errors`` has the error of each repository that did not answer. Raises NoBackupError if there may be backups, but
    none is usable.
    """
    if full_backups := [entry for entry in catalog if entry.is_full]:
        newest = max(full_backups, key=lambda entry: entry.ended_at)
        return choose_base_backup(catalog, RecoveryTarget(newest.history))
    if errors:
        raise NoBackupError(f"cannot determine whether there are backups: {'; '.join(errors.values())}")
    if catalog:
        raise NoBackupError(f"{catalog[0].repository} has binlog of this database, but no matching full backup")
    return None


def choose_base_backup(catalog: Sequence[CatalogEntry], target: RecoveryTarget) -> CatalogEntry:
    """Return the backup to start a recovery from: normally the newest one before the target. Raises NoBackupError.

    If that backup has a fault, an older clean one is preferred, unless the binlog between the two has a gap. A
    recovery from the older backup would then lose commits.
    """
    backups = select_full_backups(catalog, target.history)
    candidates = [backup for backup in backups if not target.before_time or backup.ended_at <= target.before_time]
    if not candidates:
        raise NoBackupError("no backup ended before the recovery target" if backups else "there is no backup")
    # Sort by transaction number before time, because a clock may have been wrong.
    candidates.sort(key=lambda backup: (backup.after_number, backup.ended_at), reverse=True)
    clean_backup = next((backup for backup in candidates if not backup.fault), candidates[0])
    reaches_newest = last_reachable_transaction(catalog, clean_backup) >= candidates[0].after_number
    return clean_backup if reaches_newest else candidates[0]


def last_reachable_transaction(catalog: Iterable[CatalogEntry], base: CatalogEntry) -> int:
    """Return the last transaction that a recovery from a backup can reach."""
    binlogs = binlogs_after(catalog, base, base.after_number)
    return binlogs[-1].last_number if binlogs else base.after_number


def binlogs_after(catalog: Iterable[CatalogEntry], base: CatalogEntry, number: int) -> tuple[CatalogEntry, ...]:
    """Return the binlog files that follow transaction ``number``, in order, up to the first gap.

    Several members may have archived the same transaction. In that case, prefer the member that supplied the previous
    file (or the backup, for the first file).
    """
    binlogs = [binlog for binlog in catalog if not binlog.is_full and binlog.history == base.history]
    chosen: list[CatalogEntry] = []
    host = base.host
    while candidates := [binlog for binlog in binlogs if binlog.after_number <= number < binlog.last_number]:
        chosen.append(max(candidates, key=lambda binlog: (binlog.host == host, binlog.last_number)))
        number, host = chosen[-1].last_number, chosen[-1].host
    return tuple(chosen)


def restorable_until(catalog: Iterable[CatalogEntry], base: CatalogEntry) -> float:
    """Return the latest time that a recovery from a backup can reach."""
    binlogs = binlogs_after(catalog, base, base.after_number)
    return max(base.ended_at, binlogs[-1].started_at) if binlogs else base.ended_at


def has_gap_after(catalog: Sequence[CatalogEntry], base: CatalogEntry) -> bool:
    """Return whether the binlog after a backup has a gap: the catalog has later entries that it does not reach."""
    last_reachable = last_reachable_transaction(catalog, base)
    return any(entry.history == base.history and entry.after_number > last_reachable for entry in catalog)


def find_gaps(catalog: Sequence[CatalogEntry], full_backups: Iterable[CatalogEntry]) -> list[tuple[float, float]]:
    """Return the periods for which the binlog is missing, oldest first. A period without writes is not a gap."""
    periods = []
    for earlier, later in pairwise(full_backups):
        if earlier.history == later.history and not has_gap_after(catalog, earlier):
            continue
        gap_start = restorable_until(catalog, earlier)
        if gap_start < later.ended_at:
            periods.append((gap_start, later.ended_at))
    return periods


def without_newest_backup(catalog: Sequence[CatalogEntry], history: str) -> Sequence[CatalogEntry]:
    """Return the catalog without a history's newest backup, so that a recovery starts from the previous backup.

    The catalog is returned unchanged if there is no previous backup, or if the binlog after that backup has a gap.
    """
    full_backups = sorted(select_full_backups(catalog, history), key=lambda entry: entry.ended_at)
    if len(full_backups) < 2 or has_gap_after(catalog, full_backups[-2]):
        return catalog
    return [entry for entry in catalog if entry != full_backups[-1]]


def lacks_binlog(catalog: Sequence[CatalogEntry], base: CatalogEntry, target: RecoveryTarget, number: int) -> bool:
    """Return whether a recovery stops short of its target, given that the binlog ends at transaction ``number``."""
    if target.before_number:
        return number + 1 < target.before_number
    has_later_entries = any(entry.history == target.history and entry.after_number > number for entry in catalog)
    # A target without a time is the end of its history.
    return has_later_entries and restorable_until(catalog, base) < (target.before_time or math.inf)


def find_archive_position(catalog: Sequence[CatalogEntry], history: str, oldest_number: int) -> int | None:
    """Return the transaction after which archiving must continue, or None if the history has no backup.

    ``oldest_number`` is the last transaction before the oldest binlog file that the server still has. This function
    looks for the oldest backup whose archived binlog reaches that transaction, and returns the end of that binlog.
    Continuing from there closes as many gaps as possible.
    """
    position = None
    for base in sorted(select_full_backups(catalog, history), key=lambda entry: entry.after_number):
        position = last_reachable_transaction(catalog, base)
        if position >= oldest_number:
            break
    return position

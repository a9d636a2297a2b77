"""Backup listings: the backups that each repository holds of each database, and the time range that they cover."""

from collections.abc import Callable, Mapping
from dataclasses import asdict, dataclass, replace
from datetime import UTC, datetime
from typing import Any

from holdfast.model.probes import Output
from holdfast.model.task import Task

# Where every server keeps the cluster's sealed state.
STATE = "/var/lib/holdfast/state"
# The reason why a rotation does not replace the backup encryption key.
KEY_NOT_ROTATED_REASON = (
    "all backups are encrypted with it. It is useless without access to them: replace the credentials of any storage "
    "outside the cluster"
)


@dataclass(frozen=True, slots=True)
class Backup:
    """A full, differential or incremental backup. ``data_bytes``: its restored size; ``stored_bytes``: as stored."""

    label: str
    kind: str
    begun: datetime
    ended: datetime
    data_bytes: int
    stored_bytes: int


def from_unix_time(seconds: float) -> datetime:
    """Convert a Unix time reported by a server to a datetime in UTC."""
    return datetime.fromtimestamp(seconds, UTC)


def parse_full_backup(record: Mapping[str, Any]) -> Backup:
    """Build a full Backup from a record listed by one of Holdfast's own programs."""
    begun, ended = from_unix_time(record["begun"]), from_unix_time(record["ended"])
    return Backup(record["id"], "full", begun, ended, record["data_bytes"], record["stored_bytes"])


@dataclass(frozen=True, slots=True)
class Backups:
    """The backups of one database in one repository, oldest first.

    ``database``: the name of its members. ``place``: the repository's location. ``newest``: the latest recovery
    target, or None if nothing can be restored. ``gaps``: the (from, to) ranges that cannot be restored because WAL
    or binlog is missing. ``is_cut``: log is also missing after ``newest``. ``proven``: the last passed restore test.
    ``problem``: why this listing is missing or unreliable. ``number``: the repository's position, if servers identify
    it only by that. ``fault``: why the newest backup is unreliable; an older one may still restore everything.
    """

    database: str
    place: str
    backups: tuple[Backup, ...] = ()
    newest: datetime | None = None
    gaps: tuple[tuple[datetime, datetime], ...] = ()
    proven: datetime | None = None
    problem: str = ""
    is_cut: bool = False
    number: int = 0
    fault: str = ""

    @property
    def oldest(self) -> datetime | None:
        """The earliest recovery target: the end of the oldest backup."""
        return self.backups[0].ended if self.backups else None

    @property
    def unrestorable_reason(self) -> str:
        """The reason why the repository cannot restore the newest data; "" if it can."""
        if self.problem:
            return self.problem
        if self.is_cut:
            return "its archive has a gap"
        return "" if self.backups else "no backup yet"

    def as_json(self) -> dict[str, Any]:
        """Return the listing as stable JSON data; times are in UTC, and None means never."""
        return {
            "database": self.database,
            "place": self.place,
            "restorable_from": _format_time(self.oldest),
            "restorable_to": _format_time(self.newest),
            "gaps": [{"from": _format_time(begin), "to": _format_time(end)} for begin, end in self.gaps],
            "proven": _format_time(self.proven),
            "problem": self.unrestorable_reason or self.fault,
            "backups": [
                asdict(backup) | {"begun": _format_time(backup.begun), "ended": _format_time(backup.ended)}
                for backup in self.backups
            ],
        }


def _format_time(moment: datetime | None) -> str | None:
    return moment.isoformat() if moment else None


@dataclass(frozen=True, slots=True)
class Inventory:
    """A command, run as root on a member's host, that lists the backups in all repositories reachable from there.

    ``expected``: the `Backups.database` names that this member should back up.
    """

    argv: tuple[str, ...]
    read: Callable[[Output], tuple[Backups, ...]]
    expected: frozenset[str]
    # Long enough for the full archive of a distant repository. The program gives up on a dead one much sooner.
    timeout_s: float = 600.0


def listing_options(thorough: bool, folder: str) -> tuple[str, ...]:
    """Return the command-line options for the program that an `Inventory` runs."""
    if folder:
        return ("--from", folder)
    return ("--try",) if thorough else ()


@dataclass(frozen=True, slots=True)
class InspectableCopy:
    """A database restored to an earlier time, beside production. Root runs ``open_argv`` to open it."""

    task: Task
    open_argv: tuple[str, ...]


# The folder for the files and target of a `StateCopy`, on a server that is not yet part of the cluster.
STATE_FETCH_FOLDER = "/run/holdfast-storage"


@dataclass(frozen=True, slots=True)
class StateCopy:
    """The sealed cluster state in an off-site storage, from which any empty server can fetch it.

    ``files``: path → content of temporary files, with value marks as in a `File`. ``argv`` runs as root once
    ``package`` is installed, and copies all files of the state into ``target``, an empty folder.
    """

    place: str
    package: str
    files: Mapping[str, str]
    argv: tuple[str, ...]
    target: str


def merge_inventories(inventories: tuple[tuple[Backups, ...], ...]) -> tuple[Backups, ...]:
    """Merge the listings of several members into one for each database and repository.

    A listing with backups wins, because the other member may not have reached the repository. Next, a listing that
    reports a problem wins, and then the one with the earlier ``newest``, since only that time is certain.
    """
    by_repository: dict[tuple[str, str], Backups] = {}
    for listing in (entry for inventory in inventories for entry in inventory):
        key = (listing.database, listing.place)
        previous = by_repository.get(key, listing)
        # Each host records only its own restore tests.
        proven = max((candidate.proven for candidate in (previous, listing) if candidate.proven), default=None)
        by_repository[key] = replace(
            min(previous, listing, key=_merge_rank), proven=proven, fault=previous.fault or listing.fault
        )
    return tuple(by_repository[key] for key in sorted(by_repository))


def _merge_rank(listing: Backups) -> tuple[bool, bool, float]:
    return not listing.backups, not listing.problem, listing.newest.timestamp() if listing.newest else float("inf")

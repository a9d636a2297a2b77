"""Backup listings: the backups of each database in each repository, and the time range that they cover."""

from collections.abc import Callable, Mapping
from dataclasses import asdict, dataclass, replace
from datetime import UTC, datetime
from typing import Any

from holdfast.core.contract.probes import Output
from holdfast.core.contract.task import Task

# The folder in which every server keeps an encrypted copy of the cluster's state.
STATE_FOLDER = "/var/lib/holdfast/state"
# `holdfast secret rotate` prints this after the name of the backup encryption key, to explain why it did not replace
# that key. A leaked key does no harm without access to the backups, so the text advises revoking that access.
KEY_NOT_ROTATED_REASON = (
    "all backups are encrypted with it. If it has leaked, replace the credentials of any storage outside the "
    "cluster: the key is useless without access to the backups"
)


@dataclass(frozen=True, slots=True)
class Backup:
    """A full, differential or incremental backup.

    ``data_bytes`` is the size of the restored data, and ``stored_bytes`` the space that it takes in the repository.
    """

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
class BackupListing:
    """The backups of one database in one repository, oldest first.

    - ``database``: the name of the database, as it appears in `Member.component`.
    - ``location``: where the repository is: a host, or an off-site storage.
    - ``restorable_until``: the latest time that can be restored; None if nothing can be restored.
    - ``gaps``: the (from, to) ranges of time that cannot be restored, because their WAL or binlog is missing.
    - ``tested_at``: when a restore test last passed.
    - ``problem``: why this listing is missing or unreliable; "" if it is sound.
    - ``ends_at_gap``: whether missing WAL or binlog prevents a restore to any time after ``restorable_until``.
    - ``repository_number``: the repository's number, for backup tools that identify repositories by number.
    - ``newest_backup_problem``: why the newest backup is unreliable. An older backup may still restore all data.
    """

    database: str
    location: str
    backups: tuple[Backup, ...] = ()
    restorable_until: datetime | None = None
    gaps: tuple[tuple[datetime, datetime], ...] = ()
    tested_at: datetime | None = None
    problem: str = ""
    ends_at_gap: bool = False
    repository_number: int = 0
    newest_backup_problem: str = ""

    @property
    def restorable_from(self) -> datetime | None:
        """The earliest recovery target: the end of the oldest backup."""
        return self.backups[0].ended if self.backups else None

    @property
    def unrestorable_reason(self) -> str:
        """The reason why the repository cannot restore the newest data; "" if it can."""
        if self.problem:
            return self.problem
        if self.ends_at_gap:
            return "its archive has a gap"
        return "" if self.backups else "no backup yet"

    def as_json(self) -> dict[str, Any]:
        """Return the listing as stable JSON data; times are in UTC, and None means never."""
        return {
            "database": self.database,
            "place": self.location,
            "restorable_from": _format_time(self.restorable_from),
            "restorable_to": _format_time(self.restorable_until),
            "gaps": [{"from": _format_time(begin), "to": _format_time(end)} for begin, end in self.gaps],
            "proven": _format_time(self.tested_at),
            "problem": self.unrestorable_reason or self.newest_backup_problem,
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

    ``expected_databases``: the databases that this member should back up, named as in `BackupListing.database`.
    """

    argv: tuple[str, ...]
    read: Callable[[Output], tuple[BackupListing, ...]]
    expected_databases: frozenset[str]
    # Long enough to list the whole archive of a distant repository. The command itself gives up much sooner on a
    # repository that does not respond.
    timeout_s: float = 600.0


def listing_options(thorough: bool, folder: str) -> tuple[str, ...]:
    """Return the command-line options for the program that an `Inventory` runs.

    - ``thorough``: whether the program also tests that new WAL or binlog reaches the repositories.
    - ``folder``: another site's folder in the off-site storages, or "". If it is set, the program lists the backups
      in that folder, and ``thorough`` is ignored.
    """
    if folder:
        return ("--from", folder)
    return ("--try",) if thorough else ()


@dataclass(frozen=True, slots=True)
class InspectableCopy:
    """A database copy beside production. ``task`` restores the copy, and ``open_argv`` connects to it as root."""

    task: Task
    open_argv: tuple[str, ...]


# The working folder in which a new server fetches a `StateCopy`. It holds the copy's ``files`` and its ``target``.
STATE_FETCH_FOLDER = "/run/holdfast-storage"


@dataclass(frozen=True, slots=True)
class StateCopy:
    """The encrypted state of the cluster in an off-site storage, and how an empty server fetches it.

    - ``location``: the storage, for display.
    - ``package``: the Debian package that ``argv`` needs.
    - ``files``: the temporary files that ``argv`` needs, as path → content. As in a `File`, the content may refer to
      secrets.
    - ``argv``: the command, run as root, that copies all files of the state into the empty folder ``target``.
    """

    location: str
    package: str
    files: Mapping[str, str]
    argv: tuple[str, ...]
    target: str


def merge_inventories(inventories: tuple[tuple[BackupListing, ...], ...]) -> tuple[BackupListing, ...]:
    """Merge the listings of several members into one for each database and repository.

    If two members list the same repository, these rules choose between their listings, in this order:

    1. A listing with backups wins, because the other member may not have reached the repository.
    2. A listing that reports a problem wins.
    3. The listing whose restorable range ends earlier wins, because both members can restore to that time.
    """
    by_repository: dict[tuple[str, str], BackupListing] = {}
    for listing in (entry for inventory in inventories for entry in inventory):
        key = (listing.database, listing.location)
        previous = by_repository.get(key, listing)
        # Each host records only its own restore tests.
        tested_at = max(filter(None, (previous.tested_at, listing.tested_at)), default=None)
        by_repository[key] = replace(
            min(previous, listing, key=_merge_rank),
            tested_at=tested_at,
            newest_backup_problem=previous.newest_backup_problem or listing.newest_backup_problem,
        )
    return tuple(by_repository[key] for key in sorted(by_repository))


def _merge_rank(listing: BackupListing) -> tuple[bool, bool, float]:
    """Return a sort key that puts the winning listing first, by the three rules of `merge_inventories`."""
    return (
        not listing.backups,
        not listing.problem,
        listing.restorable_until.timestamp() if listing.restorable_until else float("inf"),
    )

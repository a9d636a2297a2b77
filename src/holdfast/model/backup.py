"""Backups as they are listed: what each repository has of each database, and how far it reaches."""

from collections.abc import Callable, Mapping
from dataclasses import asdict, dataclass, replace
from datetime import UTC, datetime
from typing import Any

from holdfast.model.probes import Output
from holdfast.model.task import Task

# Where every server keeps the cluster's sealed state.
STATE = "/var/lib/holdfast/state"
# Why a rotation leaves the key of backups alone.
KEY_IS_KEPT = (
    "all backups are encrypted with it. It is useless without access to them: replace the credentials of any storage "
    "outside the cluster"
)


@dataclass(frozen=True, slots=True)
class Backup:
    """One backup: full, differential or incremental. ``data_bytes`` come back, ``stored_bytes`` are kept."""

    label: str
    kind: str
    begun: datetime
    ended: datetime
    data_bytes: int
    stored_bytes: int


def time_of(seconds: float) -> datetime:
    """Return a time that a server has given in seconds since 1970."""
    return datetime.fromtimestamp(seconds, UTC)


def full_backup(listed: Mapping[str, Any]) -> Backup:
    """Return a backup as our own programs list one."""
    begun, ended = time_of(listed["begun"]), time_of(listed["ended"])
    return Backup(listed["id"], "full", begun, ended, listed["data_bytes"], listed["stored_bytes"])


@dataclass(frozen=True, slots=True)
class Backups:
    """What one repository has of one database, oldest first.

    ``database``: what its members are called; ``place``: where the repository is. ``newest``: what was committed
    before this moment can be brought back; None when nothing can. ``gaps``: from when to when it cannot, as WAL
    or binlog is missing; ``is_cut``: it is missing after ``newest``, too. ``proven``: when it last passed a restore
    test. ``problem``: why this is not known, or not well. ``number``: its position, if servers know it only by that.
    ``fault``: why its newest backup cannot be relied on. An older one may still bring everything back.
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
        """The earliest moment that can be brought back: the end of the oldest backup."""
        return self.backups[0].ended if self.backups else None

    @property
    def shortfall(self) -> str:
        """Why the repository cannot bring back the newest data; "" if it can."""
        return self.problem or ("its archive has a gap" if self.is_cut else "" if self.backups else "no backup yet")

    def as_json(self) -> dict[str, Any]:
        """Return it as stable JSON data; moments in UTC, None for never."""
        return {
            "database": self.database,
            "place": self.place,
            "restorable_from": _moment(self.oldest),
            "restorable_to": _moment(self.newest),
            "gaps": [{"from": _moment(begin), "to": _moment(end)} for begin, end in self.gaps],
            "proven": _moment(self.proven),
            "problem": self.shortfall or self.fault,
            "backups": [
                asdict(each) | {"begun": _moment(each.begun), "ended": _moment(each.ended)} for each in self.backups
            ],
        }


def _moment(when: datetime | None) -> str | None:
    return when.isoformat() if when else None


@dataclass(frozen=True, slots=True)
class Inventory:
    """A command, run as root on a member's host, that tells what the repositories have which it reaches.

    ``expected``: each `Backups.database` that this member is to back up.
    """

    argv: tuple[str, ...]
    read: Callable[[Output], tuple[Backups, ...]]
    expected: frozenset[str]
    # For the full archive of a distant repository. The program itself gives up on a dead one much sooner.
    timeout_s: float = 600.0


def listing_options(thorough: bool, folder: str) -> tuple[str, ...]:
    """Return the options of the programs behind an `Inventory`."""
    return ("--from", folder) if folder else ("--try",) if thorough else ()


@dataclass(frozen=True, slots=True)
class Copy:
    """A database of an earlier moment, beside production. ``enter``: the command that opens it, as root there."""

    task: Task
    enter: tuple[str, ...]


# Where the files and the target of a `StateCopy` are, on a server that has nothing of the cluster yet.
FETCHED_IN = "/run/holdfast-storage"


@dataclass(frozen=True, slots=True)
class StateCopy:
    """The cluster's own state, sealed, in a storage outside of the cluster: any empty server can get it from there.

    ``files``: path → content, there only meanwhile; it names values as that of a `File` does. ``argv`` is run as root
    where ``package`` is installed, and copies all files of the state into ``target``, an empty folder.
    """

    place: str
    package: str
    files: Mapping[str, str]
    argv: tuple[str, ...]
    target: str


def merged(answers: tuple[tuple[Backups, ...], ...]) -> tuple[Backups, ...]:
    """Return what several members say as one: of each repository what the one says that knows most, then least.

    Who sees that something is wrong is right, unless it could not reach the repository, and another one could. Of two
    moments the earlier one is certain.
    """
    found: dict[tuple[str, str], Backups] = {}
    for each in (one for answer in answers for one in answer):
        key = (each.database, each.place)
        known = found.get(key, each)
        # Each host knows of its own restore tests only.
        proven = max((one.proven for one in (known, each) if one.proven), default=None)
        found[key] = replace(min(known, each, key=_certainty), proven=proven, fault=known.fault or each.fault)
    return tuple(found[key] for key in sorted(found))


def _certainty(each: Backups) -> tuple[bool, bool, float]:
    return not each.backups, not each.problem, each.newest.timestamp() if each.newest else float("inf")

"""What the programs know of their member: the facts that the design wrote, and the files that they share."""

import re
from dataclasses import dataclass, field
from pathlib import Path

from holdfast.host import commands, records

from .decision import LastView, read_last_view

USER = "mysql"
DATA = Path("/var/lib/mysql")
LARGE_PACKETS = "--max-allowed-packet=1G"
SOCKET = "/run/mysqld/mysqld.sock"
# Replication from the other site has a name: Galera would obey the filters of the connection without one, too.
SITE_CONNECTION = "other_site"
# Galera's record of the last primary component.
LAST_VIEW = DATA / "gvwstate.dat"
# The transaction after which this site last took over. It outlasts the other site, as the binlog of that time does.
OPENED = DATA / "site-opened"
# On the disk of the data: copies that are restored beside the database. The server takes it for no database.
COPIES = DATA / ".copies"
# The script of a state transfer (SST) makes this folder before it deletes the data, and removes it at its end.
# So it stands for incomplete data, here as well.
UNFINISHED = ".sst"
# Our `mariadb-backup` leaves it when all data of an SST have arrived.
RECEIVED = Path("/run/mysqld/sst-received")
# For `datadir.py`: a restore has ended the history of these data. From it: they did not fit into the quarantine.
OBSOLETE, SST_REFUSED = Path("/run/mysqld/obsolete"), Path("/run/mysqld/sst-refused")
# Says what `corruption.py` has found. It leaves with the data, and is part of no backup or state transfer.
CORRUPT = DATA / "holdfast.corrupt"
HINTS = Path("/run/mysqld/hints")
FORCED = Path("/run/mysqld/forced.json")
# The UUID of a history that must not go on, because all other members were given up (`survivor.py`).
ABANDONED = DATA / "abandoned-history"
# When no member has data (`seed.py`): the member asks for them with the first file, and may start empty once the
# second is there. Then the progress of the restore, and what the next apply says of it.
SEED_WANTED, EMPTY = Path("/run/mysqld/seed"), Path("/run/mysqld/empty")
SEED_NOTE, SEEDED = Path("/run/galera-seed/note.json"), Path("/var/lib/galera-archive/seeded")
# A person writes the number of a transaction there: the first data end before it.
SEED_BEFORE = Path("/run/galera-seed/before")
# The changes that a member has received and not applied, when they outgrow the ring buffer.
GCACHE_PAGES = "gcache.page.*"


@dataclass(frozen=True, slots=True)
class Facts:
    """``own``: this host's name. ``members``: name → address of all members with data, in the order of the design.

    ``port``: for clients; ``status_port``: for `status.py`. ``tls``: the folder of the certificates.
    ``starting``: the `MemberState` of a member whose server does not answer yet. ``leaving``, ``seen``, ``ended``:
    the files of `Leaving`, of `Seen`, and of the histories that restores elsewhere have ended.
    ``accounts``: user → passwords. ``parameters``: the file with the variables that a reload sets.
    ``domain``: the cluster's GTID domain. ``store``: the program that keeps backups, "" for
    none; ``places``: where. ``schedule``: when the daily one begins (HH:MM, UTC). ``questions``: database → query
    whose answer is neither empty nor 0 in a good backup. ``report``: with two sites, the file that `site.py` writes.
    ``copy_options``: the members' parameters that a restored copy must have too, as options of the server.
    ``layer``: its name in the memory budget.
    """

    own: str
    members: dict[str, str]
    port: int
    status_port: int
    tls: str
    starting: Path
    leaving: Path
    seen: Path
    ended: Path
    accounts: Path
    parameters: Path
    domain: int
    store: str
    places: list[str]
    schedule: str
    questions: dict[str, str]
    report: str = ""
    copy_options: tuple[str, ...] = ()
    layer: str = ""

    @property
    def others(self) -> tuple[str, ...]:
        """The names of the other members."""
        return tuple(name for name in self.members if name != self.own)


@dataclass(frozen=True, slots=True)
class Leaving:
    """A switchover drains this member, until this time at the latest (monotonic)."""

    until_s: float = 0.0


@dataclass(frozen=True, slots=True)
class Seen:
    """Who is in the cluster, and when each member was there ``last`` (Unix time).

    ``synced_in``: the `LastView.view` of the last primary component in which this member had applied all changes.
    """

    members: tuple[str, ...] = ()
    last: dict[str, float] = field(default_factory=dict)
    synced_in: str = ""


@dataclass(frozen=True, slots=True)
class Forced:
    """The members that a person has declared lost, for the start that is waiting now."""

    without: frozenset[str] = frozenset()


def last_view() -> LastView | None:
    """Return the last primary component as Galera has recorded it; None if it has not, or that cannot be read."""
    try:
        return read_last_view(LAST_VIEW.read_text(errors="replace"))
    except OSError:
        return None


def read_damage() -> str:
    """Return what is known to be damaged in this member's data, or ""."""
    try:
        return CORRUPT.read_text(errors="replace").strip() or "it was marked as corrupt"
    except OSError:
        return ""


def read_options(parameters: Path) -> dict[str, str]:
    """Return the values in our option files, which lie beside ``parameters``, as SQL takes them. Raises OSError."""
    text = "".join(path.read_text() for path in sorted(parameters.parent.glob("*-holdfast.cnf")))
    return {name.replace("-", "_"): value for name, value in re.findall(r"(?m)^([\w-]+) = (.*)$", text)}


def facts_for_root(path: str) -> Facts:
    """Read the facts, for programs that open the backup repositories. Raises OSError, Malformed."""
    return records.read(Facts, Path(path))


def read_facts(path: str) -> Facts:
    """Read the facts, and go on as the server's own user. Raises OSError, Malformed."""
    facts = facts_for_root(path)
    # The folders that the server may write to are no place for root.
    commands.become(USER)
    return facts

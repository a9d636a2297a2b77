"""The facts that the design writes for a member's programs, and the files that these programs share."""

import re
from dataclasses import dataclass, field
from pathlib import Path

from holdfast.host import commands, records

from .decision import LastView, read_last_view

USER = "mysql"
DATA = Path("/var/lib/mysql")
LARGE_PACKETS = "--max-allowed-packet=1G"
# By default a dump loads each table in one transaction. Galera refuses one above 2 GB, and stalls during a large one.
SMALL_TRANSACTIONS = "--skip-no-autocommit"
SOCKET = "/run/mysqld/mysqld.sock"
# The connection to the other site is named, because Galera would also obey the filters of the unnamed connection.
SITE_CONNECTION = "other_site"
# Galera's record of the last primary component.
LAST_VIEW = DATA / "gvwstate.dat"
# The transaction after which this site last took over. The file outlasts the other site, as the old binlog does.
TAKEOVER_FILE = DATA / "site-opened"
# Copies that are restored beside the database, on the same disk. The server does not take it for a database.
COPIES = DATA / ".copies"
# The script of a state transfer (SST) creates this folder before it deletes the data, and removes it at the end.
# These programs use it to mark incomplete data too.
INCOMPLETE_MARKER_FOLDER = ".sst"
# Our `mariadb-backup` creates this file when all data of an SST has arrived.
RECEIVED = Path("/run/mysqld/sst-received")
# `datadir.py` reads the first: a restore has ended this data's history. It writes the second: no space to keep it.
OBSOLETE, SST_REFUSED = Path("/run/mysqld/obsolete"), Path("/run/mysqld/sst-refused")
# The damage that `corruption.py` has found. It is removed with the data, and is in no backup or state transfer.
CORRUPT = DATA / "holdfast.corrupt"
HINTS = Path("/run/mysqld/hints")
FORCED = Path("/run/mysqld/forced.json")
# The UUID of a history that must not continue, because all other members were given up (`survivor.py`).
ABANDONED = DATA / "abandoned-history"
# For `seed.py`, when no member has data. The member requests data with the first file, and may start empty once the
# second exists. The third has the progress of the restore, and the fourth the message that the next apply prints.
SEED_WANTED, EMPTY = Path("/run/mysqld/seed"), Path("/run/mysqld/empty")
SEED_NOTE, SEEDED = Path("/run/galera-seed/note.json"), Path("/var/lib/galera-archive/seeded")
# An operator writes a transaction number into this file, to end the seeded data before that transaction.
SEED_BEFORE = Path("/run/galera-seed/before")
# The changes that a member has received and not applied, when they outgrow the ring buffer.
GCACHE_PAGES = "gcache.page.*"


@dataclass(frozen=True, slots=True)
class GaleraFacts:
    """The configuration of a member's programs.

    ``own``: this host's name. ``members``: name → address of all members with data, in the order of the design.
    ``port``: for clients. ``status_port``: for `status.py`. ``tls``: the folder of the certificates.
    ``starting``: the file with the `MemberState` while the server does not answer yet. ``leaving``, ``seen``,
    ``ended``: the files of `DrainMarker`, of `MembershipRecord`, and of the histories that restores
    on other hosts have ended.
    ``accounts``: the file of user → passwords. ``parameters``: the file with the variables that a reload sets.
    ``domain``: the cluster's GTID domain. ``store``: the program that stores backups, "" for none.
    ``places``: the repositories. ``schedule``: when the daily backup begins (HH:MM, UTC).
    ``questions``: database → query whose result is neither empty nor 0 in a good backup.
    ``report``: with two sites, the file that `site.py` writes. ``layer``: the layer's name in the memory budget.
    ``copy_options``: the members' parameters that a restored copy must have too, as server options.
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
class DrainMarker:
    """A switchover is draining this member, at the latest until the monotonic time ``until_s``."""

    until_s: float = 0.0


@dataclass(frozen=True, slots=True)
class MembershipRecord:
    """The cluster's current ``members``, and the Unix time at which each member was ``last`` seen in it.

    ``synced_in``: the `LastView.view` of the last primary component in which this member had applied all changes.
    """

    members: tuple[str, ...] = ()
    last: dict[str, float] = field(default_factory=dict)
    synced_in: str = ""


@dataclass(frozen=True, slots=True)
class ForcedBootstrap:
    """The members that an operator has declared lost. Valid only for the start that is waiting now."""

    without: frozenset[str] = frozenset()


def load_last_view() -> LastView | None:
    """Return Galera's record of the last primary component, or None if it is missing or unreadable."""
    try:
        return read_last_view(LAST_VIEW.read_text(errors="replace"))
    except OSError:
        return None


def read_damage() -> str:
    """Return the description of known damage in this member's data, or ""."""
    try:
        return CORRUPT.read_text(errors="replace").strip() or "it was marked as corrupt"
    except OSError:
        return ""


def read_options(parameters: Path) -> dict[str, str]:
    """Return the values in our option files beside ``parameters``, under their SQL names. Raises OSError."""
    text = "".join(path.read_text() for path in sorted(parameters.parent.glob("*-holdfast.cnf")))
    return {name.replace("-", "_"): value for name, value in re.findall(r"(?m)^([\w-]+) = (.*)$", text)}


def read_facts_as_root(path: str) -> GaleraFacts:
    """Read the facts and remain root, for programs that open the backup repositories.

    Raises OSError, MalformedError.
    """
    return records.read(GaleraFacts, Path(path))


def read_facts(path: str) -> GaleraFacts:
    """Read the facts, and drop privileges to the server's user. Raises OSError, MalformedError."""
    facts = read_facts_as_root(path)
    # Root must not work in folders that the server can write to.
    commands.become_user(USER)
    return facts

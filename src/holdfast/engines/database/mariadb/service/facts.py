"""The configuration ("facts") of a member's programs, and the files that these programs share.

A *history* is the life of a cluster from one restore to the next. Galera identifies it by the cluster's UUID.
"""

import re
import sys
from dataclasses import dataclass, field
from pathlib import Path

from holdfast.common.stored_keys import stored_keys
from holdfast.host import commands, records

from .decision import parse_last_view
from .layer_names import GaleraNames
from .state import LastView

# A process works for one layer. Its first argument is that layer's facts file, whose name identifies the layer.
# The file is galera-LAYER.json, or galera.json for the first layer, which uses the names of Debian's package.
_LAYER_MATCH = re.search(r"\bgalera-([a-z0-9-]+)\.json$", sys.argv[1]) if len(sys.argv) > 1 else None
NAMES = GaleraNames(_LAYER_MATCH[1] if _LAYER_MATCH else "")
USER, SOCKET = NAMES.user, NAMES.socket
DATA, RUNTIME = Path(NAMES.data), Path(NAMES.runtime)
LARGE_PACKETS = "--max-allowed-packet=1G"
# By default a dump loads each table in one transaction. Galera refuses a transaction above 2 GB, and all writes stall
# while it applies a large one.
SMALL_TRANSACTIONS = "--skip-no-autocommit"
# The name of the replication connection to the other site, or to the old server of a live import. The default
# connection is not used, because Galera would apply that connection's table filters to its own replication too.
SITE_CONNECTION = "other_site"
# Galera's record of the last primary component.
LAST_VIEW = DATA / "gvwstate.dat"
# Written when this site takes over from the other site. It holds the number of the last transaction before the
# takeover. The file stays when the other site is removed, because the binlog from before the takeover stays too.
TAKEOVER_FILE = DATA / "site-opened"
# The folder of the copies that are restored beside the database. Its leading dot hides it from the server.
COPIES = DATA / ".copies"
# The script of a state transfer (SST) creates this folder before it deletes the data, and removes it at the end.
# Our own programs also create it, to mark the data as incomplete.
INCOMPLETE_MARKER_FOLDER = ".sst"
# Our wrapper of `mariadb-backup` creates this file when all data of an SST has arrived.
SST_RECEIVED_FILE = RUNTIME / "sst-received"
# Tells `datadir.py` that a restore has made the data obsolete, so it need not be kept.
OBSOLETE_DATA_FILE = RUNTIME / "obsolete"
# `datadir.py` creates this file when the disk has no space to keep the old data during an SST.
SST_REFUSED = RUNTIME / "sst-refused"
# Describes the damage found by `corruption.py`. The file is removed with the data; backups and SSTs do not copy it.
DAMAGE_FILE = DATA / "holdfast.corrupt"
# The folder that collects log lines about damage. They are only hints until `corruption.py` has verified them.
HINTS = Path(NAMES.hints)
# The `ForcedBootstrap` that `force.py` writes.
FORCED_BOOTSTRAP_FILE = RUNTIME / "forced.json"
# Holds the UUID of a history that must not continue, because an operator has declared all other members lost
# (`survivor.py`).
ABANDONED_HISTORY_FILE = DATA / "abandoned-history"
# When no member has data, the bootstrapping member creates this file to request *seeding*: `seed.py` then fills the
# database from the backups.
SEED_WANTED = Path(NAMES.seed_wanted)
# Once this file exists, the bootstrapping member may start with an empty database instead.
START_EMPTY_FILE = RUNTIME / "empty"
# The `SeedingProgress` of `seed.py`.
SEED_PROGRESS_FILE = Path("/run", NAMES.seed_runtime_name, "note.json")
# The outcome of the seeding, which the next apply prints.
SEED_MESSAGE_FILE = Path(NAMES.seed_message_file)
# An operator writes a transaction number into this file, to stop the seeding before that transaction.
SEED_BEFORE = Path("/run", NAMES.seed_runtime_name, "before")
# The files in which Galera keeps the changes that a member has yet to apply, once its ring buffer is full.
GCACHE_PAGES = "gcache.page.*"


@stored_keys(
    host="own",
    tls_folder="tls",
    starting_file="starting",
    drain_file="leaving",
    membership_file="seen",
    ended_histories_file="ended",
    accounts_file="accounts",
    parameters_file="parameters",
    gtid_domain="domain",
    store_program="store",
    repositories="places",
    check_queries="questions",
    site_report_file="report",
)
@dataclass(frozen=True, slots=True)
class GaleraFacts:
    """The configuration of a member's programs.

    - ``host``: this host's name.
    - ``members``: name → address of all members with data, in their configured order.
    - ``port``, ``status_port``: the ports on which MariaDB and `status.py` listen.
    - ``starting_file``: holds the `MemberState` while the server does not answer yet.
    - ``drain_file``, ``membership_file``: hold the `DrainMarker` and the `MembershipRecord`.
    - ``ended_histories_file``: lists the histories that were ended by a restore on another host.
    - ``accounts_file``: maps each user to its passwords.
    - ``parameters_file``: the option file with the variables that a reload sets.
    - ``store_program``: the program that stores backups; "" if the database has none.
    - ``repositories``: the names of the backup repositories.
    - ``schedule``: when the daily backup begins (HH:MM, UTC).
    - ``check_queries``: database → query for restore tests; its result must be neither empty nor 0.
    - ``site_report_file``: the file in which `site.py` reports to the other site; "" without sites.
    - ``copy_options``: command-line options for the server of a restored copy. They repeat those of the cluster's
      parameters that affect how the binlog is replayed.
    - ``layer``: the layer's name in the memory budget.
    """

    host: str
    members: dict[str, str]
    port: int
    status_port: int
    tls_folder: str
    starting_file: Path
    drain_file: Path
    membership_file: Path
    ended_histories_file: Path
    accounts_file: Path
    parameters_file: Path
    gtid_domain: int
    store_program: str
    repositories: list[str]
    schedule: str
    check_queries: dict[str, str]
    site_report_file: str = ""
    copy_options: tuple[str, ...] = ()
    layer: str = ""

    @property
    def other_members(self) -> tuple[str, ...]:
        """The names of the other members."""
        return tuple(name for name in self.members if name != self.host)


@dataclass(frozen=True, slots=True)
class DrainMarker:
    """Shows that a switchover is closing this member's sessions. Expires at the monotonic time ``until_s``."""

    until_s: float = 0.0


@stored_keys(last_seen="last", synced_view_id="synced_in")
@dataclass(frozen=True, slots=True)
class MembershipRecord:
    """The cluster's membership, as this member last saw it.

    - ``members``: the current members.
    - ``last_seen``: the Unix time at which each member was last seen in the cluster.
    - ``synced_view_id``: the last primary component in which this member had applied all changes.
    """

    members: tuple[str, ...] = ()
    last_seen: dict[str, float] = field(default_factory=dict)
    synced_view_id: str = ""


@stored_keys(lost_members="without")
@dataclass(frozen=True, slots=True)
class ForcedBootstrap:
    """The members that an operator has declared lost. The declaration is forgotten when the server restarts."""

    lost_members: frozenset[str] = frozenset()


def read_membership_record(facts: GaleraFacts) -> MembershipRecord:
    """Return the membership that this member has last recorded. A missing or damaged record counts as empty."""
    return records.read_or(MembershipRecord, facts.membership_file, MembershipRecord())


def load_last_view() -> LastView | None:
    """Return Galera's record of the last primary component, or None if it is missing or unreadable."""
    try:
        return parse_last_view(LAST_VIEW.read_text(errors="replace"))
    except OSError:
        return None


def read_damage() -> str:
    """Return the description of known damage in this member's data, or ""."""
    try:
        return DAMAGE_FILE.read_text(errors="replace").strip() or "it was marked as corrupt"
    except OSError:
        return ""


def read_options(parameters_file: Path) -> dict[str, str]:
    """Return the values in our option files, under their SQL names. Raises OSError.

    All of these files are in the same folder as ``parameters_file``.
    """
    text = "".join(path.read_text() for path in sorted(parameters_file.parent.glob("*-holdfast.cnf")))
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

# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
"""What the programs know of their member: the file that the design wrote."""

import json
import os
import pwd
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from holdfast.host import files

USER = "mysql"
DATA = Path("/var/lib/mysql")
# On the disk of the data: copies that are restored beside the database. The server takes it for no database.
COPIES = DATA / ".copies"
# The script of a state transfer (SST) makes this folder before it deletes the data, and removes it at its end.
# So it stands for data that are not whole, here as well.
UNFINISHED = ".sst"
# Our `mariadb-backup` leaves it when all data of a state transfer have arrived.
RECEIVED = Path("/run/mysqld/sst-received")
# Whom a person has given up, for the start that is waiting now.
FORCED = Path("/run/mysqld/forced.json")
# Of the restore that was begun here last; root writes it, and everybody may read it.
RESTORE = "/var/lib/galera-archive/restore.json"
# For which restore this member, the last writer, has handed its log over.
HANDED_OVER = "/var/lib/galera-archive/handed-over.json"
# The histories that restores which began here have ended.
ENDED = "/var/lib/galera-archive/ended.json"
# When no member has data (`seed.py`): the member asks for them with the first file, and may start empty once the
# second is there. How far root is with them; and what the next apply tells of it.
SEED = "seed"
SEED_WANTED, EMPTY = Path("/run/mysqld/seed"), Path("/run/mysqld/empty")
SEED_NOTE, SEEDED = "/run/galera-seed/note.json", Path("/var/lib/galera-archive/seeded")


@dataclass(frozen=True, slots=True)
class Facts:
    """``own``: this host's name. ``members``: name → address of all members with data, in the order of the design.

    ``port``: where clients come; ``status_port``: where members tell how they are. ``tls``: the folder of the
    certificates. ``starting``: the file in which a member that has not started yet tells its position.
    ``leaving``: the file of a writer that is about to hand over, with the moment until which it holds.
    ``seen``: the file that remembers who was in the cluster, and until when. ``ended``: the file with the histories
    that a restore elsewhere has ended. ``accounts``: who has a database. ``parameters``: the file with variables that
    a running server takes.
    ``domain``: of the numbers that all members give a transaction. ``store``: the program that keeps backups, "" for
    none; ``places``: where. ``schedule``: when the daily one begins (HH:MM, UTC). ``questions``: database → query
    whose answer is neither empty nor 0 in a good backup. ``report``: with two sites, the file that `site.py` writes.
    """

    own: str
    members: dict[str, str]
    port: int
    status_port: int
    tls: str
    starting: str
    leaving: str
    seen: str
    ended: str
    accounts: str
    parameters: str
    domain: int
    store: str
    places: list[str]
    schedule: str
    questions: dict[str, str]
    report: str = ""

    @property
    def others(self) -> tuple[str, ...]:
        """The names of the other members."""
        return tuple(name for name in self.members if name != self.own)


def facts_for_root(path: str) -> Facts:
    """Read the file of facts, for programs that open the store of backups. Raises OSError, ValueError."""
    return Facts(**json.loads(Path(path).read_text()))


def read_facts(path: str) -> Facts:
    """Read the file of facts, and go on as the server's own user. Raises OSError, ValueError."""
    facts = facts_for_root(path)
    if os.geteuid() == 0:
        # The folders that the server may write to are no place for root.
        user = pwd.getpwnam(USER)
        os.initgroups(USER, user.pw_gid)
        os.setgid(user.pw_gid)
        os.setuid(user.pw_uid)
    return facts


def ended_here(facts: Facts) -> frozenset[str]:
    """Return the histories that a restore has ended, as far as it is known here."""
    return frozenset((*read_json(facts.ended).get("ended", ()), *read_json(ENDED).get("ended", ())))


def read_json(path: str) -> dict[str, Any]:
    """Return the object that a file holds; an empty one when it is not there or not whole."""
    try:
        found = json.loads(Path(path).read_text())
    except (OSError, ValueError):
        return {}
    return found if isinstance(found, dict) else {}


def write_json(path: str, data: dict[str, Any]) -> None:
    """Replace a file as a whole."""
    files.replace(Path(path), json.dumps(data))

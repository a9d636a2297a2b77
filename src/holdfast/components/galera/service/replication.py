# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
"""MariaDB's asynchronous replication from the other site, and the dump with which it begins."""

import gzip
import json
import re
import subprocess
from dataclasses import dataclass
from pathlib import Path

from holdfast.host import files

from .accounts import REPLICATOR
from .facts import Facts
from .session import Session, StatementError, quoted

# Galera would obey the filters of the connection without a name, too.
CONNECTION = "'other_site'"
# Each site has its own accounts and its own writer.
LOCAL = ("mysql", "sys", "holdfast")
SOCKET = ("--socket=/run/mysqld/mysqld.sock",)
LARGE = "--max-allowed-packet=1G"
# No lock of a table reaches the other members.
DUMP = (
    *("--all-databases", "--add-drop-database", "--routines", "--events", "--hex-blob", LARGE),
    *("--single-transaction", "--master-data=2", "--skip-add-locks", "--skip-disable-keys"),
    *(f"--ignore-database={name}" for name in LOCAL),
)
LOG_IS_GONE = 1236
# Errors that say nothing of the data: no majority, a lock, a deadlock, a stop.
PASSING = (0, 1047, 1053, 1180, 1205, 1213, 1317, 1927)
LIMIT_S = 30.0
_STATUS = f"""SELECT JSON_OBJECT('address', Master_Host,
    'runs', Slave_IO_Running <> 'No' AND Slave_SQL_Running = 'Yes' AND Last_IO_Errno = 0,
    'busy', Slave_SQL_Running = 'Yes' AND Slave_SQL_State NOT LIKE '%read all relay log%',
    'broken', CASE WHEN Last_IO_Errno = {LOG_IS_GONE} THEN Last_IO_Errno
        WHEN Last_SQL_Errno NOT IN {PASSING} THEN Last_SQL_Errno ELSE 0 END)
    FROM information_schema.SLAVE_STATUS WHERE Connection_name = {CONNECTION}"""  # noqa: S608


@dataclass(frozen=True, slots=True)
class Link:
    """This member's replication. ``busy``: it has changes left to apply. ``broken``: the error that ended it."""

    address: str = ""
    runs: bool = False
    busy: bool = False
    broken: int = 0


@dataclass(frozen=True, slots=True)
class Source:
    """A member of the other site; ``domain``: of the numbers that its transactions have."""

    facts: Facts
    address: str
    password: str
    domain: int

    @property
    def login(self) -> tuple[str, ...]:
        """The options that lead a client there."""
        tls = (f"--ssl-ca={self.facts.tls}/ca.crt", "--ssl-verify-server-cert")
        return (f"--host={self.address}", f"--port={self.facts.port}", f"--user={REPLICATOR}", *tls)

    def ask(self, question: str) -> str:
        """Return its answer. Raises StatementError."""
        return _shell('timeout 5 mariadb --no-defaults "$@" -NBe "$0"', question, *self.login, password=self.password)


def _shell(script: str, *words: str, password: str = "") -> str:
    environment = {"PATH": "/usr/bin", "MYSQL_PWD": password}
    argv = ("bash", "-o", "pipefail", "-c", script, *words)
    done = subprocess.run(argv, env=environment, capture_output=True, text=True, errors="replace")
    if done.returncode:
        raise StatementError(done.stderr.strip().rpartition("\n")[2] or "the other site does not answer")
    return done.stdout.strip()


def number_in(position: str, domain: int) -> int:
    """Return the last transaction of a domain in a position such as ``1-1-70,101-101-4``; 0 when it has none."""
    return next((int(each.rpartition("-")[2]) for each in position.split(",") if each.startswith(f"{domain}-")), 0)


def logged(session: Session, domain: int) -> int:
    """Return the last transaction of a domain in this member's log."""
    return number_in(session.ask("SELECT @@gtid_binlog_pos")[0], domain)


def link_of(session: Session) -> Link:
    """Return how this member's replication is."""
    return next((Link(**json.loads(row)) for row in session.ask(_STATUS)), Link())


def disconnect(session: Session) -> None:
    """End this member's replication, if it has any."""
    if link_of(session).address:
        session.ask(f"STOP SLAVE {CONNECTION}; RESET SLAVE {CONNECTION} ALL", LIMIT_S)


def connect(session: Session, source: Source, after: int) -> None:
    """Replicate what a source has after one of its transactions."""
    # Of a domain that is not named, the source would look for the very first transaction.
    others = [
        each for each in source.ask("SELECT @@gtid_binlog_pos").split(",") if not number_in(each, source.domain)
    ]
    position = ",".join((*others, f"{source.domain}-{source.domain}-{after}"))
    for statement in (
        f"SET GLOBAL gtid_slave_pos = {quoted(position)}",
        f"""CHANGE MASTER {CONNECTION} TO MASTER_HOST = {quoted(source.address)}, MASTER_PORT = {source.facts.port},
            MASTER_USER = '{REPLICATOR}', MASTER_PASSWORD = {quoted(source.password)}, MASTER_SSL = 1,
            MASTER_SSL_CA = '{source.facts.tls}/ca.crt', MASTER_SSL_VERIFY_SERVER_CERT = 1,
            MASTER_USE_GTID = slave_pos, DO_DOMAIN_IDS = ({source.domain})""",
        f"SET default_master_connection = {CONNECTION}",
        f"SET GLOBAL replicate_wild_ignore_table = '{','.join(f'{name}.%' for name in LOCAL)}'",
        "START SLAVE",
    ):
        session.ask(statement, LIMIT_S)


def dump(file: Path, login: tuple[str, ...] = SOCKET, password: str = "") -> None:
    """Write all data of a server into a file, which exists only when it is whole. Raises StatementError."""
    file.parent.mkdir(exist_ok=True)
    # Always the same name: a second try needs the room of the first.
    draft = file.with_name(f"{file.name}.new")
    try:
        _shell('mariadb-dump --no-defaults "$@" | gzip -1 > "$0"', str(draft), *login, *DUMP, password=password)
        files.move(draft, file)
    finally:
        files.discard(draft)


def fetch(source: Source, file: Path) -> int:
    """Dump a source into a file; return the last transaction in it. Raises StatementError."""
    dump(file, source.login, source.password)
    with gzip.open(file, "rt", errors="replace") as text:
        name, offset = re.findall(r"MASTER_LOG_FILE='([\w.]+)', MASTER_LOG_POS=(\d+)", text.read(8192))[0]
    return number_in(source.ask(f"SELECT BINLOG_GTID_POS('{name}', {offset})"), source.domain)


def load(file: Path) -> None:
    """Replace this site's databases by those of a dump. Raises StatementError."""
    _shell('zcat "$0" | mariadb --no-defaults --binary-mode --sandbox "$@"', str(file), *SOCKET, LARGE)

"""MariaDB's asynchronous replication from the other site, and the initial dump that it starts from."""

import gzip
import json
import re
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

from holdfast.core.contract.thresholds import DATA_TIMEOUT_S
from holdfast.host import commands, files
from holdfast.host.activity import DATA_STALL
from holdfast.host.errors import HostError

from .accounts import REPLICATION_ACCOUNT
from .facts import LARGE_PACKETS, SITE_CONNECTION, SMALL_TRANSACTIONS, SOCKET, GaleraFacts
from .session import TRANSIENT_ERRORS, RemoteSession, Session, quoted
from .stored_objects import StoredObject, create_all, dump_options, stored_objects
from .survey import find_unsafe_tables

CONNECTION = quoted(SITE_CONNECTION)
# These databases are neither dumped nor replicated, because each site has its own accounts and its own writer.
LOCAL_DATABASES = ("mysql", "sys", "holdfast")
LOCAL_LOGIN = (f"--socket={SOCKET}",)
# The dump has no LOCK TABLES, which Galera does not replicate.
DUMP_OPTIONS = (
    *("--all-databases", "--add-drop-database", "--routines", "--events", "--hex-blob", LARGE_PACKETS),
    *("--single-transaction", "--master-data=2", "--skip-add-locks", "--skip-disable-keys", SMALL_TRANSACTIONS),
    *(f"--ignore-database={name}" for name in LOCAL_DATABASES),
)
# The replication error with which a source reports that it no longer has the requested binlog.
BINLOG_PURGED = 1236
TIMEOUT_S, SOURCE_TIMEOUT_S = 30.0, 5.0
_DATABASES_QUERY = "SELECT SCHEMA_NAME FROM information_schema.SCHEMATA ORDER BY 1"
_STATUS_QUERY = f"""SELECT JSON_OBJECT('address', Master_Host,
    'runs', Slave_IO_Running <> 'No' AND Slave_SQL_Running = 'Yes' AND Last_IO_Errno = 0,
    'busy', Slave_SQL_Running = 'Yes' AND Slave_SQL_State NOT LIKE '%read all relay log%',
    'broken', CASE WHEN Last_IO_Errno = {BINLOG_PURGED} THEN Last_IO_Errno
        WHEN Last_SQL_Errno NOT IN {TRANSIENT_ERRORS} THEN Last_SQL_Errno ELSE 0 END)
    FROM information_schema.SLAVE_STATUS WHERE Connection_name = {CONNECTION}"""  # noqa: S608


@dataclass(frozen=True, slots=True)
class ReplicationLink:
    """The state of this member's replication. The field names are the keys that `_STATUS_QUERY` returns.

    - ``address``: the source's address; "" if no replication is set up.
    - ``runs``: changes are being received and applied without an error.
    - ``busy``: some received changes are not applied yet.
    - ``broken``: the code of the error that has ended the replication for good, or 0.
    """

    address: str = ""
    runs: bool = False
    busy: bool = False
    broken: int = 0


@dataclass(frozen=True, slots=True)
class ReplicationSource:
    """A member of the other site. ``domain`` is the GTID domain of its transactions."""

    facts: GaleraFacts
    address: str
    password: str
    domain: int

    @property
    def login(self) -> tuple[str, ...]:
        """The client options for connecting to this source."""
        tls = (f"--ssl-ca={self.facts.tls_folder}/ca.crt", "--ssl-verify-server-cert")
        return (f"--host={self.address}", f"--port={self.facts.port}", f"--user={REPLICATION_ACCOUNT}", *tls)

    def session(self) -> "closing[RemoteSession]":
        """Return a session on this source."""
        facts = self.facts
        return closing(
            RemoteSession(self.address, facts.port, REPLICATION_ACCOUNT, self.password, f"{facts.tls_folder}/ca.crt")
        )

    def query(self, statement: str) -> str:
        """Run a statement on this source, and return its result as one string. Raises HostError."""
        with self.session() as session:
            return "".join(session.query(statement, SOURCE_TIMEOUT_S))

    def stored_objects(self) -> tuple[StoredObject, ...]:
        """Return the routines, views, triggers and events of all databases except `LOCAL_DATABASES`.

        Raises HostError if a query fails, or if the source has a non-InnoDB table or one without a primary key.
        """
        with self.session() as session:
            if unsafe := [f"{schema}.{name}" for schema, name, *_ in find_unsafe_tables(session)]:
                raise HostError(
                    f"{unsafe[0]} at the other site cannot be copied: it must use InnoDB and have a primary key"
                )
            databases = [name for name in session.query(_DATABASES_QUERY, TIMEOUT_S) if name not in LOCAL_DATABASES]
            return tuple(
                stored_object for database in databases for stored_object in stored_objects(session, database)
            )


@dataclass(frozen=True, slots=True)
class FetchedDump:
    """A dump of a source, taken at transaction ``start_number``, and the stored objects that the dump omits."""

    file: Path
    objects: tuple[StoredObject, ...]
    start_number: int


def _environment(password: str = "") -> dict[str, str]:
    return {"PATH": "/usr/bin", "MYSQL_PWD": password}


def last_number_in_position(position: str, domain: int) -> int:
    """Return the number of a domain's last transaction in a GTID position such as ``1-1-70,101-101-4``.

    Returns 0 if the position does not include the domain.
    """
    return next((int(gtid.rpartition("-")[2]) for gtid in position.split(",") if gtid.startswith(f"{domain}-")), 0)


def read_last_logged_number(session: Session, domain: int) -> int:
    """Return the number of a domain's last transaction in this member's binlog."""
    return last_number_in_position(session.query("SELECT @@gtid_binlog_pos")[0], domain)


def read_link(session: Session) -> ReplicationLink:
    """Return the state of this member's replication."""
    return next((ReplicationLink(**json.loads(row)) for row in session.query(_STATUS_QUERY)), ReplicationLink())


def disconnect(session: Session) -> None:
    """End this member's replication, if it has any."""
    if read_link(session).address:
        session.query(f"STOP SLAVE {CONNECTION}", TIMEOUT_S)
        session.query(f"RESET SLAVE {CONNECTION} ALL", TIMEOUT_S)


def connect(session: Session, source: ReplicationSource, after_number: int) -> None:
    """Start replicating from a source, with the transaction that follows ``after_number``."""
    # The position must also name the source's other domains. For a missing domain, the source would try to send all
    # transactions from the very first one.
    other_domains = [
        gtid
        for gtid in source.query("SELECT @@gtid_binlog_pos").split(",")
        if not last_number_in_position(gtid, source.domain)
    ]
    # A GTID is DOMAIN-SERVER_ID-NUMBER, and a site's servers use their domain as their server_id.
    position = ",".join((*other_domains, f"{source.domain}-{source.domain}-{after_number}"))
    for statement in (
        f"SET GLOBAL gtid_slave_pos = {quoted(position)}",
        f"""CHANGE MASTER {CONNECTION} TO MASTER_HOST = {quoted(source.address)}, MASTER_PORT = {source.facts.port},
            MASTER_USER = '{REPLICATION_ACCOUNT}', MASTER_PASSWORD = {quoted(source.password)}, MASTER_SSL = 1,
            MASTER_SSL_CA = '{source.facts.tls_folder}/ca.crt', MASTER_SSL_VERIFY_SERVER_CERT = 1,
            MASTER_USE_GTID = slave_pos, DO_DOMAIN_IDS = ({source.domain})""",
        f"SET default_master_connection = {CONNECTION}",
        f"SET GLOBAL replicate_wild_ignore_table = '{','.join(f'{name}.%' for name in LOCAL_DATABASES)}'",
        "START SLAVE",
    ):
        session.query(statement, TIMEOUT_S)


def dump(file: Path, options: tuple[str, ...] = LOCAL_LOGIN, password: str = "") -> None:
    """Dump all data of a server into a file, which appears only when it is complete. Raises HostError, OSError."""
    file.parent.mkdir(exist_ok=True)
    # A fixed name, so that a retry reuses the disk space of the first attempt.
    temporary_file = file.with_name(f"{file.name}.new")
    try:
        with temporary_file.open("wb") as output:
            dump_command = ("mariadb-dump", "--no-defaults", *DUMP_OPTIONS, *options)
            commands.pipe(
                dump_command, ("gzip", "-1"), DATA_STALL, stdout=output, env=_environment(password)
            ).stdout_or_raise()
        files.move(temporary_file, file)
    finally:
        files.discard(temporary_file)


def fetch(source: ReplicationSource, file: Path) -> FetchedDump:
    """Dump a source into a file. Raises HostError, OSError."""
    objects = source.stored_objects()
    dump(file, (*source.login, *dump_options(objects)), source.password)
    if source.stored_objects() != objects:
        raise HostError("a view, routine, trigger or event was changed during the dump")
    with gzip.open(file, "rt", errors="replace") as text:
        # The dump's header has the binlog position at which the dump was taken.
        binlog_name, offset = re.findall(r"MASTER_LOG_FILE='([\w.]+)', MASTER_LOG_POS=(\d+)", text.read(8192))[0]
    position = source.query(f"SELECT BINLOG_GTID_POS('{binlog_name}', {offset})")
    return FetchedDump(file, objects, last_number_in_position(position, source.domain))


def load(fetched: FetchedDump) -> None:
    """Replace this site's databases by those of a dump. Raises HostError, OSError."""
    # The client must not print a failed statement: it contains user data, which would end up in the systemd journal.
    client = ("mariadb", "--no-defaults", "--binary-mode", "--sandbox", "--skip-print-query-on-error")
    options = (*LOCAL_LOGIN, LARGE_PACKETS)
    commands.pipe(("zcat", fetched.file), (*client, *options), DATA_TIMEOUT_S, env=_environment()).stdout_or_raise()
    create_all(fetched.objects)

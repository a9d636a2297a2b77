"""The terms that a database offers to applications and routers, to WAL archivers, and to its leader's watcher."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import ClassVar, Literal, LiteralString

from holdfast.model.dump import Dumps
from holdfast.model.stored_keys import stored_keys
from holdfast.model.terms import Terms


@dataclass(frozen=True, slots=True)
class HttpCheck:
    """An HTTPS check of a server's role. A server with the role responds with status 200 and ``expected_text``."""

    port: int
    path: str
    method: str = "GET"
    expected_text: str = ""


@dataclass(frozen=True, slots=True)
class SqlLogin:
    """How an application connects to its database: through its own host, as the owner of the database ``account``.

    - ``leader_port`` and ``replica_port``: the ports that lead to the leader, and to the replicas.
    - ``ca_file``: the file with the CA certificate for both ports; "" without TLS.
    - ``rotation_user``: the user that logs in instead of the owner while the owner's password is rotated.
    """

    account: str
    password: str
    leader_port: int
    replica_port: int
    ca_file: str
    host: str = "127.0.0.1"
    rotation_user: str = ""

    @property
    def connection_variables(self) -> dict[str, str]:
        """The environment variables for programs that do not accept a URL."""
        return {
            "DB_HOST": self.host,
            "DB_PORT": str(self.leader_port),
            "DB_NAME": self.account,
            "DB_USER": self.rotation_user or self.account,
            "DB_PASSWORD": self.password,
            **({"DB_SSL_CA": self.ca_file} if self.ca_file else {}),
        }


@dataclass(frozen=True, slots=True)
class Migrations:
    """The ``subcommand`` that runs migrations safely and records their release, and the Debian package it needs."""

    subcommand: str
    client_package: str


@dataclass(frozen=True, slots=True)
class SqlDialect:
    """The engine-specific SQL of drill clients. Statements use ``%s`` as the placeholder.

    - ``driver``: the client library.
    - ``settings``: session settings, such as timeouts and the namespace of the drill's tables.
    - ``create`` and ``drop``: create that namespace, and drop it with all its contents if it exists.
    - ``position``: returns the leader's write position.
    - ``has_replayed``: returns whether the queried server has reached a given position.
    - ``insert``: adds a row (run, session, number) to the table ``ledger``. It returns the number of the leader's
      tenure in which the row was written (or NULL), and the server's address.
    - ``keys``: returns all those rows as ``run/session/number``, separated by spaces, and the server's address.
    - ``compare_and_set``: updates the row ``k`` of the table ``register`` if it has the expected value. Its
      parameters are the new value, ``k`` and the expected value. It returns the new version; if the value differed,
      it returns 0 or no row.
    - ``begin_read``: begins a snapshot transaction.
    - ``balances``: returns the balance of each row of the table ``account`` by ``id``, with the server's address.
    - ``row_key``: for an engine that requires a primary key, a last column that statements need not name.
    """

    driver: Literal["psycopg", "aiomysql"]
    settings: tuple[tuple[str, str], ...]
    create: tuple[LiteralString, ...]
    drop: tuple[LiteralString, ...]
    position: LiteralString
    has_replayed: LiteralString
    insert: LiteralString
    keys: LiteralString
    compare_and_set: LiteralString
    begin_read: LiteralString
    balances: LiteralString
    row_key: LiteralString = ""


@dataclass(frozen=True, slots=True)
class SqlTerms(Terms):
    """An SQL server. One server leads and takes writes; the others are its replicas.

    - ``environment``: the variables that point applications to the database, including DATABASE_URL.
    - ``leader`` and ``replica``: the checks for each role.
    - ``account``: the name of a database, and of its owner, that always exist. It is for clients other than the
      applications, each of which has its own database and user.
    - ``secret_prefix``: the prefix of the names of the secrets that hold the users' passwords.
    - ``dialect``: the SQL for drills.
    - ``relay``: the subcommand that adds TLS to the connections of clients that lack it; see `host/relay.py`.
    - ``dumps``: support for `holdfast app import`; None if there is none.
    - ``dump_command``: run by root on the leader's host with a database name; prints that database as SQL.
    - ``import_account``: a command run by root on a member's host. ``create NAME`` makes a temporary account that is
      limited to the database of that name, with the password from stdin. ``drop NAME`` removes the account, and
      after a trial import also the database.
    - ``migrations``: None if the database cannot record which release has migrated it.
    - ``max_sessions``: the limit on concurrent sessions per server.
    - ``all_write``: whether several servers may report that they lead. Each client should then prefer the nearest.
    - ``standalone_program``: runs the single server of a staging copy. ``load FOLDER ACCOUNT PASSWORD_FILE`` creates
      the server from the output of `BackupTasks.dump`. ``serve FOLDER PORT TLS`` runs it, with TLS.crt and TLS.key.
    - ``rotation_user``: for an engine with only one password per user. Given an account, it returns a second user
      that has the account's privileges and its new password during a rotation.
    """

    kind: ClassVar[str] = "sql"
    environment: Callable[[SqlLogin], Mapping[str, str]]
    leader: HttpCheck
    replica: HttpCheck
    account: str
    secret_prefix: str
    dialect: SqlDialect
    relay: str
    dumps: Dumps | None = None
    dump_command: tuple[str, ...] = ()
    import_account: tuple[str, ...] = ()
    migrations: Migrations | None = None
    max_sessions: int = 100
    all_write: bool = False
    standalone_program: str = ""
    rotation_user: Callable[[str], str] | None = None

    @property
    def extra_ports(self) -> tuple[int, ...]:
        """The ports of the role checks."""
        return tuple(sorted({self.leader.port, self.replica.port}))

    def secret(self, account: str) -> str:
        """Return the name of the secret with a user's password."""
        return f"{self.secret_prefix}/{account}"


@dataclass(frozen=True, slots=True)
class WalTerms(Terms):
    """A database whose write-ahead log can be archived for point-in-time recovery.

    - ``data_folder``: the database's data folder.
    - ``socket_folder``: the folder of its local socket.
    - ``system_user``: the owner of its files.
    - ``copy_program``: the program that runs and queries a copy that was restored beside the database.
    """

    kind: ClassVar[str] = "wal"
    data_folder: str
    socket_folder: str
    system_user: str
    copy_program: str


@stored_keys(receiver_title="receiver", recovery_title="recovering", login_program="login", ping_hex="knock")
@dataclass(frozen=True, slots=True)
class FailoverTerms(Terms):
    """A database whose leader holds a key in the dcs, described for a watcher on the same host.

    - ``prefix``: the prefix of the dcs keys "leader", "sync", "config" and "members/".
    - ``unit``: the database's systemd unit.
    - ``api_port``: the port of the API of the program that manages the database's failover.
    - ``status_path`` and ``wake_path``: the paths in that API that report the status, and that wake the program.
    - ``pid_file``: the database's PID file.
    - ``receiver_title``: part of the title of the process that streams from the leader.
    - ``recovery_title``: part of the title of the process that replays the log, which runs only on a replica.
    - ``login_program``: a program that logs in to the database.
    - ``socket``: the database's socket.
    - ``ping_hex``: bytes, in hexadecimal, that the database responds to even before a login.
    """

    kind: ClassVar[str] = "failover"
    prefix: str
    unit: str
    api_port: int
    status_path: str
    wake_path: str
    pid_file: str
    receiver_title: str
    recovery_title: str
    login_program: str
    socket: str
    ping_hex: str

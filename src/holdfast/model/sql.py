"""The terms that a database offers to applications and routers, to log backups, and to the watcher of its leader."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import ClassVar, Literal, LiteralString

from holdfast.model.dump import Dumps
from holdfast.model.terms import Terms


@dataclass(frozen=True, slots=True)
class HttpCheck:
    """An HTTPS check of a server's role. A server with the role returns status 200 and a response with ``says``."""

    port: int
    path: str
    method: str = "GET"
    says: str = ""


@dataclass(frozen=True, slots=True)
class SqlLogin:
    """How an application connects to its database: through its own host, as the owner of the database ``account``.

    ``leader_port`` leads to the leader, ``replica_port`` to replicas. ``authority``: the CA file for both, or ""
    without TLS. ``stand_in``: the user that logs in instead of the owner while the owner's password is rotated.
    """

    account: str
    password: str
    leader_port: int
    replica_port: int
    authority: str
    host: str = "127.0.0.1"
    stand_in: str = ""

    @property
    def connection_variables(self) -> dict[str, str]:
        """The environment variables for programs that do not accept a URL."""
        return {
            "DB_HOST": self.host,
            "DB_PORT": str(self.leader_port),
            "DB_NAME": self.account,
            "DB_USER": self.stand_in or self.account,
            "DB_PASSWORD": self.password,
            **({"DB_SSL_CA": self.authority} if self.authority else {}),
        }


@dataclass(frozen=True, slots=True)
class Migrations:
    """The program that records and guards which release has prepared the data, and the package that it needs."""

    program: str
    client_package: str


@dataclass(frozen=True, slots=True)
class SqlDialect:
    """The engine-specific SQL of drill clients. Statements use ``%s`` as the placeholder.

    - ``driver``: the client library. ``settings``: session settings, such as timeouts and the tables' namespace.
    - ``create`` and ``drop``: create that namespace, and drop it with all its contents if it exists.
    - ``position``: the leader's write position. ``replayed``: whether the queried server has reached a position.
    - ``insert``: adds a row (run, session, number) to ``ledger``; returns the number of the leadership that wrote it
      (or NULL), and the server's address. ``keys``: returns all rows as ``run/session/number``, separated by spaces,
      and the server's address.
    - ``compare_and_set``: updates row ``k`` of ``register`` if it has the expected value; parameters: new value,
      ``k``, expected value. Returns the new version, or 0 or no row if the value differed.
    - ``begin_read``: begins a snapshot transaction. ``balances``: the balance of each ``account`` by ``id``, each
      with the server's address.
    - ``row_key``: for an engine that requires a primary key, a last column that statements need not name.
    """

    driver: Literal["psycopg", "aiomysql"]
    settings: tuple[tuple[str, str], ...]
    create: tuple[LiteralString, ...]
    drop: tuple[LiteralString, ...]
    position: LiteralString
    replayed: LiteralString
    insert: LiteralString
    keys: LiteralString
    compare_and_set: LiteralString
    begin_read: LiteralString
    balances: LiteralString
    row_key: LiteralString = ""


@dataclass(frozen=True, slots=True)
class SqlTerms(Terms):
    """An SQL server. One server leads and takes writes; the others are its replicas.

    ``all_write``: several servers may report that they lead, and each client should prefer the nearest.

    - ``environment``: the variables that point applications to the database, including DATABASE_URL.
    - ``leader`` and ``replica``: the checks for each role.
    - ``account``: a database and owner that always exist, for clients other than the cluster file's applications.
      Each application has its own database and user. ``secrets``: the name prefix of the users' passwords.
    - ``dialect``: the SQL for drills. ``dumps``: support for `holdfast app import`; None if there is none.
    - ``dump_command``: run by root on the leader's host with a database name; prints that database as SQL.
    - ``import_account``: run by root on a member's host. ``create NAME`` makes a temporary account, limited to the
      database of that name, with the password from stdin; ``drop NAME`` removes it, and a trial's database.
    - ``max_sessions``: the limit on concurrent sessions per server.
    - ``migrations``: None if the data cannot record which release prepared it.
    - ``relay``: the program that encrypts for clients without TLS; see `host/relay.py`.
    - ``standalone``: the program of a staging copy's single server. ``load FOLDER ACCOUNT PASSWORD_FILE`` creates it
      from the output of `BackupTasks.dump`; ``serve FOLDER PORT TLS`` runs it, with TLS.crt and TLS.key.
    - ``stand_in``: for an engine with only one password per user. Returns the user that has an account's privileges
      and its new password during a rotation.
    """

    kind: ClassVar[str] = "sql"
    environment: Callable[[SqlLogin], Mapping[str, str]]
    leader: HttpCheck
    replica: HttpCheck
    account: str
    secrets: str
    dialect: SqlDialect
    relay: str
    dumps: Dumps | None = None
    dump_command: tuple[str, ...] = ()
    import_account: tuple[str, ...] = ()
    migrations: Migrations | None = None
    max_sessions: int = 100
    all_write: bool = False
    standalone: str = ""
    stand_in: Callable[[str], str] | None = None

    @property
    def extra_ports(self) -> tuple[int, ...]:
        """The ports of the role checks."""
        return tuple(sorted({self.leader.port, self.replica.port}))

    def secret(self, account: str) -> str:
        """Return the name of the secret with a user's password."""
        return f"{self.secrets}/{account}"


@dataclass(frozen=True, slots=True)
class WalTerms(Terms):
    """A database whose write-ahead log can be archived for point-in-time recovery.

    ``data``: its data folder. ``socket_folder``: the folder of its local socket. ``system_user``: its files' owner.
    ``copy``: the program that runs and queries a copy that was restored beside the database.
    """

    kind: ClassVar[str] = "wal"
    data: str
    socket_folder: str
    system_user: str
    copy: str


@dataclass(frozen=True, slots=True)
class FailoverTerms(Terms):
    """A database whose leader holds a key in the dcs, described for a watcher on the same host.

    - ``prefix``: the prefix of the keys leader, sync, config and members/. ``unit``: the database's systemd unit.
    - ``api_port``, ``status_path``, ``wake_path``: the manager's API, with the paths that report status and wake it.
    - ``pid_file``: the database's PID file. ``receiver``: part of the title of the process that streams from the
      leader. ``recovering``: the same for the process that only a replica has.
    - ``login``: a program that logs in. ``socket``: the database's socket. ``knock``: bytes, in hexadecimal, that the
      database responds to before anything else.
    """

    kind: ClassVar[str] = "failover"
    prefix: str
    unit: str
    api_port: int
    status_path: str
    wake_path: str
    pid_file: str
    receiver: str
    recovering: str
    login: str
    socket: str
    knock: str

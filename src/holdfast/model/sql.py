"""What a database offers: to applications and their routes, to backups of its log, and to who watches its leader."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import ClassVar, Literal, LiteralString

from holdfast.model.dump import Dumps
from holdfast.model.terms import Terms


@dataclass(frozen=True, slots=True)
class HttpCheck:
    """How a server is asked over HTTPS whether it has a role: then it answers 200, and ``says`` is in the answer."""

    port: int
    path: str
    method: str = "GET"
    says: str = ""


@dataclass(frozen=True, slots=True)
class SqlLogin:
    """How an application reaches its database: on its own host, as a user who owns one of that name.

    ``leader_port`` leads to the leader, ``replica_port`` to replicas. ``authority``: the file with the CA of both,
    or "" without TLS. ``stand_in``: the user who logs in for the owner while the owner's password is replaced.
    """

    account: str
    password: str
    leader_port: int
    replica_port: int
    authority: str
    host: str = "127.0.0.1"
    stand_in: str = ""

    @property
    def pieces(self) -> dict[str, str]:
        """The variables for programs that take no URL."""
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
    """A program by which data know which release prepared them, and which watches over that; and what it needs."""

    program: str
    client_package: str


@dataclass(frozen=True, slots=True)
class SqlDialect:
    """How clients of drills speak to a database, where engines differ. Values stand as ``%s`` in statements.

    - ``driver``: the client library. ``settings``: of each session, such as time limits, and where its tables are.
    - ``create`` and ``drop``: make that place, and remove it with all that is in it, if it is there.
    - ``position``: how far the leader has written. ``replayed``: whether the server that is asked has got so far.
    - ``insert``: the run, session and number of a row into ``ledger``; answers which leadership wrote it, as a number
      (or NULL), and the server's address. ``keys``: all of them as ``run/session/number``, divided by blanks, and the
      server's address.
    - ``compare_and_set``: gives the row ``k`` of ``register`` a new value if it has the expected one; values: new,
      ``k``, expected. It answers the new version; 0 or nothing when another value was there.
    - ``begin_read``: a transaction that sees one moment. ``balances``: of each ``account`` by ``id``, each with the
      server's address.
    - ``row_key``: for an engine that demands a primary key, a last column that statements need not name.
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
    """A server that speaks SQL. One of them leads and takes writes; the others are its replicas.

    ``all_write``: several may say that they lead, and each client does best to take the nearest.

    - ``environment``: the variables by which applications find it, DATABASE_URL among them.
    - ``leader`` and ``replica``: how it is asked for its role.
    - ``account``: a database and its owner that are always there, for clients that are no application of the file.
      An application has a database and a user of its own. ``secrets``: below it are the passwords, by user.
    - ``dialect``: how drills speak to it. ``dumps``: how `holdfast import` brings some into it; None: it cannot.
    - ``dump_command``: run by root on the leader's host, with a database's name; prints it as SQL.
    - ``import_account``: run by root on a member's host. ``create NAME`` makes a temporary account that reaches only
      a database of that name, with the password from stdin; ``drop NAME`` removes it, and a trial's database.
    - ``max_sessions``: how many a server takes at a time.
    - ``migrations``: None when its data cannot say which release prepared them.
    - ``relay``: the program that encrypts for clients without TLS; see `host/relay.py`.
    - ``standalone``: the program of a server in no cluster, for a staging copy. ``load FOLDER ACCOUNT PASSWORD_FILE``
      makes it from what `BackupTasks.dump` prints; ``serve FOLDER PORT TLS`` runs it, with TLS.crt and TLS.key.
    - ``stand_in``: for an engine whose users have one password only. It names the user who has an account's rights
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
    def further_ports(self) -> tuple[int, ...]:
        """Those at which it is asked for its role."""
        return tuple(sorted({self.leader.port, self.replica.port}))

    def secret(self, account: str) -> str:
        """Return the name of a user's password."""
        return f"{self.secrets}/{account}"


@dataclass(frozen=True, slots=True)
class WalTerms(Terms):
    """A database whose write-ahead log can be kept, so that any moment comes back.

    ``data``: its folder; ``socket_folder``: where it answers on its own host; ``system_user``: whose its files are.
    ``copy``: the program that runs and reads a copy which was restored beside it.
    """

    kind: ClassVar[str] = "wal"
    data: str
    socket_folder: str
    system_user: str
    copy: str


@dataclass(frozen=True, slots=True)
class FailoverTerms(Terms):
    """A database whose leader holds a key in the dcs: what somebody must know who watches over it on its own host.

    - ``prefix``: below it are the keys: leader, sync, config, members/. ``unit``: what runs the database.
    - ``api_port``, ``status_path``, ``wake_path``: where the manager tells its state, and where it is woken.
    - ``pid_file``: of the database. ``receiver`` and ``recovering``: what is in the title of the process that streams
      from the leader, and in that of the one that only a replica has.
    - ``login``: a program that logs in. ``socket``: where the database answers, and ``knock``: hexadecimal bytes that
      it answers before anything else.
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

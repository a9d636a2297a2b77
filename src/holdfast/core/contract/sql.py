"""The *terms* of a database: the details that its clients must know in order to use it.

`SqlTerms` is for applications and routers, `WalTerms` for the archiver of the database's log, and `FailoverTerms`
for the watcher that speeds up failover.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import ClassVar, Literal, LiteralString

from holdfast.common.stored_keys import stored_keys
from holdfast.core.contract.hooks.dumps import Dumps
from holdfast.core.contract.hooks.live_import import Following
from holdfast.core.contract.kinds import ClientProgram, Terms


def database_account(application: str) -> str:
    """Return the name of an application's own database, and of the user that owns it."""
    return "app" if application == "app" else f"app_{application.replace('-', '_')}"


@dataclass(frozen=True, slots=True)
class HttpCheck:
    """An HTTPS check of a server's role. A server with the role responds with status 200 and ``expected_text``."""

    port: int
    path: str
    method: str = "GET"
    expected_text: str = ""


@dataclass(frozen=True, slots=True)
class SqlLogin:
    """How an application connects to its database. It always connects through the router (HAProxy) on its own host.

    - ``account``: the name of the database, which is also the name of the user that owns it.
    - ``leader_port``: the router's port for the leader.
    - ``replica_port``: the router's port for the replicas.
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
    """How an application's migrations are run safely.

    - ``subcommand``: the subcommand of Holdfast's program that runs them, and records for which release they ran.
    - ``client_package``: the Debian package that the subcommand needs.
    - ``watches_locks``: whether the subcommand can abort a migration that blocks other sessions.
    - ``replaces_file``: whether versions before 2.0 recorded the releases in a file on each host instead.
    """

    subcommand: str
    client_package: str
    watches_locks: bool = True
    replaces_file: bool = False


@dataclass(frozen=True, slots=True)
class SqlDialect:
    """The engine-specific SQL of the clients in drills (fault injection tests).

    Statements use ``%s`` as the placeholder.

    - ``driver``: the client library.
    - ``settings``: session settings, such as timeouts and the namespace of the drill's tables.
    - ``create`` and ``drop``: create that namespace, and drop it with all its contents if it exists.
    - ``position``: returns the leader's write position.
    - ``has_replayed``: returns whether the queried server has reached a given position.
    - ``insert``: adds a row with the columns run, session and number to the table ``ledger``. It returns two values:
      a number that changes with each new leader (NULL if there is none), and the server's address.
    - ``keys``: returns two values: a string that lists all rows of ``ledger`` as ``run/session/number``, separated by
      spaces, and the server's address.
    - ``compare_and_set``: updates one row of the table ``register`` if the row has the expected value. Its parameters
      are the new value, the row's key and the expected value. It returns the row's new version number. If the row had
      another value, it returns 0 or no row.
    - ``begin_read``: begins a snapshot transaction.
    - ``balances``: returns the balances in the table ``account``, ordered by ``id``, and the server's address.
    - ``row_key``: the definition of an automatically filled key column. It is appended to the drill's tables if the
      engine requires every table to have a primary key.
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
    - ``leader`` and ``replica``: the checks by which a router finds the servers that have each role.
    - ``account``: the name of a database that always exists, and of the user that owns it. Clients such as drills use
      it; each application has a database and a user of its own instead.
    - ``secret_prefix``: the prefix of the names of the secrets that hold the users' passwords.
    - ``dialect``: the SQL for drills.
    - ``relay``: the subcommand of Holdfast's program that adds TLS to the connections of clients that do not use TLS
      themselves; see `host/relay.py`.
    - ``dumps``: support for `holdfast app import`; None if there is none.
    - ``following``: support for `holdfast app import --from`; None if there is none.
    - ``dump_command``: a command that prints the database named by its argument as SQL. Root runs it on the leader's
      host.
    - ``import_account``: a command that root runs on a member's host. With ``create NAME`` it makes a temporary
      account that can access only the database NAME, and reads the password from stdin. With ``drop NAME`` it removes
      that account; after a trial import it also removes the database.
    - ``migrations``: the program that runs migrations; None if the database cannot record which release ran them.
    - ``client_program``: the path of the command-line client in ``migrations.client_package``, for poolers.
    - ``client``: the client that `holdfast app db` opens.
    - ``default_port``: the port that clients use if none is specified.
    - ``max_sessions``: the limit on concurrent sessions per server.
    - ``all_write``: whether every server takes writes. Several servers may then pass the ``leader`` check, and each
      client should prefer the nearest.
    - ``standalone_program``: the program that manages the database of a staging copy. With ``load FOLDER ACCOUNT
      PASSWORD_FILE`` it creates the server from the output of `BackupTasks.dump`. With ``serve FOLDER PORT PREFIX``
      it runs the server, which uses the certificate PREFIX.crt and the key PREFIX.key. With ``locks FOLDER ACCOUNT
      PORT PASSWORD_FILE`` it prints what schema changes block now, in lines such as "writes to orders".
    - ``rotation_user``: set if the engine allows only one password per user. Given an account, it returns the name of
      a second user, which has the account's privileges and, during a rotation, the new password.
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
    following: Following | None = None
    dump_command: tuple[str, ...] = ()
    import_account: tuple[str, ...] = ()
    migrations: Migrations | None = None
    client_program: str = ""
    client: ClientProgram | None = None
    default_port: int = 0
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
    - ``copy_program``: the program that starts and queries a restored copy of the database, beside the live one.
    """

    kind: ClassVar[str] = "wal"
    data_folder: str
    socket_folder: str
    system_user: str
    copy_program: str


@stored_keys(receiver_title="receiver", recovery_title="recovering", login_program="login", ping_hex="knock")
@dataclass(frozen=True, slots=True)
class FailoverTerms(Terms):
    """What the failover watcher needs to know about a database whose leader holds a key in the dcs (etcd).

    - ``prefix``: the common prefix of the database's keys in the dcs, such as its leader key.
    - ``unit``: the database's systemd unit.
    - ``api_port``: the port of the API of the program that manages the database's failover.
    - ``status_path``: the path in that API that reports the member's status.
    - ``wake_path``: the path in that API that makes the program check the dcs at once.
    - ``pid_file``: the database's PID file.
    - ``receiver_title``: part of the title of the process that receives the log from the leader.
    - ``recovery_title``: part of the title of the process that replays the log. Only a replica has that process.
    - ``login_program``: a program that logs in to the database.
    - ``socket``: the database's socket.
    - ``ping_hex``: a message, in hexadecimal, to which the database responds even before a login.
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

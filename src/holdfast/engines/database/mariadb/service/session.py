"""SQL sessions. The local server is reached through its socket, and authenticates the caller by its system user."""

import errno
import os
import pwd
import secrets
import socket
import struct
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

import pymysql  # type: ignore[import-untyped]

from holdfast.host.errors import HostError, TimedOutError

from .facts import SOCKET, USER

# wsrep_dirty_reads lets a member answer even if it is cut off from the cluster. The other settings override any
# server parameters in cluster.yaml that would change the meaning of our statements.
_INIT_COMMAND = (
    "SET SESSION wsrep_dirty_reads = ON, autocommit = ON, sql_mode = '', time_zone = 'SYSTEM', max_statement_time = 0"
)
# Errors that end a session: those of the client library (2000 to 2099), a server shutdown, and a killed session.
_CONNECTION_LOST_ERRORS = (0, *range(2000, 2100), 1053, 1152, 1927)
# Errors that are unrelated to the data: no quorum, a lock, a deadlock, a shutdown.
TRANSIENT_ERRORS = (0, 1047, 1053, 1180, 1205, 1213, 1317, 1927)
# No such table, no such database.
MISSING_OBJECT_ERRORS = (1146, 1049)
# The error codes for KILL with an unknown id, and for a failed TLS connection.
NO_SUCH_SESSION, _TLS_ERROR = 1094, 2026
# The first byte of an error packet.
_ERROR_HEADER = b"\xff"
# A packet of this size continues in the next one.
_FULL_PACKET_BYTES = 2**24 - 1
_SESSIONS = """SELECT CONCAT(ID, ' ', COMMAND <> 'Sleep' OR trx_id IS NOT NULL) FROM information_schema.PROCESSLIST
    LEFT JOIN information_schema.INNODB_TRX ON trx_mysql_thread_id = ID
    WHERE HOST LIKE '%:%' AND COMMAND <> 'Binlog Dump'"""


class DisconnectedError(HostError):
    """The session has ended without an answer."""


class NotRunningError(DisconnectedError):
    """Nothing listens on the server's socket."""


class SqlError(HostError):
    """The server has refused a statement or the login; ``code`` is its error number."""

    def __init__(self, code: int, message: str) -> None:
        super().__init__(f"ERROR {code}: {message}")
        self.code = code


class Session:
    """A session that connects on first use, and reconnects after a lost connection.

    ``server_user`` is the system user that runs the server behind the socket ``path``.
    """

    def __init__(self, path: str = SOCKET, user: str = "", server_user: str = USER) -> None:
        self._path, self._user, self._server_user = path, user, server_user
        self._connection: Any = None

    def query(self, statement: str, timeout_s: float = 2.5) -> list[str]:
        """Run one statement, and return its first column without NULLs. Raises HostError, or a subclass."""
        return [row[0].decode(errors="replace") for row in self.run(statement, timeout_s) if row[0] is not None]

    def rows(self, statement: str, timeout_s: float = 2.5) -> list[tuple[str, ...]]:
        """Run one statement, and return its rows; NULL is "". Raises HostError."""
        raw_rows = self.run(statement, timeout_s)
        return [tuple((value or b"").decode(errors="replace") for value in row) for row in raw_rows]

    def run(self, statement: str | bytes, timeout_s: float) -> list[tuple[bytes | None, ...]]:
        """Run one statement, never several, and return its rows as raw bytes. Raises HostError."""
        with self._connected(timeout_s) as connection:
            cursor = connection.cursor()
            cursor.execute(statement)
        return list(cursor.fetchall())

    def apply(self, statement: str, timeout_s: float) -> None:
        """Run one statement, and discard its result, even a malformed one. Raises HostError.

        When `BINLOG` replays a statement that has a result, such as OPTIMIZE TABLE, the server never terminates that
        result. So this method creates an end marker of its own: after the statement, it asks to switch to a database
        with a random name. The server answers with an error that quotes the name, and reading stops there.

        The switch is sent as a protocol command. The error of an SQL statement would be unpredictable, because it
        depends on the `sql_mode` that the replayed event has set.
        """
        end_marker = f"end_{secrets.token_hex(16)}"
        with self._connected(timeout_s) as connection:
            connection._execute_command(pymysql.constants.COMMAND.COM_QUERY, statement)
            connection._execute_command(pymysql.constants.COMMAND.COM_INIT_DB, end_marker)
            if error := read_first_error(connection._read_bytes, end_marker.encode()):
                pymysql.err.raise_mysql_exception(error)

    @contextmanager
    def _connected(self, timeout_s: float) -> Iterator[Any]:
        try:
            self._connection = self._connection or self._connect(timeout_s)
            # PyMySQL has no public way to give each statement its own timeout.
            self._connection._read_timeout = self._connection._write_timeout = timeout_s
            yield self._connection
        except pymysql.Error as error:
            failure = _translate_error(error, timeout_s)
            if not isinstance(failure, SqlError):
                self.close()
            raise failure from error

    def _connect(self, timeout_s: float) -> Any:
        connection = pymysql.Connection(
            defer_connect=True,
            user=self._user or pwd.getpwuid(os.geteuid()).pw_name,
            # A socket needs no TLS, and a server with an expired certificate must stay reachable for a reload.
            ssl_disabled=True,
            **connection_options(timeout_s),
        )
        unix_socket = socket.socket(socket.AF_UNIX)
        unix_socket.settimeout(timeout_s)
        if code := unix_socket.connect_ex(self._path):
            unix_socket.close()
            if code in (errno.ENOENT, errno.ECONNREFUSED):
                raise NotRunningError("the server does not run")
            raise HostError(f"cannot connect to the server: {os.strerror(code)}")
        # Root is a superuser on every database server of this host. This server's system user could exploit that by
        # replacing the socket with a link to another server's socket. So root checks who is listening.
        if os.geteuid() == 0 and (peer_user := _read_peer_user(unix_socket)) not in (self._server_user, "root"):
            unix_socket.close()
            raise HostError(f"{self._path} leads to a server of the user {peer_user}, not of {self._server_user}")
        connection.connect(unix_socket)
        return connection

    def close(self) -> None:
        """End the session; the next statement opens another one."""
        connection, self._connection = self._connection, None
        if connection and connection.open:
            connection.close()


def _read_peer_user(unix_socket: socket.socket) -> str:
    credentials = unix_socket.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, struct.calcsize("iII"))
    _pid, uid, _gid = struct.unpack("iII", credentials)
    return pwd.getpwuid(uid).pw_name


class _TlsConnection(pymysql.Connection):  # type: ignore[misc]
    """A connection that requires TLS. PyMySQL would log in without it if the peer offers none."""

    def _request_authentication(self) -> None:
        if not self.server_capabilities & pymysql.constants.CLIENT.SSL:
            raise pymysql.OperationalError(_TLS_ERROR, "the server offers no TLS")
        super()._request_authentication()


class RemoteSession(Session):
    """A TLS session on another host's server. ``authority`` is the file of the CA that signed its certificate."""

    def __init__(self, address: str, port: int, user: str, password: str, authority: str) -> None:
        super().__init__()
        self._login = {"host": address, "port": port, "user": user, "password": password, "ssl": {"ca": authority}}

    def _connect(self, timeout_s: float) -> Any:
        return _TlsConnection(**self._login, connect_timeout=timeout_s, **connection_options(timeout_s))


def read_first_error(read: Callable[[int], bytes], end_marker: bytes) -> bytes:
    """Read packets up to the error that quotes ``end_marker``. Return the first other error, or b""."""
    error, is_continuation = b"", False
    while True:
        # A packet's header consists of its length (three bytes) and a sequence number.
        header = read(4)
        packet = read(int.from_bytes(header[:3], "little"))
        if packet.startswith(_ERROR_HEADER) and not is_continuation:
            if end_marker in packet:
                return error
            error = error or packet
        is_continuation = len(packet) == _FULL_PACKET_BYTES


def connection_options(timeout_s: float) -> dict[str, Any]:
    """Return PyMySQL's options for a connection of a `Session`."""
    no_conversion = {"conv": {}, "use_unicode": False}
    timeouts = {"read_timeout": timeout_s, "write_timeout": timeout_s}
    return {"init_command": _INIT_COMMAND, "autocommit": None, **no_conversion, **timeouts}


def _translate_error(error: Exception, timeout_s: float) -> HostError:
    if isinstance(error.__context__, TimeoutError):
        return TimedOutError(f"no answer within {timeout_s:g} s")
    code, message = error.args if len(error.args) == 2 else (0, str(error))
    return (
        DisconnectedError(f"ERROR {code}: {message}") if code in _CONNECTION_LOST_ERRORS else SqlError(code, message)
    )


def quoted(text: str) -> str:
    """Return a text as an SQL literal."""
    return "'" + text.replace("\\", "\\\\").replace("'", "''") + "'"


def identifier(*names: str) -> str:
    """Return the quoted name of a database, or of a table in a database."""
    return ".".join(f"`{name.replace('`', '``')}`" for name in names)


def change_writer(session: Session, old_writer: str, new_writer: str) -> None:
    """Make ``new_writer`` the member that takes writes, provided that ``old_writer`` still is. Raises HostError."""
    update = f"UPDATE holdfast.writer SET name = {quoted(new_writer)} WHERE name = {quoted(old_writer)}"  # noqa: S608
    session.query(update, timeout_s=10.0)


def is_writable(session: Session) -> bool:
    """Return whether clients may write."""
    return session.query("SELECT @@read_only + 0") == ["0"]


def list_client_sessions(session: Session) -> dict[str, bool]:
    """Return the id of each client's session, and whether it is in a statement or a transaction."""
    return {session_id: busy != "0" for session_id, busy in map(str.split, session.query(_SESSIONS))}


def kill_session(session: Session, session_id: str) -> None:
    """Kill the session with the id ``session_id``, unless it has already ended."""
    try:
        session.query(f"KILL {session_id}")
    except SqlError as error:
        if error.code != NO_SUCH_SESSION:
            raise

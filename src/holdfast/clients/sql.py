"""An SQL client for use outside the cluster. The only module that imports psycopg."""

import asyncio
import contextlib
import logging
import os
import socket
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any, LiteralString, Protocol

from holdfast.ssh.connection import NotSentError, RefusedError, UnansweredError

# The driver is imported lazily. Loading it takes longer than computing a Design, and most commands do not need it.
if TYPE_CHECKING:
    import psycopg


@dataclass(frozen=True, slots=True)
class SqlAddress:
    """The connection settings of a database. ``port`` is a forwarded port on this computer.

    ``session_settings`` are (name, value) pairs that are set in every session, such as timeouts.
    """

    port: int
    database: str
    user: str
    password: str = field(repr=False)
    ca: Path
    session_settings: tuple[tuple[str, str], ...] = ()


@dataclass(frozen=True, slots=True)
class Rows:
    """The complete result of a statement, with the server's warnings and its command tag (such as ``COMMIT``)."""

    rows: tuple[tuple[Any, ...], ...] = ()
    warnings: tuple[str, ...] = ()
    tag: str = ""


class SqlSession(Protocol):
    """An open session; one statement at a time."""

    async def ask(self, statement: LiteralString, values: Sequence[Any] = (), *, timeout_s: float) -> Rows:
        """Run one statement; outside of BEGIN and COMMIT it is a transaction of its own.

        Raises RefusedError (``state`` is the SQLSTATE) if the server returns an error. Raises UnansweredError, and
        ends the session, if no complete response arrives in time. No cancel request is ever sent to the server.
        """

    def hang_up(self) -> None:
        """Drop the connection immediately. A running statement ends with UnansweredError."""

    async def close(self) -> None:
        """End the session."""


class BulkSession(SqlSession, Protocol):
    """A session that can also run arbitrary SQL text, such as a dump."""

    async def run_script(self, text: bytes, data: Iterable[bytes] | None = None) -> Rows:
        """Run statements verbatim, without a timeout. Returns the result of the last statement.

        If ``data`` is given, ``text`` must be a ``COPY ... FROM STDIN`` statement, and ``data`` is its input.
        Raises the same errors as `ask`.
        """


class _Session:
    def __init__(self, connection: "psycopg.AsyncConnection[tuple[Any, ...]]") -> None:
        self._connection = connection
        self._warnings: list[str] = []
        connection.add_notice_handler(self._record_warning)

    def _record_warning(self, notice: "psycopg.errors.Diagnostic") -> None:
        if notice.severity_nonlocalized == "WARNING":
            self._warnings.append(notice.message_primary or notice.sqlstate or "a warning without a message")

    async def ask(self, statement: LiteralString, values: Sequence[Any] = (), *, timeout_s: float) -> Rows:
        """Run one statement; see `SqlSession.ask`."""
        self._warnings.clear()
        task = asyncio.create_task(self._run(statement, values))
        timer = asyncio.get_running_loop().call_later(timeout_s, self.hang_up)
        try:
            return await asyncio.shield(task)
        except asyncio.CancelledError:
            # Drop the connection. Cancelling the task would make the driver send a cancel request to the server.
            # That request would make a commit visible before the standby has confirmed it. If the commit were then
            # lost, a drill would report an anomaly that its own client had caused.
            self.hang_up()
            await asyncio.gather(task, return_exceptions=True)
            raise
        finally:
            timer.cancel()

    async def _run(self, statement: LiteralString, values: Sequence[Any]) -> Rows:
        import psycopg

        try:
            cursor = await self._connection.execute(statement, values or None)
            rows = tuple(await cursor.fetchall()) if cursor.description else ()
        except psycopg.Error as error:
            raise translate_error(error) from error
        return Rows(rows, tuple(self._warnings), cursor.statusmessage or "")

    async def run_script(self, text: bytes, data: Iterable[bytes] | None = None) -> Rows:
        """Run statements verbatim; see `BulkSession.run_script`."""
        import psycopg

        # This method reports errors as exceptions, so keep the driver from logging them as warnings too.
        logging.getLogger("psycopg").setLevel(logging.ERROR)
        try:
            async with self._connection.cursor() as cursor:
                if data is None:
                    await cursor.execute(text, prepare=False)
                    while cursor.nextset():
                        pass
                    return Rows(tuple(await cursor.fetchall()) if cursor.description else ())
                async with cursor.copy(text) as copy:
                    for chunk in data:
                        await copy.write(chunk)
                return Rows()
        except psycopg.Error as error:
            raise translate_error(error) from error

    def hang_up(self) -> None:
        """Drop the connection; see `SqlSession.hang_up`."""
        # The socket is shut down through a duplicate descriptor, because the driver still owns the original.
        with contextlib.suppress(Exception), socket.socket(fileno=os.dup(self._connection.fileno())) as sock:
            sock.shutdown(socket.SHUT_RDWR)

    async def close(self) -> None:
        """End the session."""
        await self._connection.close()


async def open_session(address: SqlAddress, timeout_s: float) -> BulkSession:
    """Open a session in autocommit mode. Raises NotSentError."""
    import psycopg

    try:
        async with asyncio.timeout(timeout_s):
            # AsyncClientCursor binds values on the client and uses the simple query protocol. With that protocol, the
            # server reports a statement as complete only after it has committed the statement.
            connection = await psycopg.AsyncConnection.connect(
                **_connection_parameters(address), autocommit=True, cursor_factory=psycopg.AsyncClientCursor
            )
    except TimeoutError as error:
        raise NotSentError(f"no session within {timeout_s:g} s") from error
    except psycopg.Error as error:
        raise NotSentError(format_error(error)) from error
    return _Session(connection)


def _connection_parameters(address: SqlAddress) -> dict[str, Any]:
    return {
        # The port is forwarded over SSH to a database server, or to the HAProxy in front of it. Their certificates
        # are all valid for the loopback address.
        "host": "127.0.0.1",
        "port": address.port,
        "dbname": address.database,
        "user": address.user,
        "password": address.password,
        "sslmode": "verify-full",
        "sslrootcert": str(address.ca),
        "gssencmode": "disable",
        "application_name": "holdfast",
        "options": " ".join(f"-c {name}={value}" for name, value in address.session_settings),
    }


def translate_error(error: "psycopg.Error") -> RefusedError | UnansweredError:
    """Convert a driver error into a wire error. Only errors from the server have a SQLSTATE."""
    message = format_error(error)
    return RefusedError(error.sqlstate, message) if error.sqlstate else UnansweredError(message)


def format_error(error: Exception) -> str:
    """Return a driver's error message on one line."""
    return " ".join(str(error).split()) or type(error).__name__

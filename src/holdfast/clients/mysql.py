"""A client of the MySQL protocol for use outside the cluster. The only module that imports its driver."""

import asyncio
import ssl
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Any, LiteralString

from holdfast.clients.sql import BulkSession, Rows, SqlAddress, format_error
from holdfast.ssh.connection import NotSentError, RefusedError, UnansweredError

# The driver is imported lazily, because loading it takes time and most commands do not need it.
if TYPE_CHECKING:
    import aiomysql  # type: ignore[import-untyped]

# The driver reports error numbers. This table maps each number to the SQLSTATE that other engines use for that error.
_SQLSTATES = {
    1047: "57P03",  # No quorum.
    1040: "53300",  # Too many connections.
    1290: "25006",  # The server is read-only.
    1213: "40001",  # Deadlock or write conflict.
    1020: "40001",  # A row has changed since it was read.
    1205: "55P03",  # Lock timeout.
    1969: "57014",  # Statement timeout.
    1062: "23505",  # Duplicate key.
    4025: "23514",  # A check constraint failed.
}
# Errors with these numbers come from the driver itself, and mean that no response arrived.
_DRIVER_ERROR_NUMBERS = range(2000, 3000)
_UNKNOWN_SQLSTATE = "HY000"


class _Session:
    def __init__(self, connection: "aiomysql.Connection") -> None:
        self._connection = connection
        self._pending_statement: asyncio.Task[Rows] | None = None

    async def ask(self, statement: LiteralString, values: Sequence[Any] = (), *, timeout_s: float) -> Rows:
        """Run one statement; see `SqlSession.ask`. If a write sets LAST_INSERT_ID, that ID is returned as a row."""
        self._pending_statement = task = asyncio.create_task(self._run(statement, values))
        try:
            await asyncio.wait({task}, timeout=timeout_s)
        finally:
            if not task.done():
                # The driver cannot ask the server to cancel a statement, so the connection is dropped instead.
                self.hang_up()
                await asyncio.gather(task, return_exceptions=True)
        if task.cancelled():
            raise UnansweredError(f"no answer within {timeout_s:g} s")
        return task.result()

    async def _run(self, statement: str, values: Sequence[Any]) -> Rows:
        import aiomysql

        try:
            async with self._connection.cursor() as cursor:
                await cursor.execute(statement, tuple(values) or None)
                rows = tuple(await cursor.fetchall()) if cursor.description else ()
                if not cursor.description and cursor.rowcount and cursor.lastrowid:
                    rows = ((cursor.lastrowid,),)
        except (aiomysql.Error, OSError, EOFError, RuntimeError) as error:
            raise translate_error(error) from error
        return Rows(rows, tag=statement.split()[0])

    async def run_script(self, text: bytes, data: Iterable[bytes] | None = None) -> Rows:
        """Run statements verbatim; see `BulkSession.run_script`.

        The result has the rows of all statements. This protocol does not support ``data``.
        """
        import aiomysql

        assert data is None
        try:
            # No cursor is used, because a cursor would ask for warnings after each statement and print them.
            await self._connection.query(text)
            rows = list(self._connection._result.rows or ())
            while self._connection._result.has_next:
                await self._connection.next_result()
                rows += self._connection._result.rows or ()
            return Rows(tuple(rows))
        except (aiomysql.Error, OSError, EOFError, RuntimeError) as error:
            raise translate_error(error) from error

    def hang_up(self) -> None:
        """Drop the connection; see `SqlSession.hang_up`."""
        if self._pending_statement:
            self._pending_statement.cancel()
        self._connection.close()

    async def close(self) -> None:
        """End the session."""
        self._connection.close()


async def open_session(address: SqlAddress, timeout_s: float) -> BulkSession:
    """Open a session in autocommit mode. Raises NotSentError."""
    import aiomysql

    assignments = ", ".join(f"SESSION {name} = {value}" for name, value in address.session_settings)
    try:
        async with asyncio.timeout(timeout_s):
            connection = await aiomysql.connect(
                # The port is forwarded over SSH to a database server, or to the HAProxy in front of it. Their
                # certificates are all valid for the loopback address.
                host="127.0.0.1",
                port=address.port,
                db=address.database,
                user=address.user,
                password=address.password,
                ssl=ssl.create_default_context(cafile=str(address.ca)),
                autocommit=True,
                init_command=f"SET {assignments}" if assignments else None,
            )
    except TimeoutError as error:
        raise NotSentError(f"no session within {timeout_s:g} s") from error
    except (aiomysql.Error, OSError, EOFError) as error:
        raise NotSentError(format_error(error)) from error
    return _Session(connection)


def translate_error(error: Exception) -> RefusedError | UnansweredError:
    """Convert a driver error into a RefusedError if it has a server's error number, else into an UnansweredError."""
    message = format_error(error)
    error_number = error.args[0] if error.args else None
    has_error_number = isinstance(error_number, int) and not isinstance(error, OSError)
    if has_error_number and error_number and error_number not in _DRIVER_ERROR_NUMBERS:
        return RefusedError(_SQLSTATES.get(error_number, _UNKNOWN_SQLSTATE), message)
    return UnansweredError(message)

"""SQL in MySQL's protocol as a client outside the cluster speaks it. The one module that imports its driver."""

import asyncio
import ssl
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Any, LiteralString

from holdfast.wire.base import NotSentError, RefusedError, UnansweredError
from holdfast.wire.sql import BulkSession, Rows, SqlAddress, one_line

# Loading the driver takes time, and only drills need it.
if TYPE_CHECKING:
    import aiomysql  # type: ignore[import-untyped]

# The driver tells numbers of errors, not their SQLSTATE; these are what other engines say for the same. In order: a
# server that has no majority or no room, one that only reads; a conflict with others (the last is that of a row which
# changed since it was read), a lock that was not to be had, a statement that took too long, constraints.
_STATES = {
    1047: "57P03",
    1040: "53300",
    1290: "25006",
    1213: "40001",
    1020: "40001",
    1205: "55P03",
    1969: "57014",
    1062: "23505",
    4025: "23514",
}
# Errors from here on are the driver's own: no answer came.
_OF_CLIENT = range(2000, 3000)
_UNKNOWN = "HY000"


class _Session:
    def __init__(self, connection: "aiomysql.Connection") -> None:
        self._connection = connection
        self._asking: asyncio.Task[Rows] | None = None

    async def ask(self, statement: LiteralString, values: Sequence[Any] = (), *, timeout_s: float) -> Rows:
        """Run one statement; see `SqlSession.ask`. One that changes rows answers what it put by LAST_INSERT_ID."""
        self._asking = asking = asyncio.create_task(self._run(statement, values))
        try:
            await asyncio.wait({asking}, timeout=timeout_s)
        finally:
            if not asking.done():
                # The driver breaks the line; it asks the server nothing.
                self.hang_up()
                await asyncio.gather(asking, return_exceptions=True)
        if asking.cancelled():
            raise UnansweredError(f"no answer within {timeout_s:g} s")
        return asking.result()

    async def _run(self, statement: str, values: Sequence[Any]) -> Rows:
        import aiomysql

        try:
            async with self._connection.cursor() as cursor:
                await cursor.execute(statement, tuple(values) or None)
                rows = tuple(await cursor.fetchall()) if cursor.description else ()
                if not cursor.description and cursor.rowcount and cursor.lastrowid:
                    rows = ((cursor.lastrowid,),)
        except (aiomysql.Error, OSError, EOFError, RuntimeError) as error:
            raise translated(error) from error
        return Rows(rows, tag=statement.split()[0])

    async def pour(self, text: bytes, data: Iterable[bytes] | None = None) -> Rows:
        """Run statements as they are; see `BulkSession.pour`. This protocol has no data after them."""
        import aiomysql

        assert data is None
        try:
            # A cursor would ask for warnings after each statement, and print them.
            await self._connection.query(text)
            while self._connection._result.has_next:
                await self._connection.next_result()
            return Rows(tuple(self._connection._result.rows or ()))
        except (aiomysql.Error, OSError, EOFError, RuntimeError) as error:
            raise translated(error) from error

    def hang_up(self) -> None:
        """Break the line; see `SqlSession.hang_up`."""
        if self._asking:
            self._asking.cancel()
        self._connection.close()

    async def close(self) -> None:
        """End the session."""
        self._connection.close()


async def open_session(address: SqlAddress, timeout_s: float) -> BulkSession:
    """Open a session in which every statement commits by itself. Raises NotSentError."""
    import aiomysql

    limits = ", ".join(f"SESSION {name} = {value}" for name, value in address.limits)
    try:
        async with asyncio.timeout(timeout_s):
            connection = await aiomysql.connect(
                # The certificates of all members and routers are good for their own loopback.
                host="127.0.0.1",
                port=address.port,
                db=address.database,
                user=address.user,
                password=address.password,
                ssl=ssl.create_default_context(cafile=str(address.ca)),
                autocommit=True,
                init_command=f"SET {limits}" if limits else None,
            )
    except TimeoutError as error:
        raise NotSentError(f"no session within {timeout_s:g} s") from error
    except (aiomysql.Error, OSError, EOFError) as error:
        raise NotSentError(one_line(error)) from error
    return _Session(connection)


def translated(error: Exception) -> RefusedError | UnansweredError:
    """Return an error of the driver in our words: only an answer of the server has a number of its own."""
    number, text = error.args[0] if error.args else None, one_line(error)
    if isinstance(number, int) and number and number not in _OF_CLIENT and not isinstance(error, OSError):
        return RefusedError(_STATES.get(number, _UNKNOWN), text)
    return UnansweredError(text)

"""SQL from the hosts of applications: sessions through their own routes, and what every load on them shares.

The clients run here and reach those routes through SSH. So they share one clock, servers need nothing installed, and
a host that is cut off from the others still has clients.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from typing import Any, LiteralString, TypeVar

from holdfast.drills.clients.base import REQUEST_ERRORS, Clock, DoubtError, LoadError, LoadPace
from holdfast.drills.clients.endpoints import Server, SqlEndpoints
from holdfast.drills.clients.sessions import PAUSE_S, Connector, Result, SessionLoad, from_any_host
from holdfast.drills.history import Outcome
from holdfast.model.sql import SqlDialect
from holdfast.wire.base import WireError
from holdfast.wire.drivers import OPENERS
from holdfast.wire.sql import Rows, SqlAddress, SqlSession

T = TypeVar("T")
SETUP_TIMEOUT_S = 30.0
READ_TIMEOUT_S = 10.0
# A member that is not the leader must first have replayed what the leader had written when the writers had gone.
FINAL_READ_TIMEOUT_S = 60.0


@dataclass(frozen=True, slots=True)
class SqlConnector(Connector):
    """Opens sessions on the database, and knows how to speak to it."""

    endpoints: SqlEndpoints

    @property
    def dialect(self) -> SqlDialect:
        """The statements that differ between engines."""
        return self.endpoints.dialect

    async def leader(self, host: str) -> SqlSession:
        """Open a session from a host through its own route to the leader. Raises NotSentError, WireError."""
        return await self._open(host, self.endpoints.port)

    async def replica(self, host: str) -> SqlSession:
        """Open a session from a host through its own route to a replica. Raises NotSentError, WireError."""
        return await self._open(host, self.endpoints.replica_port)

    async def member(self, server: Server) -> SqlSession:
        """Open a session to one member, from its own host. Raises NotSentError, WireError."""
        return await self._open(server.host, server.port, server.address)

    async def _open(self, host: str, port: int, address: str = "127.0.0.1") -> SqlSession:
        here = await self.tunnels.port(host, port, address)
        endpoints = self.endpoints
        settings = self.dialect.settings
        to = SqlAddress(here, endpoints.database, endpoints.user, self.password, self.ca, settings)
        async with self.turns.one(here):
            return await OPENERS[self.dialect.driver](to, self.timeout_s)


async def execute(session: SqlSession, statement: LiteralString, *values: Any, timeout_s: float) -> Rows:
    """Run a statement that acknowledges something; a warning is a doubt. Raises what `SqlSession.ask` does."""
    answer = await session.ask(statement, values, timeout_s=timeout_s)
    if answer.warnings:
        raise DoubtError(answer.warnings[0])
    return answer


async def at_leader(connector: SqlConnector, work: Callable[[SqlSession], Awaitable[T]], timeout_s: float) -> T:
    """Do something on the leader, from whichever host can; try again for a while. Raises LoadError."""
    return await from_any_host(
        connector.endpoints.clients, connector.leader, work, timeout_s, "the database's leader"
    )


async def set_up(connector: SqlConnector, statements: tuple[LiteralString, ...]) -> None:
    """Make the tables of the loads again; what an earlier drill left goes. Raises LoadError."""
    dialect = connector.dialect
    words = (*dialect.drop, *dialect.create, *(each.replace("{row_key}", dialect.row_key) for each in statements))
    await at_leader(connector, partial(_run_all, statements=words), SETUP_TIMEOUT_S)


async def tear_down(connector: SqlConnector) -> None:
    """Drop the tables of the loads. Raises LoadError."""
    await at_leader(connector, partial(_run_all, statements=connector.dialect.drop), SETUP_TIMEOUT_S)


async def _run_all(session: SqlSession, statements: tuple[LiteralString, ...]) -> None:
    for each in statements:
        await execute(session, each, timeout_s=READ_TIMEOUT_S)


async def _position(session: SqlSession, statement: LiteralString) -> str:
    return str((await session.ask(statement, timeout_s=READ_TIMEOUT_S)).rows[0][0])


async def from_every_member(
    connector: SqlConnector, read: Callable[[SqlSession], Awaitable[T]], timeout_s: float = FINAL_READ_TIMEOUT_S
) -> tuple[dict[str, T], dict[str, str]]:
    """Read from every member directly, once each has replayed all that the leader has now.

    Returns the answers by member, and for those that gave none in time the reason.
    """
    try:
        position = await at_leader(connector, partial(_position, statement=connector.dialect.position), timeout_s)
    except LoadError as error:
        return {}, {each.member: str(error) for each in connector.endpoints.servers}
    servers = connector.endpoints.servers
    found = await asyncio.gather(*(_from_member(connector, each, position, read, timeout_s) for each in servers))
    answers = {each.member: done.value for each, done in zip(servers, found, strict=True) if done.value is not None}
    missing = {each.member: done.reason for each, done in zip(servers, found, strict=True) if done.value is None}
    return answers, missing


async def _from_member(
    connector: SqlConnector,
    server: Server,
    position: str,
    read: Callable[[SqlSession], Awaitable[T]],
    timeout_s: float,
) -> Result[T]:
    end_s = time.monotonic() + timeout_s
    while True:
        try:
            session = await asyncio.wait_for(connector.member(server), connector.timeout_s)
            try:
                there = await session.ask(connector.dialect.replayed, (position,), timeout_s=READ_TIMEOUT_S)
                if there.rows[0][0]:
                    return Result(Outcome.OK, await read(session))
                reason = f"it has not replayed {position} yet"
            finally:
                await session.close()
        except (*REQUEST_ERRORS, WireError, TimeoutError) as error:
            reason = str(error) or type(error).__name__
        if time.monotonic() > end_s:
            return Result(Outcome.FAIL, reason=f"not read within {timeout_s:g} s: {reason}")
        await asyncio.sleep(PAUSE_S)


class SqlLoad(SessionLoad[SqlSession]):
    """What loads on SQL have in common. Not a load by itself."""

    def __init__(
        self,
        connector: SqlConnector,
        pace: LoadPace,
        run: str,
        clock: Clock = time.monotonic,
        sessions_each: int = 1,
    ) -> None:
        super().__init__(connector.endpoints.clients, connector.leader, sessions_each, pace, clock)
        self._connector = connector
        self._run = run


def read_only(done: Result[T]) -> Result[T]:
    """Return how a read ended: one without an answer has failed, for it never had an effect."""
    return done if done.outcome is Outcome.OK else Result(Outcome.FAIL, reason=done.reason)

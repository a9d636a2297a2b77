"""The basis of all SQL loads, the simulated database clients of a drill.

The clients connect as an application does: through the *router*, a proxy on each application host. They run on
the operator's computer and reach the routers through SSH tunnels. As a result, they share one clock, nothing has to
be installed on the servers, and a host that is partitioned from the others still has clients.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from typing import Any, LiteralString, TypeVar

from holdfast.clients.drivers import OPENERS
from holdfast.clients.sql import Rows, SqlAddress, SqlSession
from holdfast.core.contract.sql import SqlDialect
from holdfast.testing.drills.clients.base import Clock, InDoubtError, LoadError, LoadPace
from holdfast.testing.drills.clients.endpoints import MemberEndpoint, SqlEndpoints
from holdfast.testing.drills.clients.sessions import Connector, SessionLoad, run_from_any_host

T = TypeVar("T")
SETUP_TIMEOUT_S = 30.0
READ_TIMEOUT_S = 10.0
# The timeout of the final read. It includes the time for a replica to replay everything that the leader had written
# when the writers stopped.
FINAL_READ_TIMEOUT_S = 60.0


@dataclass(frozen=True, slots=True)
class SqlConnector(Connector):
    """Opens sessions on the database, and provides its SQL dialect."""

    endpoints: SqlEndpoints

    @property
    def dialect(self) -> SqlDialect:
        """The statements that differ between engines."""
        return self.endpoints.dialect

    async def open_leader(self, host: str) -> SqlSession:
        """Open a session from a host to the leader, through the host's router. Raises NotSentError, WireError."""
        return await self._open(host, self.endpoints.port)

    async def open_replica(self, host: str) -> SqlSession:
        """Open a session from a host to a replica, through the host's router. Raises NotSentError, WireError."""
        return await self._open(host, self.endpoints.replica_port)

    async def open_member(self, server: MemberEndpoint) -> SqlSession:
        """Open a session directly to one database server, from its own host. Raises NotSentError, WireError."""
        return await self._open(server.host, server.port, server.address)

    async def _open(self, host: str, port: int, address: str = "127.0.0.1") -> SqlSession:
        local_port = await self.connections.forward_port(host, port, address)
        endpoints = self.endpoints
        settings = self.dialect.settings
        sql_address = SqlAddress(local_port, endpoints.database, endpoints.user, self.password, self.ca, settings)
        async with self.login_queue.take_turn(local_port):
            return await OPENERS[self.dialect.driver](sql_address, self.timeout_s)


async def execute(session: SqlSession, statement: LiteralString, *values: Any, timeout_s: float) -> Rows:
    """Run a statement that writes. Raises the errors of `SqlSession.ask`, or `InDoubtError` on a warning."""
    answer = await session.ask(statement, values, timeout_s=timeout_s)
    if answer.warnings:
        raise InDoubtError(answer.warnings[0])
    return answer


async def run_on_leader(connector: SqlConnector, work: Callable[[SqlSession], Awaitable[T]], timeout_s: float) -> T:
    """Run ``work`` on the leader from any host, retrying for ``timeout_s``. Raises LoadError."""
    return await run_from_any_host(
        connector.endpoints.client_hosts, connector.open_leader, work, timeout_s, "the database's leader"
    )


async def create_tables(connector: SqlConnector, statements: tuple[LiteralString, ...]) -> None:
    """Create the tables of the loads, after dropping those of an earlier drill. Raises LoadError."""
    dialect = connector.dialect
    # {row_key} stands for a generated primary key column, which some engines require.
    definitions = (statement.replace("{row_key}", dialect.row_key) for statement in statements)
    script = (*dialect.drop, *dialect.create, *definitions)
    await run_on_leader(connector, partial(_run_all, statements=script), SETUP_TIMEOUT_S)


async def drop_tables(connector: SqlConnector) -> None:
    """Drop the tables of the loads. Raises LoadError."""
    await run_on_leader(connector, partial(_run_all, statements=connector.dialect.drop), SETUP_TIMEOUT_S)


async def _run_all(session: SqlSession, statements: tuple[LiteralString, ...]) -> None:
    for statement in statements:
        await execute(session, statement, timeout_s=READ_TIMEOUT_S)


async def read_all_members(
    connector: SqlConnector, read: Callable[[SqlSession], Awaitable[T]], timeout_s: float = FINAL_READ_TIMEOUT_S
) -> tuple[dict[str, T], dict[str, str]]:
    """Run ``read`` on every member (database server), once it has replayed the log up to the leader's position.

    Returns two dictionaries by member name: the answers, and the error messages of the members that failed to answer.
    """
    dialect, servers = connector.dialect, connector.endpoints.servers
    answers: dict[str, T] = {}
    read_errors: dict[str, str] = {}

    async def read_position(session: SqlSession) -> str:
        return str((await session.ask(dialect.position, timeout_s=READ_TIMEOUT_S)).rows[0][0])

    try:
        position = await run_on_leader(connector, read_position, timeout_s)
    except LoadError as error:
        return {}, {server.member: str(error) for server in servers}

    async def read_if_replayed(session: SqlSession) -> T:
        has_replayed = (await session.ask(dialect.has_replayed, (position,), timeout_s=READ_TIMEOUT_S)).rows[0][0]
        if not has_replayed:
            raise LoadError(f"the member has not replayed up to the leader's position {position} yet")
        return await read(session)

    async def read_member(server: MemberEndpoint) -> None:
        def connect(_host: str) -> Awaitable[SqlSession]:
            return asyncio.wait_for(connector.open_member(server), connector.timeout_s)

        try:
            answers[server.member] = await run_from_any_host(
                (server.host,), connect, read_if_replayed, timeout_s, server.member
            )
        except LoadError as error:
            read_errors[server.member] = str(error)

    await asyncio.gather(*map(read_member, servers))
    return answers, read_errors


class SqlLoad(SessionLoad[SqlSession]):
    """The abstract base class of SQL loads."""

    def __init__(
        self,
        connector: SqlConnector,
        pace: LoadPace,
        run_name: str,
        clock: Clock = time.monotonic,
        sessions_per_host: int = 1,
    ) -> None:
        super().__init__(connector.endpoints.client_hosts, connector.open_leader, sessions_per_host, pace, clock)
        self._connector = connector
        self._run_name = run_name

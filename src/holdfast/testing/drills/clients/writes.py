"""The ledger workload: insert unique keys into a table without constraints, so that every anomaly is visible."""

import time
from functools import partial
from typing import LiteralString

from holdfast.clients.sql import SqlSession
from holdfast.testing.drills.check.values import PRIMARY, REPLICA, LedgerHistory, SetRead
from holdfast.testing.drills.clients.base import Clock, LoadPace
from holdfast.testing.drills.clients.sessions import SessionPool
from holdfast.testing.drills.clients.sql import READ_TIMEOUT_S, SqlConnector, SqlLoad, execute, read_all_members
from holdfast.testing.drills.history import RequestKind

# The types of request that this load records in `Request.path`.
WRITE, READ, READ_REPLICA = "sql write", "sql read", "sql read replica"
# The type of the reads in a long-lived, read-only session. These reads can detect a former leader that still serves
# clients. A session that also writes cannot: it blocks as soon as its server loses the synchronous standbys.
READ_LONG_LIVED = "sql read in a kept session"
# The table has no unique constraint, because a row that is written twice must appear twice. `create_tables` replaces
# {row_key} with a generated column if the engine requires a primary key, and with nothing otherwise.
TABLES = ("CREATE TABLE ledger (run text, session text, seq int{row_key})",)


async def _read_keys(session: SqlSession, statement: LiteralString) -> tuple[tuple[str, ...], str]:
    """Return all keys of the ledger, and the address of the server that answered."""
    joined_keys, address = (await session.ask(statement, timeout_s=READ_TIMEOUT_S)).rows[0]
    return tuple(joined_keys.split()), str(address)


class Ledger(SqlLoad):
    """The clients of the ledger. They insert keys at the leader, and read all keys at the leader and at replicas.

    In addition, each host keeps one long-lived, read-only session to the leader, as a connection pool would.
    Unless that session is terminated after a failover, the former leader keeps serving it.
    """

    def __init__(self, connector: SqlConnector, pace: LoadPace, run_name: str, clock: Clock = time.monotonic) -> None:
        super().__init__(connector, pace, run_name, clock, pace.sessions_per_host)
        self._replica_pool = self._add_pool(connector.open_replica, per_host=1, max_per_host=2)
        self._long_lived_pool = self._add_pool(connector.open_leader, per_host=1, max_per_host=1)
        self._query_keys = partial(_read_keys, statement=connector.dialect.keys)
        self._reads: list[SetRead] = []
        self._final_by_member: dict[str, tuple[str, ...]] = {}

    @property
    def final_keys(self) -> dict[str, frozenset[str] | None]:
        """The keys that all readable database servers had in the end; None if no server could be read."""
        key_sets = [frozenset(keys) for keys in self._final_by_member.values()]
        return {WRITE: frozenset.intersection(*key_sets) if key_sets else None}

    @property
    def history(self) -> LedgerHistory:
        """The history that the clients recorded."""
        return LedgerHistory(self.histories.get(WRITE, ()), tuple(self._reads), self._final_by_member)

    async def start(self, begun_s: float) -> None:
        """See `Load.start`. The sessions and tables must exist already."""
        self._scheduler.begin(self._pace.sql_writes_per_s, self._write, begun_s)
        # Read in the writers' sessions, to check that each session sees its own writes.
        reads = partial(self._read, self._pool, READ, PRIMARY)
        self._scheduler.begin(self._pace.sql_reads_per_s, reads, begun_s)
        replica_reads = partial(self._read, self._replica_pool, READ_REPLICA, REPLICA)
        self._scheduler.begin(self._pace.sql_replica_reads_per_s, replica_reads, begun_s)
        long_lived_reads = partial(self._read, self._long_lived_pool, READ_LONG_LIVED, PRIMARY)
        self._scheduler.begin(self._pace.sql_long_lived_reads_per_s, long_lived_reads, begun_s)

    async def _write(self, number: int, intended_s: float) -> None:
        if (slot := self.take_slot(number)) is None:
            return
        slot.write_count += 1
        session_name, started_s = slot.session, self._clock()
        row = (self._run_name, session_name, slot.write_count)
        statement = self._connector.dialect.insert

        async def insert(session: SqlSession) -> tuple[int | None, str]:
            """Insert the row. Return the server's timeline (a number that rises at each failover) and its address."""
            timeline, address = (await execute(session, statement, *row, timeout_s=self._pace.give_up_s)).rows[0]
            return None if timeline is None else int(timeline), str(address)

        result = await self._pool.use(slot, insert)
        timeline, address = result.value or (None, "")
        key = "/".join(map(str, row))
        host = self._connector.endpoints.host_name(address)
        self.record_result(
            RequestKind.WRITE,
            WRITE,
            intended_s,
            started_s,
            result,
            key=key,
            host=host,
            session=session_name,
            timeline=timeline,
        )

    async def _read(
        self, pool: SessionPool[SqlSession], request_type: str, endpoint: str, number: int, intended_s: float
    ) -> None:
        if (slot := self.take_slot(number, pool)) is None:
            return
        session_name, started_s = slot.session, self._clock()
        result = await pool.use(slot, self._query_keys)
        keys, address = result.value or ((), "")
        node = self._connector.endpoints.host_name(address)
        ended_s = self.record_result(RequestKind.READ, request_type, intended_s, started_s, result, host=node)
        if result.value is not None:
            # Different pools use the same session names, so read-only sessions get the request type as a suffix.
            # Otherwise the checker would confuse them with the writers' sessions, which must see their own writes.
            unique_name = session_name if request_type == READ else f"{session_name} of {request_type}"
            self._reads.append(SetRead(unique_name, endpoint, started_s, ended_s, keys, node))

    async def read_back(self) -> None:
        """Read all keys directly from every member, once that member has caught up with the leader."""
        answers, self.read_errors = await read_all_members(self._connector, self._query_keys)
        self._final_by_member = {member: keys for member, (keys, _) in answers.items()}

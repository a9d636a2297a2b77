"""A workload after Jepsen's list-append, for MariaDB: all hosts add a fresh key to the same row at the same moment.

Each row is a ledger for the drills' checker. A lost update shows as a lost key, like a lost commit.
"""

import asyncio
import random
from collections import Counter, defaultdict
from collections.abc import Callable
from dataclasses import replace
from functools import partial

from holdfast.clients.sql import SqlSession
from holdfast.common.verdict import Verdict
from holdfast.core.opening import cluster_of
from holdfast.ssh.connection import RefusedError
from holdfast.state import authority
from holdfast.testing.drills.check.values import PRIMARY, LedgerHistory, SetRead
from holdfast.testing.drills.check.writes import check_ledger
from holdfast.testing.drills.clients.base import LoadPace
from holdfast.testing.drills.clients.endpoints import sql_endpoints
from holdfast.testing.drills.clients.sessions import Result
from holdfast.testing.drills.clients.sql import READ_TIMEOUT_S, SqlConnector, SqlLoad, create_tables, read_all_members
from holdfast.testing.drills.connections import HostConnections
from holdfast.testing.drills.history import Outcome, RequestKind
from tests.support.lab.cluster import LabCluster

# How a row is changed: in one statement, or by reading it and writing it back, without or with a lock.
STYLES = APPEND, REWRITE, LOCKED = ("append", "read-modify-write", "for update")
ROWS, TURNS_PER_ROW, TURNS_PER_S = 1000, 20, 15.0
# About as long as a transaction, so that the hosts meet in each of its steps.
SPREAD_S = 0.02
CONFLICT = "40001"
TABLES = (
    "CREATE OR REPLACE TABLE list (id int PRIMARY KEY, items text NOT NULL DEFAULT '')",
    "INSERT INTO list (id) VALUES " + ", ".join(f"({row})" for row in range(ROWS)),
)
READ = "SELECT items, @@wsrep_node_name FROM list WHERE id = %s"


def style_of(row: int) -> str:
    return STYLES[row % len(STYLES)]


async def _add(row: int, key: str, session: SqlSession) -> Result[None]:
    ask = partial(session.ask, timeout_s=READ_TIMEOUT_S)
    try:
        if style_of(row) == APPEND:
            await ask("UPDATE list SET items = concat(items, ' ', %s) WHERE id = %s", (key, row))
        else:
            await ask("BEGIN")
            ((items, _),) = (await ask(f"{READ} FOR UPDATE" if style_of(row) == LOCKED else READ, (row,))).rows
            await ask("UPDATE list SET items = %s WHERE id = %s", (f"{items} {key}", row))
            await ask("COMMIT")
    except RefusedError as error:
        if error.state != CONFLICT:
            raise
        # The pool would end the session, and conflicts are too many for a login each.
        await ask("ROLLBACK")
        return Result(Outcome.FAIL, reason=str(error))
    return Result(Outcome.OK)


async def _all_rows(session: SqlSession) -> dict[int, tuple[str, ...]]:
    await session.ask("SET wsrep_sync_wait = 1", timeout_s=READ_TIMEOUT_S)
    found = await session.ask("SELECT id, items FROM list", timeout_s=READ_TIMEOUT_S)
    return {row: tuple(items.split()) for row, items in found.rows}


class Lists(SqlLoad):
    """Writes through each host's router; after every acknowledgement the next host reads that row."""

    def __init__(self, connector: SqlConnector, seed: int) -> None:
        super().__init__(connector, LoadPace(max_sessions_per_host=3), "lists")
        # Their own sessions: writers hang on a member that is cut off, where reads may still be answered.
        self._readers = self._add_pool(connector.open_leader, 1, 2)
        self._dice = random.Random(seed)
        self._final: dict[str, dict[int, tuple[str, ...]]] = {}
        self.reads: defaultdict[int, list[SetRead]] = defaultdict(list)
        self.acknowledged = Counter[str]()

    async def start(self, begun_s: float) -> None:
        for host in range(len(self._hosts)):
            self._scheduler.begin(TURNS_PER_S, partial(self._write, host), begun_s)

    async def _write(self, host: int, turn: int, intended_s: float) -> None:
        await asyncio.sleep(self._dice.uniform(0, SPREAD_S))
        if (slot := self.take_slot(host)) is None:
            return
        row, key, session, started_s = turn // TURNS_PER_ROW % ROWS, f"{slot.host}{turn}", slot.session, self._clock()
        used = await self._pool.use(slot, partial(_add, row, key))
        done = used.value or Result(used.outcome, reason=used.reason)
        self.record_result(RequestKind.WRITE, str(row), intended_s, started_s, done, key=key, session=session)
        if done.outcome is Outcome.OK:
            self.acknowledged[style_of(row)] += 1
            await self._read(host + 1, row)

    async def _read(self, host: int, row: int) -> None:
        if (slot := self.take_slot(host, self._readers)) is None:
            return
        name, started_s = f"reader {slot.session}", self._clock()
        done = await self._readers.use(slot, lambda session: session.ask(READ, (row,), timeout_s=READ_TIMEOUT_S))
        for items, node in done.value.rows if done.value else ():
            self.reads[row].append(SetRead(name, PRIMARY, started_s, self._clock(), tuple(items.split()), node))

    async def read_back(self) -> None:
        self._final, missing = await read_all_members(self._connector, _all_rows)
        assert not missing

    def violations(self) -> Counter[tuple[str, str]]:
        """Count them by style and rule, and print examples."""
        found = Counter[tuple[str, str]]()
        for path, writes in self.histories.items():
            row = int(path)
            final = {member: rows[row] for member, rows in self._final.items()}
            for each in check_ledger(LedgerHistory(writes, tuple(self.reads[row]), final)):
                if each.verdict is Verdict.BROKEN:
                    told = {write.reason for write in writes if write.key in each.examples}
                    print(f"row {row}, {style_of(row)}: {each.text} {each.examples[0]}", *told)
                    found[style_of(row), each.rule] += int(each.text.split()[0])
        return found


async def appended(cluster: LabCluster, seed: int, meanwhile: Callable[[Lists], None], **settings: str) -> Lists:
    """Run the workload while ``meanwhile`` does, and read every member. ``settings``: variables of the sessions."""
    made, endpoints = cluster_of(cluster.file, cluster.design), sql_endpoints(cluster.design)
    assert endpoints
    dialect = replace(endpoints.dialect, settings=(*endpoints.dialect.settings, *settings.items()))
    password = made.vault.values_for(made.design, authority.now())[endpoints.secret_name]
    connector = SqlConnector(
        replace(endpoints, dialect=dialect), HostConnections(made.connect), cluster.authority, password
    )
    lists = Lists(connector, seed)
    try:
        await create_tables(connector, TABLES)
        # No member may lack the rows when its first client comes.
        await lists.read_back()
        await lists.prepare()
        await lists.start(asyncio.get_running_loop().time())
        await asyncio.to_thread(meanwhile, lists)
        await lists.stop()
        await lists.read_back()
    finally:
        await lists.close()
        await connector.connections.close()
    return lists

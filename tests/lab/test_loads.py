"""All loads on a healthy cluster: what every client saw fits together, and nothing of them stays."""

import asyncio
import time
from collections import Counter
from dataclasses import dataclass

import pytest

from holdfast.clients.sql import SqlSession
from holdfast.common.verdict import Verdict
from holdfast.core.opening import cluster_of
from holdfast.ssh.connection import UnansweredError
from holdfast.state import authority
from holdfast.testing.drills.check.bank import check_bank
from holdfast.testing.drills.check.cache import check_cache
from holdfast.testing.drills.check.register import check_register
from holdfast.testing.drills.check.values import LedgerHistory
from holdfast.testing.drills.check.writes import check_ledger
from holdfast.testing.drills.clients.endpoints import Application, applications
from holdfast.testing.drills.clients.loads import Loads
from holdfast.testing.drills.clients.sessions import SessionLoad
from holdfast.testing.drills.clients.sql import run_on_leader
from holdfast.testing.drills.history import RequestKind
from holdfast.testing.drills.record import CheckResult
from tests.support.lab.cluster import LabCluster
from tests.support.lab.measurements import Measured

pytestmark = [pytest.mark.lab, pytest.mark.long]

LENGTH_S = 8.0
PATHS = {"read page", "read static", "write order", "sql write", "sql read", "sql read replica"}
PATHS |= {"sql read in a kept session", "cache write"}
LEFT = "SELECT count(*) FROM pg_namespace WHERE nspname = 'holdfast_drill'"
ASLEEP = "SELECT count(*) FROM pg_stat_activity WHERE state = 'active' AND query = 'SELECT pg_sleep(5)'"


@dataclass(frozen=True)
class Left:
    """What is still in the cluster after the loads were cleared away."""

    schemas: int
    keys: frozenset[str]


def loads_of(cluster: LabCluster, *visited: Application) -> Loads:
    made = cluster_of(cluster.file, cluster.design)
    values = made.vault.values_for(made.design, authority.now())
    return Loads(made.design, values, made.connect, visited, cluster.authority, "test")


async def number(session: SqlSession, statement: str) -> int:
    return int((await session.ask(statement, timeout_s=5.0)).rows[0][0])


async def left_behind(loads: Loads) -> Left:
    assert loads.ledger is not None
    assert loads.cache is not None
    schemas = await run_on_leader(loads.ledger._connector, lambda session: number(session, LEFT), 10.0)
    await loads.cache.read_back()
    return Left(schemas, loads.final_keys["cache write"] or frozenset())


async def worked(cluster: LabCluster) -> tuple[Loads, Left]:
    loads = loads_of(cluster, *applications(cluster.design, cluster.authority))
    try:
        await loads.start()
        used_s = time.process_time()
        await asyncio.sleep(LENGTH_S)
        print(f"cores used by the clients: {(time.process_time() - used_s) / LENGTH_S:.2f}")
        await loads.stop()
        assert await loads.read_back() == {}
        found = checks(loads)
        numbers = {each.name: each for each in loads.statistics(None)}
        assert {name: each.lost for name, each in numbers.items() if each.lost} == {}
        assert not_kept(found) == []
        await loads.clear()
        return loads, await left_behind(loads)
    finally:
        await loads.close()


def checks(loads: Loads) -> tuple[CheckResult, ...]:
    orders = loads.customers[""].history
    assert orders
    assert loads.ledger
    assert loads.registers
    assert loads.bank
    assert loads.cache
    # Nobody tells customers at the edge which leader or member it was: these two say so, and nothing more.
    told = tuple(each for each in check_ledger(orders) if each.rule not in ("dual primary", "members differ"))
    return (
        *told,
        *check_ledger(loads.ledger.history),
        *check_register(loads.registers.history),
        *check_bank(loads.bank.history),
        *check_cache(loads.cache.history(1.0)),
    )


def not_kept(found: tuple[CheckResult, ...]) -> list[CheckResult]:
    return [each for each in found if each.verdict is not Verdict.KEPT]


def same_everywhere(history: LedgerHistory, members: set[str]) -> bool:
    return (
        set(history.final_keys) == members and len({tuple(sorted(keys)) for keys in history.final_keys.values()}) == 1
    )


def test_what_all_clients_saw_fits_together(cluster: LabCluster, measured: Measured) -> None:
    loads, left = asyncio.run(worked(cluster))
    assert loads.ledger is not None
    sql = loads.ledger.history
    assert set(loads.histories) >= PATHS
    assert same_everywhere(sql, {member.name for member in cluster.design.members_of("postgres")})
    acknowledged = [each for each in sql.writes if each.timeline is not None]
    assert {each.host for each in acknowledged} == {cluster.leader("postgres")}
    assert len({each.timeline for each in acknowledged}) == 1
    assert {each.session[0] for each in sql.writes} == set(cluster.hosts)
    assert {each.node for each in sql.reads if each.endpoint == "replica"} <= set(cluster.hosts)
    assert left == Left(0, frozenset())
    failed = [each for history in loads.histories.values() for each in history if not each.ok]
    with measured.in_time():
        # Of many only the reasons: what fails on a full computer fails in hundreds.
        assert Counter(each.reason for each in failed if each.reason != "the register had another value") == {}
    writes = [each for history in loads.histories.values() for each in history if each.kind is RequestKind.WRITE]
    measured("operations", sum(map(len, loads.histories.values())))
    measured("of these writes", len(writes))
    pools = (pool for load in loads.active_loads if isinstance(load, SessionLoad) for pool in load._pools)
    measured("refused by the limit of sessions", sum(pool.skipped_requests for pool in pools))


async def given_up(cluster: LabCluster) -> tuple[float, int]:
    """Give a statement up; return how long that took (s), and how often it still runs on the server."""
    loads = loads_of(cluster)
    assert loads.ledger is not None
    door = loads.ledger._connector
    try:
        session = await door.open_leader(cluster.hosts[0])
        begun_s = time.monotonic()
        with pytest.raises(UnansweredError):
            await session.ask("SELECT pg_sleep(5)", timeout_s=0.3)
        took_s = time.monotonic() - begun_s
        await session.close()
        return took_s, await run_on_leader(door, lambda session: number(session, ASLEEP), 10.0)
    finally:
        await loads.close()


def test_a_client_that_gives_up_cancels_nothing_on_the_server(cluster: LabCluster, measured: Measured) -> None:
    # A cancelled commit becomes visible before it is safe: a client that cancels makes the loss it looks for.
    took_s, still = asyncio.run(given_up(cluster))
    assert still == 1
    with measured.in_time():
        assert took_s < 3.0

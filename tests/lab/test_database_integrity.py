"""What every database engine promises about one member's copy: damage and drift are noticed, and can be repaired."""

import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass

import pytest

from holdfast.core.contract.warnings import Code
from holdfast.host.waiting import holds_within, wait_until
from tests.support.lab import galera_damage, postgres_damage
from tests.support.lab.engines import (
    GALERA,
    NOTICED_WITHIN_S,
    POSTGRES,
    Database,
    Engine,
    machines_for,
    only,
    wait_for_warning,
)

pytestmark = [pytest.mark.lab, pytest.mark.long]

# The application makes routers lead to the database.
SPEC = """\
name: intact
hosts: {{a: {network}.11, b: {network}.12, c: {network}.13}}
layers:
  app: {{source: well, command: python3 well.py, hosts: [a]}}
  database: {{engine: {engine}}}
"""


@dataclass(frozen=True, slots=True)
class Setup:
    """An engine's lab, and how to harm it.

    - ``corrupt(database, host)``: creates the table ``victim`` with 1000 rows, damages it on a host, and reads it.
    - ``weaken``, ``add_account``: statements that cause drift. ``durable``: a query, and its answer without drift.
    - ``drop_account``: what a person runs, if `apply` leaves the account alone.
    """

    network: str
    unit: str
    quarantine: str
    corrupt: Callable[[Database, str], None]
    weaken: str
    add_account: str
    durable: tuple[str, str]
    drop_account: str = ""


SETUPS = {
    POSTGRES: Setup(
        network="10.142.0",
        unit="patroni",
        quarantine=f"{postgres_damage.DATA}.damaged",
        corrupt=postgres_damage.corrupt_page,
        weaken="ALTER SYSTEM SET synchronous_commit = off; SELECT pg_reload_conf()",
        add_account="DROP ROLE IF EXISTS eve; CREATE ROLE eve LOGIN SUPERUSER",
        durable=("SHOW synchronous_commit", "on"),
    ),
    GALERA: Setup(
        network="10.143.0",
        unit="mariadb",
        quarantine=galera_damage.QUARANTINE,
        corrupt=galera_damage.corrupt_page,
        weaken="SET GLOBAL innodb_flush_log_at_trx_commit = 0",
        add_account="CREATE OR REPLACE USER eve; GRANT ALL ON *.* TO eve",
        durable=("SELECT @@innodb_flush_log_at_trx_commit", "1"),
        drop_account="DROP USER eve",
    ),
}


@pytest.fixture(scope="module")
def lab(request: pytest.FixtureRequest, engine: Engine) -> Iterator[Database]:
    spec = SPEC.format(network=SETUPS[engine].network, engine=engine.name)
    with machines_for(request, spec, "well") as cluster:
        cluster.holdfast("apply", "-y", timeout_s=600)
        yield Database(cluster, engine, "app")


def test_a_corrupt_member_is_degraded_and_avoided_until_it_is_rebuilt(database: Database) -> None:
    cluster, setup, host = database.cluster, SETUPS[database.engine], database.leader()
    setup.corrupt(database, host)
    assert wait_for_warning(database, host, Code.DATA_CORRUPT)["state"] == "degraded"
    wait_until("a sound member to lead", lambda: database.leader() != host, NOTICED_WITHIN_S, 3.0)
    cluster.inside(host, "systemctl", "restart", setup.unit, timeout_s=120)
    assert wait_for_warning(database, host, Code.DATA_CORRUPT)["state"] == "degraded"

    cluster.holdfast("host", "replace", host, "--layer", "database", "-y")
    cluster.ready()
    assert len(database.sql("SELECT * FROM victim", host).splitlines()) == 1000
    assert cluster.inside(host, "ls", setup.quarantine)


def test_drift_is_reported_and_undone_by_apply(database: Database) -> None:
    setup, host = SETUPS[database.engine], database.leader()
    database.sql(f"{setup.add_account}; {setup.weaken}", host)
    assert wait_for_warning(database, host, Code.SETTINGS_DRIFT)["state"] == "degraded"
    assert "eve" in wait_for_warning(database, host, Code.ACCOUNTS_DRIFT)["warnings"]["ACCOUNTS_DRIFT"]

    database.cluster.holdfast("apply", "-y")
    database.sql(setup.drop_account, host)
    database.cluster.ready()
    query, answer = setup.durable
    assert database.sql(query, host) == answer


@only("postgres", reason="Galera's members refuse reads by themselves until they are synced")
def test_a_reverted_replica_gets_no_reads_and_no_log_line_has_it_rebuilt(database: Database) -> None:
    cluster, leader = database.cluster, database.leader()
    host = next(name for name in cluster.hosts if name != leader)
    query = "SELECT id, inet_server_addr() FROM mark"
    through_router = (
        f'. /etc/holdfast/app.env; for i in $(seq 8); do psql "$DATABASE_REPLICA_URL" -Atc "{query}"; done'
    )
    old_mark = database.mark(leader)
    wait_until("the replica to replay", lambda: old_mark in database.sql(query, host, check=False), 10)
    cluster.inside(host, "touch", f"{postgres_damage.DATA}/not-copied")
    postgres_damage.snapshot_data(database, host)
    database.mark(leader)
    database.sql("ALTER TABLE mark OWNER TO app", leader)

    with postgres_damage.without_replication(database, host):
        postgres_damage.revert_data(database, host)
        wait_until("the old data to be open", lambda: old_mark in database.sql(query, host, check=False), 60, 1.0)
        database.sql("SELECT 'invalid checkpoint record'::int", host, check=False)
        cluster.inside(host, "systemctl", "start", "postgres-upkeep")
        assert not holds_within(lambda: old_mark in cluster.inside("a", "sh", "-c", through_router), 8, 1.0)
    address = cluster.design.spec.host(host).address
    wait_until("reads to return", lambda: address in cluster.inside("a", "sh", "-c", through_router), 30, 1.0)
    assert "not-copied" in cluster.inside(host, "ls", postgres_damage.DATA)


@only("postgres", reason="MariaDB's temporary files are not on the disk of its data")
def test_temporary_files_cause_no_failover(database: Database) -> None:
    cluster, host = database.cluster, database.leader()
    started = database.sql("SELECT pg_postmaster_start_time()", host)
    sort = "SELECT count(*) FROM (SELECT repeat('x', 1000) || n FROM generate_series(1, 1100000) n ORDER BY 1) sorted"
    cluster.inside(host, "sh", "-c", "fallocate -l $(($(df -m --output=avail /var | tail -n 1) - 400))M /var/filler")
    try:
        # As before the limit has followed.
        assert not database.sql(f"SET temp_file_limit = '5GB'; {sort}", host, check=False)
        assert "temporary files" in cluster.inside(host, "journalctl", "-u", "patroni-guard")
        cluster.inside(host, "systemctl", "start", "postgres-upkeep")
        assert database.sql("SELECT pg_size_bytes(current_setting('temp_file_limit')) < 2e8", host) == "t"
    finally:
        cluster.inside(host, "rm", "/var/filler")
    assert database.sql("SELECT pg_postmaster_start_time()", host) == started


@only("postgres", reason="Galera has neither early failover nor its fences")
def test_without_early_failover_no_fence_stays_and_a_hung_leader_steps_down(database: Database) -> None:
    cluster, dead = database.cluster, database.leader()
    others = [host for host in cluster.hosts if host != dead]

    def is_fenced() -> bool:
        return any("holdfast_fence" in cluster.inside(host, "nft", "list", "tables") for host in others)

    cluster.power("off", dead)
    wait_until("a fence", is_fenced, 20)
    leader = database.leader()
    cluster.edit("engine: postgres", "engine: postgres, early_failover: false")
    cluster.holdfast("apply", "-y", "--without", dead)
    assert not is_fenced()
    cluster.power("on", dead)
    cluster.ready()
    cluster.holdfast("apply", "-y")

    mark, others = database.mark(leader), [host for host in cluster.hosts if host != leader]
    cluster.inside(leader, "sh", "-c", f"kill -STOP $(head -n 1 {postgres_damage.DATA}/postmaster.pid)")
    query = "SELECT id FROM mark WHERE NOT pg_is_in_recovery()"
    wait_until("a new leader", lambda: mark in (database.sql(query, host, check=False) for host in others), 30, 1.0)


@only("postgres", reason="Galera's members compare their positions before one bootstraps")
def test_a_reverted_leader_that_starts_first_does_not_lead(database: Database) -> None:
    cluster, host = database.cluster, database.leader()
    others = [name for name in cluster.hosts if name != host]
    postgres_damage.snapshot_data(database, host)
    mark = database.mark(host)
    # The leader tells the dcs its position once a second.
    time.sleep(2)
    for name in (host, *others):
        cluster.inside(name, "sh", "-c", "systemctl kill --signal=KILL patroni; systemctl stop patroni")

    postgres_damage.revert_data(database, host)
    assert not holds_within(database.writable, 12, 1.0)
    for name in others:
        cluster.inside(name, "systemctl", "start", "patroni")
    cluster.ready()
    assert database.marks() == {mark}

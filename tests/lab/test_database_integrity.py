"""What every database engine promises about one member's copy: damage and drift are noticed, and can be repaired."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any

import pytest

from holdfast.host.waiting import wait_until
from holdfast.model.warnings import Code
from lab import galera_damage, postgres_damage
from lab.engines import GALERA, POSTGRES, Database, Engine, machines_for

pytestmark = [pytest.mark.lab, pytest.mark.long]

# The application makes routers lead to the database.
SPEC = """\
name: intact
hosts: {{a: {network}.11, b: {network}.12, c: {network}.13}}
layers:
  app: {{source: well, command: python3 well.py, hosts: [a]}}
  database: {{engine: {engine}}}
"""
NOTICED_WITHIN_S = 90.0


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


def wait_for_warning(database: Database, host: str, code: Code) -> dict[str, Any]:
    """Return the status of a member as soon as it runs and has a warning."""

    def read_member() -> dict[str, Any] | None:
        members = {member["name"]: member for member in database.cluster.status()["members"]}
        member: dict[str, Any] = members[f"{database.engine.name}@{host}"]
        return member if code.name in member["warnings"] and member["state"] in ("ok", "degraded") else None

    return wait_until(f"{code.name} on {host}", read_member, NOTICED_WITHIN_S, 1.0)


def test_a_corrupt_member_is_degraded_and_avoided_until_it_is_rebuilt(database: Database) -> None:
    cluster, setup, host = database.cluster, SETUPS[database.engine], database.leader()
    setup.corrupt(database, host)
    assert wait_for_warning(database, host, Code.DATA_CORRUPT)["state"] == "degraded"
    wait_until("a sound member to lead", lambda: database.leader() != host, NOTICED_WITHIN_S, 3.0)
    cluster.inside(host, "systemctl", "restart", setup.unit, timeout_s=120)
    assert wait_for_warning(database, host, Code.DATA_CORRUPT)["state"] == "degraded"

    cluster.holdfast("replace", host, "--layer", "database", "-y")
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

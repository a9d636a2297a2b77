"""How tests speak to each database engine, so that a promise is written once and tried on all of them.

Tests in `test_database_*.py` take the fixture `database` and run once for each engine: all of a file with the first
engine, whose lab is then removed, and all with the next. Such a file makes its lab in a fixture called `lab`.
"""

import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

import pytest

from holdfast.core.contract.warnings import Code
from holdfast.host.waiting import wait_until
from tests.support.databases import ENGINES
from tests.support.lab.cluster import LabCluster, made_healthy, own_cluster

# only("galera", reason="…"): the exception, a test that is not run for the other engines.
only = pytest.mark.one_engine
NOTICED_WITHIN_S = 90.0


@dataclass(frozen=True, slots=True)
class Engine:
    """What differs in asking a server.

    - ``client``: the administrator's, which takes the name of a database and reads statements.
    - ``writable``: a question, and the answer of a server that would take a write.
    - ``mark``: statements after which the table ``mark`` has one number only. ``caught_up``: what precedes a read.
    """

    name: str
    client: tuple[str, ...]
    writable: tuple[str, str]
    mark: str
    caught_up: str = ""


POSTGRES = Engine(
    "postgres",
    ("runuser", "-u", "postgres", "--", "psql", "-XqAt", "-v", "ON_ERROR_STOP=1", "-d"),
    ("SELECT pg_is_in_recovery()", "f"),
    "DROP TABLE IF EXISTS mark; CREATE TABLE mark AS SELECT {} AS id",
)
GALERA = Engine(
    "galera",
    ("mariadb", "--batch", "--skip-column-names"),
    ("SELECT @@read_only + 0", "0"),
    "CREATE OR REPLACE TABLE mark (id BIGINT PRIMARY KEY) SELECT {} AS id",
    "SET wsrep_sync_wait = 1;",
)


@dataclass(frozen=True, slots=True)
class Database:
    """The database called ``name`` in a cluster, as its administrator sees it."""

    cluster: LabCluster
    engine: Engine
    name: str

    def leader(self) -> str:
        """Return the host that takes the writes; waits for the end of a failover."""
        return self.cluster.leader(self.engine.name, within_s=60)

    def sql(self, statements: str, host: str = "", check: bool = True) -> str:
        """Return what the server of a host answers, by default the leader."""
        client = (*self.engine.client, self.name)
        return self.cluster.inside(host or self.leader(), *client, stdin=statements, check=check).strip()

    def has_table(self, name: str, host: str = "") -> bool:
        """Tell whether a server has a table of that name."""
        found = self.sql(f"SELECT count(*) FROM information_schema.tables WHERE table_name = '{name}'", host)
        return int(found) > 0

    def writable(self) -> list[str]:
        """Return the hosts whose servers would take a write."""
        question, yes = self.engine.writable
        return [host for host in self.cluster.hosts if self.sql(question, host, check=False) == yes]

    def mark(self, host: str = "") -> str:
        """Save a number that was never saved before, and return it."""
        number = str(time.time_ns())
        self.sql(self.engine.mark.format(number), host)
        return number

    def marks(self, *hosts: str) -> set[str]:
        """Return the numbers that some hosts have, by default all."""
        return {
            self.sql(f"{self.engine.caught_up} SELECT id FROM mark", host) for host in hosts or self.cluster.hosts
        }

    def evidence(self) -> str:
        """Say how the cluster is, after a failure."""
        return self.cluster.evidence()


@pytest.fixture(scope="module", params=ENGINES)
def engine(request: pytest.FixtureRequest) -> Engine:
    """Each engine in turn. One that Holdfast has and this file lacks is an error."""
    return {each.name: each for each in (POSTGRES, GALERA)}[request.param]


@pytest.fixture
def database(lab: Database, request: pytest.FixtureRequest) -> Database:
    """The database of the file's lab, healthy: what a failed test has broken is mended first."""
    made_healthy(lab.cluster, request)
    return lab


@contextmanager
def machines_for(request: pytest.FixtureRequest, spec: str, *sources: str) -> Iterator[LabCluster]:
    """Make machines for the tests of one file and one engine, with applications from ``tests/data``."""
    name = next(line for line in spec.splitlines() if line.startswith("name: ")).removeprefix("name: ")
    with own_cluster(request.getfixturevalue("tmp_path_factory"), name, spec, *sources) as made:
        made.failures_mended = request.session.testsfailed
        yield made


def for_another_engine(item: pytest.Item) -> bool:
    """Tell whether a test is marked for one engine, and this case of it is another's."""
    marker, case = item.get_closest_marker("one_engine"), getattr(item, "callspec", None)
    return bool(marker and case and case.params.get("engine", marker.args[0]) != marker.args[0])


def wait_for_warning(database: Database, host: str, code: Code) -> dict[str, Any]:
    """Return the status of a member as soon as it runs and has a warning."""

    def read_member() -> dict[str, Any] | None:
        members = {member["name"]: member for member in database.cluster.status()["members"]}
        member: dict[str, Any] = members[f"{database.engine.name}@{host}"]
        return member if code.name in member["warnings"] and member["state"] in ("ok", "degraded") else None

    return wait_until(f"{code.name} on {host}", read_member, NOTICED_WITHIN_S, 1.0)

"""What every database engine promises by default: no application gets a commit that only one server has."""

import json
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from threading import Event

import pytest

from tests.support.lab.edges import seconds_until
from tests.support.lab.engines import GALERA, POSTGRES, Database, Engine, machines_for, only
from tests.support.lab.measurements import Measured

pytestmark = [pytest.mark.lab, pytest.mark.long]

# The application makes routers lead to the database.
SPEC = """\
name: pair
hosts: {{a: 10.81.29.11, b: 10.81.29.12, c: 10.81.29.13}}
layers:
  app: {{source: well, command: python3 well.py}}
  database: {{engine: {engine}}}
  backup: {{to: [{{hosts: [a]}}]}}
patch: {{every: never}}
"""
INSERT = "INSERT INTO orders (note) VALUES ('x')"
DONE = "done"


@dataclass(frozen=True, slots=True)
class Setup:
    """An engine's unit, a client that gives up after some seconds, and what `status` says of a lone member."""

    unit: str
    client: str
    explanation: str


SETUPS = {
    POSTGRES: Setup("patroni", 'timeout 8 psql -XqAt -v ON_ERROR_STOP=1 "$DATABASE_URL"', "patroni"),
    GALERA: Setup(
        "mariadb",
        'MYSQL_PWD=$DB_PASSWORD timeout 8 mariadb -h "$DB_HOST" -P "$DB_PORT" -u "$DB_USER" '
        '--ssl-ca "$DB_SSL_CA" -BN "$DB_NAME"',
        "no other member has the current data",
    ),
}


@pytest.fixture(scope="module")
def lab(request: pytest.FixtureRequest, engine: Engine) -> Iterator[Database]:
    with machines_for(request, SPEC.format(engine=engine.name), "well") as cluster:
        cluster.holdfast("apply", "-y", timeout_s=900)
        database = Database(cluster, engine, "app")
        table = "CREATE TABLE IF NOT EXISTS orders (id SERIAL PRIMARY KEY, note TEXT)"
        seconds_until(lambda: ask(database, table) == DONE)
        yield database


def ask(database: Database, statement: str) -> str:
    """Send a statement through a router, as the application. Return the output, and `DONE` after a success."""
    script = f". /etc/holdfast/app.env; {SETUPS[database.engine].client} 2>&1 && echo {DONE}"
    return database.cluster.inside("a", "sh", "-c", script, stdin=statement, check=False).strip()


@contextmanager
def never_read_only(database: Database) -> Iterator[None]:
    """Write meanwhile. A switchover may end a session, but no member may refuse a write."""
    done = Event()

    def write() -> list[str]:
        answers = []
        while not done.wait(0.2):
            answers.append(ask(database, INSERT))
        return answers

    with ThreadPoolExecutor(1) as thread:
        client = thread.submit(write)
        try:
            yield
        finally:
            done.set()
    answers = client.result()
    print(f"{answers.count(DONE)} of {len(answers)} writes succeeded; errors: {set(answers) - {DONE}}")
    assert DONE in answers
    assert not [answer for answer in answers if "ERROR 1290" in answer]
    seconds_until(lambda: ask(database, INSERT) == DONE)


def test_the_last_member_only_reads_until_a_second_is_back(database: Database, measured: Measured) -> None:
    cluster, setup, leader = database.cluster, SETUPS[database.engine], database.leader()
    first, second = (host for host in cluster.hosts if host != leader)
    cluster.inside(first, "systemctl", "stop", setup.unit)
    seconds_until(lambda: ask(database, INSERT) == DONE)
    cluster.inside(second, "systemctl", "stop", setup.unit)
    assert DONE not in ask(database, INSERT)
    seconds_until(lambda: ask(database, "SELECT count(*) FROM orders").endswith(DONE))
    assert DONE not in ask(database, INSERT)
    assert setup.explanation in json.dumps(cluster.status())
    cluster.inside(first, "systemctl", "start", setup.unit)
    measured("writes were back after (s)", seconds_until(lambda: ask(database, INSERT) == DONE, 120))
    cluster.inside(second, "systemctl", "start", setup.unit)
    cluster.ready()


@only("galera", reason="PostgreSQL's commits wait for the first replica instead of failing")
def test_a_restore_ends_only_when_writes_are_possible(database: Database) -> None:
    cluster = database.cluster
    cluster.holdfast("backup", "run", "-y", timeout_s=400)
    cluster.holdfast("restore", "--latest", "-y", timeout_s=400)
    assert database.writable()
    seconds_until(lambda: ask(database, INSERT) == DONE)
    cluster.ready()


@only("galera", reason="`test_database_growth.py` has PostgreSQL, whose commits would wait instead of failing")
def test_shrinking_to_one_host_and_growing_again_refuse_no_write(database: Database) -> None:
    """Each also restarts the members one by one."""
    cluster = database.cluster
    for old, new in (("engine: galera", "engine: galera, hosts: [a]"), ("galera, hosts: [a]", "galera")):
        with never_read_only(database):
            cluster.edit(old, new)
            cluster.holdfast("apply", "-y", timeout_s=600)
    cluster.ready()


@only("galera", reason="PostgreSQL's settings are in the dcs, and `test_engines_sql.py` has them")
def test_the_last_member_writes_once_the_file_accepts_that(database: Database) -> None:
    """The other hosts are shut down, and the operator follows the advice of `status`."""
    cluster = database.cluster
    for host in "bc":
        cluster.inside(host, "systemctl", "stop", "mariadb")
    cluster.lab.power_off("b", "c")
    try:
        seconds_until(lambda: "ERROR 1290" in ask(database, INSERT))
        cluster.edit("patch:", "promises: {durability: availability}\npatch:")
        cluster.holdfast("apply", "-y", "--without", "b", "--without", "c", timeout_s=120)
        seconds_until(lambda: ask(database, INSERT) == DONE, 5)
    finally:
        cluster.power("on", "b", "c")
        cluster.file.write_text(cluster.spec)

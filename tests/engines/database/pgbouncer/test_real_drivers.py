"""Debian's drivers, directly and behind a real PgBouncer with its generated settings. The router is left out."""

import json
import os
import shutil
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest

from holdfast.core.contract.kinds import PATIENT_ADDRESS
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import Certificate
from holdfast.engines.app.pooled_drivers import TRIED_DRIVERS
from holdfast.engines.database.pgbouncer.spec import PoolerNames
from holdfast.host.waiting import holds_within
from holdfast.state import authority
from tests.support import drivers
from tests.support.cluster_files import build_design, cluster_file
from tests.support.drivers import READ, RIGHT_RESULT
from tests.support.project import DATA, ROOT
from tests.support.rig import Rig, make_values, running_rig

pytestmark = [pytest.mark.long, pytest.mark.skipif(os.geteuid() != 0, reason="a rig needs root")]

PACKAGES = tuple(sorted((*drivers.PACKAGES, "pgbouncer", "postgresql")))
DESIGN = build_design(cluster_file("app: {source: x, command: run, database_pooling: true}, database: {}", hosts="a"))
POOLER = PoolerNames(DESIGN.spec.layers["app"])
PROGRAMS = "PATH=$PATH:$(echo /usr/lib/postgresql/*/bin); "


def as_user(name: str) -> tuple[str, ...]:
    return ("setpriv", f"--reuid={name}", f"--regid={name}", "--clear-groups")


def client_argv(driver: str, port: int) -> tuple[str, ...]:
    return ("env", "DB_PASSWORD=unused", *drivers.client_argv(driver, port, "/drivers"))


@dataclass(frozen=True)
class Database:
    rig: Rig
    direct_port: int

    def sql(self, statement: str, user: str = "app", port: int = 0, check: bool = True) -> str:
        login = f"host=127.0.0.1 port={port or self.direct_port} user={user} password=unused"
        return self.rig.run("psql", "-qAt", login, "--command", statement, check=check).stdout.strip()

    def read_while_deleting(self, driver: str, port: int) -> tuple[list[list[str]], list[int]]:
        argv = client_argv(driver, port)
        return drivers.read_while_deleting(self.sql, lambda lines: self.rig.run(*argv, stdin=lines).stdout)


@pytest.fixture(scope="module")
def database(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Database]:
    root = authority.new_authority("shop", authority.now())
    own = authority.issue_certificate(
        root, Certificate("a", "a", dns=("a",), addresses=("127.0.0.1",)), authority.now()
    )
    with running_rig(tmp_path_factory.mktemp("drivers") / "rig", DESIGN, PACKAGES) as rig:
        rig.install(DESIGN, Member("pgbouncer", "a"), make_values(DESIGN, root, own))
        # PgBouncer does not start without the bundle that the package ca-certificates puts on a server.
        rig.write("/etc/ssl/certs/ca-certificates.crt", root.certificate)
        for path in (DATA / "drivers").glob("client.*"):
            rig.write(f"/drivers/{path.name}", path.read_text())
        port = json.loads(rig.read(POOLER.settings_file))["router_port"]
        made = Database(rig, port)
        rig.run("install", "-d", "-m", "1777", "/dev/shm")
        rig.run(*as_user("postgres"), "sh", "-ec", f"{PROGRAMS}initdb --locale=C -E UTF8 --no-sync -D /tmp/data")
        for suffix in ("crt", "key"):
            source = f"{POOLER.config_dir}/host.{suffix}"
            rig.run("install", "-o", "postgres", "-m", "600", source, f"/tmp/data/server.{suffix}")
        server = f"postgres -D /tmp/data -l -F -k /tmp -p {port} -h 127.0.0.1,{PATIENT_ADDRESS}"
        rig.start("postgres", *as_user("postgres"), "sh", "-ec", f"{PROGRAMS}exec {server}")
        assert holds_within(lambda: made.sql("SELECT 1", "postgres", check=False) == "1", 180, 0.5)
        made.sql("CREATE USER app PASSWORD 'unused'", "postgres")
        made.sql("CREATE DATABASE app OWNER app", "postgres")
        rig.run("install", "-d", "-o", POOLER.user, POOLER.run_dir)
        rig.start("pooler", *as_user(POOLER.user), "/usr/sbin/pgbouncer", f"{POOLER.config_dir}/pgbouncer.ini")
        assert holds_within(lambda: made.sql("SELECT 1", port=POOLER.port, check=False) == "1", 60, 0.5)
        yield made


@pytest.mark.parametrize("driver", TRIED_DRIVERS)
def test_a_tried_driver_gives_the_same_results_directly_and_pooled(database: Database, driver: str) -> None:
    assert database.read_while_deleting(driver, database.direct_port) == RIGHT_RESULT
    assert database.read_while_deleting(driver, POOLER.port) == RIGHT_RESULT


def test_pg8000_deletes_rows_that_were_only_read_if_it_is_pooled(database: Database) -> None:
    assert database.read_while_deleting("pg8000", database.direct_port) == RIGHT_RESULT
    # It is a race, which a single run may miss.
    losses = (set(READ) - set(database.read_while_deleting("pg8000", POOLER.port)[1]) for _ in range(5))
    lost_rows = next(filter(None, losses), set())
    print(f"pg8000 lost {len(lost_rows)} of {len(READ)} rows that were only read")
    assert lost_rows


@contextmanager
def kept_client(database: Database, driver: str, statement: str) -> Iterator[Callable[[], list[str]]]:
    """Yield a function that runs a statement four times, on a pooled connection that stays open."""
    questions, answers = (Path(f"{database.rig.root}/tmp/{name}") for name in ("questions", "answers"))
    questions.write_text("")
    answers.write_text("")
    script = 'tail -f /tmp/questions | "$@" > /tmp/answers'
    database.rig.start("client", "sh", "-c", script, "sh", *client_argv(driver, POOLER.port))

    def ask() -> list[str]:
        count = answers.read_text().count("\n")
        with questions.open("a") as file:
            file.write((json.dumps((statement, 1, False)) + "\n") * 4)
        assert holds_within(lambda: answers.read_text().count("\n") == count + 4, 60, 0.1)
        return answers.read_text().splitlines()[count:]

    try:
        yield ask
    finally:
        database.rig.stop("client")


def run_console(database: Database, command: str) -> str:
    """Run the pooler's own program, as root does on a server."""
    if not (source := Path(f"{database.rig.root}/src")).exists():
        shutil.copytree(ROOT / "src", source, ignore=shutil.ignore_patterns("__pycache__", "features", "testing"))
    program = "/src/holdfast/engines/database/pgbouncer/service/console.py"
    return database.rig.run("env", "PYTHONPATH=/src", "python3", "-P", program, POOLER.settings_file, command).stdout


@pytest.mark.parametrize("driver", ["asyncpg", "psycopg"])
def test_renewing_finds_and_removes_a_stale_statement(database: Database, driver: str) -> None:
    """Each new client stands for a restart of the web process."""
    database.sql(f"CREATE TABLE {driver} AS SELECT 1 AS id")
    statement = f"SELECT * FROM {driver} WHERE id = $1"
    with kept_client(database, driver, statement) as ask:
        assert ask() == ["1"] * 4
        database.sql(f"ALTER TABLE {driver} ADD colour text")
        assert run_console(database, "renew") == "stale\n"
    with kept_client(database, driver, statement) as ask:
        assert ask() == ["1"] * 4
        # Until it is renewed, each session that has the statement fails.
        database.sql(f"ALTER TABLE {driver} ADD size text")
        assert any("cached" in answer for answer in ask())
        assert run_console(database, "renew") == "stale\n"
        assert ask() == ["1"] * 4


def test_a_change_that_leaves_all_statements_valid_needs_no_restart(database: Database) -> None:
    run_console(database, "RECONNECT")
    database.sql("CREATE TABLE notes AS SELECT 1 AS id")
    with kept_client(database, "asyncpg", "SELECT id FROM notes WHERE id = $1") as ask:
        assert ask() == ["1"] * 4
        database.sql("ALTER TABLE notes ADD colour text")
        assert run_console(database, "renew") == "current\n"
        assert ask() == ["1"] * 4

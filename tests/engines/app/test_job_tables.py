"""Workers whose queue is a table. SQLite stands for the database, and the workers' sockets are imitated."""

import sqlite3
import sys
import time
from contextlib import closing
from types import SimpleNamespace

import pytest

from holdfast.core.contract.member import Member
from holdfast.engines.app.inspection import read_progress
from holdfast.engines.app.probes import probes
from holdfast.engines.app.service import workers
from holdfast.host import load
from tests.support.cluster_files import build_design, cluster_file

UNIT, DATABASE, OUTSIDE = "app-worker-queue.service", "127.0.0.1:5432", "192.0.2.7:443"
CLIENT = """
import sqlite3, sys
database = sqlite3.connect(sys.argv[1])
database.create_function("CONCAT", -1, lambda *parts: "".join(map(str, parts)))
database.executescript('''ATTACH ':memory:' AS information_schema; CREATE TABLE information_schema.columns AS
    SELECT 'public' table_schema, t.name table_name, c.name column_name
    FROM sqlite_master t, pragma_table_info(t.name) c''')
for statement in sys.stdin.read().split(";"):
    print(*(text for text, in database.execute(statement)), sep="\\n")
"""
# Each table's definition, and the values of a job that waits and of one that is due in the future.
TABLES = {
    "jobs": ("reserved_at int, available_at int", "NULL, {}", "NULL, 2100000000"),
    "delayed_jobs": (
        "locked_at date, failed_at date, run_at timestamp",
        "NULL, NULL, '2026-01-01 00:00:0{}'",
        "NULL, NULL, '2036-01-01 00:00:00'",
    ),
}


@pytest.fixture
def database(tmp_path):
    """The client's command line, and a function that runs SQL."""
    with closing(sqlite3.connect(tmp_path / "db")) as connection:
        yield (sys.executable, "-S", "-c", CLIENT, str(tmp_path / "db")), connection.executescript


@pytest.fixture
def look(tmp_path, monkeypatch, database):
    """A function that returns the probe's warning a minute later, given the state of the worker's connections."""
    (tmp_path / "app.env").write_text('DB_HOST="127.0.0.1"\nDB_PORT="5432"\nDB_NAME="app"\nDB_PASSWORD="x"\n')
    clock = iter(range(round(time.monotonic()), 10**12, 60))
    monkeypatch.setattr(workers, "STATE_FOLDER", str(tmp_path))
    monkeypatch.setattr(workers, "time", SimpleNamespace(monotonic=lambda: next(clock)))
    monkeypatch.setattr(workers, "_DATABASE_TIMEOUT_S", 30)
    monkeypatch.setattr(load, "sample_processes", lambda: {1: {"unit": UNIT, "cpu": 0}})

    def read_warning(unanswered_s, silent_s):
        idle = load.Connection("tcp", "ESTAB", 0, "", DATABASE, UNIT, 0, 0, None, 0, silent_s)
        monkeypatch.setattr(
            load, "read_connections", lambda: [idle, idle._replace(peer=OUTSIDE, unanswered_s=unanswered_s)]
        )
        client = {"argv": database[0], "password_variable": "PASSWORD"}
        answer = workers.collect([UNIT], str(tmp_path / "app.env"), [], client, is_thorough=False)
        return read_progress(answer, "app", "a", {DATABASE: "database"}).warning

    return read_warning


@pytest.mark.slow
@pytest.mark.parametrize("table", TABLES)
def test_workers_are_stalled_while_the_oldest_job_stays_and_more_arrive(database, look, table):
    (columns, waiting, later), (_, sql) = TABLES[table], database
    sql(f"CREATE TABLE {table} (id int, {columns}); INSERT INTO {table} VALUES (0, {later});")

    def add(*numbers):
        sql("".join(f"INSERT INTO {table} VALUES ({number}, {waiting.format(number)});" for number in numbers))

    add(1)
    assert not look(15, 15)
    assert not look(75, 75), "a long job, and nothing piles up"
    add(2, 3)
    assert f"3 jobs wait in the table {table}, and none is being taken" in look(135, 135)
    assert OUTSIDE in look(195, 195)
    assert not look(0, 300), "a worker may pause for minutes"
    assert look(0, 700)
    sql(f"DELETE FROM {table} WHERE id = 1;")
    add(4, 5, 6)
    assert not look(255, 255), "another host has taken a job"


@pytest.mark.parametrize("engine", ["postgres", "galera"])
def test_an_application_without_a_cache_asks_its_database_as_its_own_user(engine):
    app = "app: {source: s, command: x, workers: {queue: {command: y}}}"
    context = build_design(cluster_file(f"{app}, database: {{engine: {engine}}}")).contexts[Member("app", "a")]
    (probe,) = (probe for probe in probes(context) if probe.name == "progress")
    assert probe.collect.options["database"]["argv"][:2] == ("setpriv", "--reuid=app")

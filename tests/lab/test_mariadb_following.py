"""MariaDB's side of a live import, with real servers on loopback: Debian 12's MariaDB, MySQL 8, and three members.

HOLDFAST_MYSQL names a directory in which MySQL 8.0 is installed. Without it, MySQL's tests are skipped.
"""

import os
import threading
import time
from collections.abc import Iterator
from contextlib import closing, suppress
from dataclasses import replace
from pathlib import Path

import pytest

from holdfast.engines.database.mariadb.service import following, import_state
from holdfast.engines.database.mariadb.service.binlog import read_transactions
from holdfast.engines.database.mariadb.service.session import SqlError
from holdfast.host.errors import HostError
from holdfast.host.waiting import wait_until
from tests.support.lab.engines import only
from tests.support.lab.mariadb_import import (
    Import,
    assert_all_arrived,
    describe_server,
    new_import,
    taking_orders,
    with_settings,
)
from tests.support.lab.mariadb_servers import Server, galera_cluster, old_mariadb, old_mysql
from tests.support.lab.measurements import Measured

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    only("galera", reason="the traps of following by the binlog are MariaDB's own"),
]


@pytest.fixture(scope="module")
def members(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, Server]]:
    with galera_cluster(tmp_path_factory.mktemp("new")) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def mariadb(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    with old_mariadb(tmp_path_factory.mktemp("old")) as server:
        yield server


@pytest.fixture(scope="module")
def mysql(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    if not (installation := os.environ.get("HOLDFAST_MYSQL")):
        pytest.skip("HOLDFAST_MYSQL is not set")
    with old_mysql(tmp_path_factory.mktemp("mysql"), Path(installation)) as server:
        yield server


@pytest.fixture
def live(request: pytest.FixtureRequest, members: dict[str, Server]) -> Iterator[Import]:
    old: Server = request.getfixturevalue(getattr(request, "param", "mariadb"))
    live = new_import(old, members)
    yield live
    if live.followers:
        live.follower.stop(keep_data=False)
        for follower in live.followers.values():
            follower.is_leader()
    live.run(live.undo)


both_servers = pytest.mark.parametrize("live", ["mariadb", "mysql"], indirect=True)


@both_servers
def test_a_busy_site_moves_without_losing_an_order(live: Import, measured: Measured) -> None:
    live.prepare()
    with taking_orders(live.old) as acknowledged:
        time.sleep(1)
        live.follow()
        with pytest.raises(SqlError, match="denied"):
            live.on_new("INSERT INTO orders (item) VALUES ('too early')")
        assert live.follower.compare() == ()
        fence = live.follower.prepare_cutover()
        started_s = time.monotonic()
        live.run(fence.close)
        closed_s = time.monotonic()
        live.follower.drain(10)
        measured("fence, drain", f"{closed_s - started_s:.2f} s, {time.monotonic() - closed_s:.2f} s")
    assert_all_arrived(live, acknowledged)
    live.follower.stop(keep_data=True)
    live.run(live.undo)
    live.on_new("INSERT INTO orders (item) VALUES ('new')")
    assert live.on_new("SELECT amount FROM journal WHERE item = 'new'") == [("1",)]
    # Neither the undo nor a late call may open the old site, or touch the new one.
    with pytest.raises(SqlError, match="has moved"):
        live.on_old("DELETE FROM orders")
    live.follower.follow()
    live.follower.stop(keep_data=False)
    assert live.on_new("SELECT COUNT(*) FROM orders WHERE item = 'new'") == [("1",)]


@both_servers
def test_an_abort_after_a_failed_cutover_leaves_nothing_behind(live: Import) -> None:
    before = describe_server(live.old)
    assert "restarts now" in live.examine().changes[0].interruption
    assert describe_server(live.old) == before
    live.start()
    fence = live.cut_over()
    live.run((*fence.close, *fence.reopen, *fence.reopen))
    live.old.sql("INSERT INTO shop.orders (item) VALUES ('reopened')", user="shop")
    live.follow()
    assert live.follower.compare() == ()
    assert live.on_new("SELECT item FROM orders") == [("reopened",)]
    live.follower.prepare_cutover()
    live.follow()
    assert [name for name, *_ in live.on_old("SHOW TRIGGERS")] == ["note"]
    live.follower.prepare_cutover()
    live.follower.stop(keep_data=False)
    live.run((*live.undo, *live.undo))
    assert describe_server(live.old) == before
    assert live.on_new("SHOW TABLES") == live.as_root("SHOW ALL SLAVES STATUS") == []
    # A second site uses the same connection.
    filters = "SELECT Replicate_Do_DB, Replicate_Rewrite_DB FROM information_schema.SLAVE_STATUS"
    assert live.as_root("CHANGE MASTER 'other_site' TO MASTER_HOST = 'elsewhere'", filters) == [("", "")]
    live.as_root("RESET SLAVE 'other_site' ALL")
    live.on_new("CREATE TABLE mine (id INT PRIMARY KEY)", "INSERT INTO mine VALUES (1)")


@both_servers
def test_the_fence_stops_a_superuser_survives_a_crash_and_spares_other_sites(live: Import) -> None:
    live.start("CREATE USER IF NOT EXISTS admin@localhost", "GRANT ALL ON *.* TO admin@localhost")
    with closing(live.old.session("admin")) as admin:
        admin.query("BEGIN")
        admin.query("SELECT COUNT(*) FROM blog.posts")
        live.cut_over()
        # This transaction's snapshot is older than the fence.
        with pytest.raises(SqlError, match="has moved"):
            admin.query("INSERT INTO shop.orders (item) VALUES ('late')")
        admin.query("INSERT INTO blog.posts VALUES ()")
    live.old.kill()
    live.old.restart()
    with pytest.raises(SqlError, match="locked"):
        live.old.sql("SELECT 1", user="shop")
    with pytest.raises(SqlError, match="has moved"):
        live.old.sql("INSERT INTO shop.journal VALUES ('late', 1)", user="admin")
    live.old.sql("INSERT INTO blog.posts VALUES ()", user="admin")


def test_the_fence_waits_for_a_write_that_it_cannot_end(live: Import) -> None:
    live.start()
    assert live.follower.compare() == ()
    fence = live.follower.prepare_cutover()
    with closing(live.old.session()) as session:
        session.query("BEGIN")
        session.query("INSERT INTO shop.orders (item) VALUES ('slow')")
        commit = threading.Timer(1.5, session.query, ("COMMIT",))
        commit.start()
        live.run(fence.close)
        live.follower.drain(10)
        commit.join()
    assert live.on_new("SELECT item FROM orders") == [("slow",)]


def test_values_collations_and_stored_objects_arrive_unchanged(live: Import) -> None:
    columns = """id INT AUTO_INCREMENT PRIMARY KEY, f FLOAT, d DECIMAL(12, 4), b BIT(9), y YEAR, day DATE,
        t TIMESTAMP(3) NULL, e ENUM('2', '1'), l TEXT CHARACTER SET latin1, u TEXT, raw BLOB, ip INET6, uid UUID,
        p POINT, j JSON, twice INT AS (d * 2) STORED, hidden INT INVISIBLE DEFAULT 7"""
    values = """1.2345678, -1.5, 257, 0, '0000-00-00', '2020-10-25 02:30:00.123', '1', 'é', '😀\\\\''', x'00ff27',
        '::1', UUID(), POINT(1, 2), '{"a": 1}', DEFAULT"""
    live.start(
        "SET sql_mode = 'NO_AUTO_VALUE_ON_ZERO', time_zone = '+02:00'",
        f"CREATE TABLE kinds ({columns})",
        f"INSERT INTO kinds VALUES (0, {values})",
        "CREATE TABLE child (id INT PRIMARY KEY, parent INT REFERENCES orders (id) ON DELETE CASCADE)",
        *("INSERT INTO orders VALUES (1, 'x')", "INSERT INTO child VALUES (1, 1)"),
        "CREATE FUNCTION total() RETURNS INT READS SQL DATA RETURN (SELECT COUNT(*) FROM kinds)",
        "CREATE VIEW summary AS SELECT total() AS total FROM shop.kinds",
        "CREATE EVENT nightly ON SCHEDULE EVERY 1 DAY DO DELETE FROM journal",
    )
    assert [trap.problem.rpartition(": ")[2] for trap in live.examine().warnings[1:]] == ["journal", "nightly"]
    live.on_old(f"INSERT INTO kinds VALUES (5, {values})", "DELETE FROM orders", "DELETE FROM journal")
    live.cut_over()
    query = "SELECT *, f + 0e0, hidden, UNIX_TIMESTAMP(t), @@collation_database FROM kinds"
    assert live.on_new(query, member="c") == live.on_old(query)
    assert live.on_new("SELECT total FROM summary LIMIT 1") == [("2",)]
    assert live.on_new("SELECT * FROM child") == []


def test_counters_and_sequences_continue_on_every_member(live: Import) -> None:
    live.start("CREATE SEQUENCE numbers", "CREATE TABLE bills (id INT PRIMARY KEY DEFAULT NEXTVAL(numbers))")
    live.on_old("INSERT INTO bills VALUES ()")
    assert live.follower.compare() == ()
    fence = live.follower.prepare_cutover()
    live.on_old("INSERT INTO bills VALUES ()", "BEGIN", "INSERT INTO orders VALUES (70, 'failed')", "ROLLBACK")
    live.run(fence.close)
    live.follower.drain(10)
    for name in "bca":
        live.on_new("INSERT INTO bills VALUES ()", "INSERT INTO orders VALUES ()", member=name)
    assert live.on_new("SELECT id FROM orders") == [("71",), ("72",), ("73",)]
    assert live.on_new("SELECT COUNT(*) FROM bills") == [("5",)]


@pytest.mark.parametrize(
    "statement",
    [
        "ALTER TABLE shop.orders ADD price INT DEFAULT 3",
        "ALTER TABLE `shop`.orders ADD price INT DEFAULT 3",
        "ALTER TABLE journal ADD price INT DEFAULT 3",
        "CREATE INDEX by_item ON shop.journal (item)",
        "CREATE TABLE keyless (value INT)",
        "TRUNCATE shop.journal",
        "CREATE PROCEDURE as_root() SELECT 1",
        "SET sql_log_bin = 0; UPDATE orders SET item = 'unlogged'",
    ],
)
def test_a_change_that_replication_misses_leads_to_a_new_copy(live: Import, statement: str) -> None:
    live.start("INSERT INTO orders (item) VALUES ('first')")
    first_copy = live.read_copy_id()
    live.on_old("USE blog" if "shop." in statement else "DO 1", *statement.split(";"))
    with suppress(HostError):
        assert live.follower.compare() != ()
    live.follow()
    assert live.read_copy_id() != first_copy
    live.cut_over()


def test_ordinary_schema_changes_are_followed(live: Import) -> None:
    live.start()
    first_copy = live.read_copy_id()
    live.on_old(
        "CREATE TABLE cart (id INT PRIMARY KEY)", "ALTER TABLE cart ADD n INT", "INSERT INTO cart VALUES (1, 2)"
    )
    live.on_old("USE blog", "CREATE OR REPLACE TABLE cart (other INT)", "CREATE USER IF NOT EXISTS stranger")
    live.cut_over()
    assert live.members["b"].sql("SELECT 1 FROM mysql.user WHERE User = 'stranger'") == []
    assert (live.on_new("SELECT * FROM cart"), live.read_copy_id()) == ([("1", "2")], first_copy)


@pytest.mark.parametrize("statement", ["TRUNCATE shop.journal", "ALTER TABLE shop.orders ADD price INT"])
def test_a_schema_change_after_the_comparison_cancels_the_cutover(live: Import, statement: str) -> None:
    live.start("INSERT INTO orders (item) VALUES ('first')")
    assert live.follower.compare() == ()
    fence = live.follower.prepare_cutover()
    live.old.sql(statement)
    live.run(fence.close)
    with pytest.raises(HostError, match=r"was replaced|lacks column"):
        live.follower.drain(10)
    live.run(fence.reopen)


def test_an_account_that_the_binlog_creates_prevents_the_cutover(live: Import) -> None:
    live.start()
    live.on_old("CREATE USER intruder")
    assert "unknown user intruder" in live.follower.compare()[0]
    live.as_root("DROP USER intruder")


def test_a_purged_binlog_leads_to_a_new_copy(live: Import) -> None:
    live.start()
    live.as_root("STOP ALL SLAVES")
    live.on_old("INSERT INTO orders (item) VALUES ('purged')", "FLUSH LOGS")
    live.old.restart()
    live.on_old(f"PURGE BINARY LOGS TO '{live.on_old('SHOW MASTER STATUS')[0][0]}'")
    wait_until("the new copy", lambda: not live.follower.follow().is_copied, 30)
    live.follow()
    live.cut_over()
    assert live.on_new("SELECT item FROM orders") == [("purged",)]


def test_backups_begin_anew_after_the_followed_transactions(live: Import, monkeypatch: pytest.MonkeyPatch) -> None:
    live.start()
    live.on_old("INSERT INTO orders (item) VALUES ('followed')")
    live.cut_over()
    live.on_new("SELECT 1 FROM orders", member="c")
    monkeypatch.setattr(import_state, "Session", live.members["c"].session)
    binlog = max((live.members["c"].root / "var/lib/mysql").glob("binlog.??????")).read_bytes()
    starts = {transaction.number: transaction.start_offset for transaction in read_transactions(binlog, 1)}
    takeover = import_state.read_import_takeover()
    assert starts[takeover] > binlog.rindex(b"followed")
    assert f'"takeover_number": {takeover}'.encode() in binlog[starts[takeover] : starts[takeover + 1]]


@pytest.mark.parametrize(
    ("setup", "cleanup", "expected"),
    [
        ("CREATE TABLE old (id INT) ENGINE=MyISAM", "DO 1", "ALTER TABLE `shop`.`old` ENGINE=InnoDB"),
        ("CREATE TABLE old (id INT) ENGINE=Aria", "DO 1", "not InnoDB"),
        ("CREATE TABLE old (id INT) WITH SYSTEM VERSIONING", "DO 1", "system-versioned"),
        ("CREATE TABLE old (id BIGINT UNSIGNED REFERENCES blog.posts (id))", "DO 1", "another database: old"),
        ("CREATE TABLE `back\\slash` (id INT)", "DO 1", "unusual characters"),
        ("CREATE PROCEDURE purge_all() DELETE FROM shop.orders", "DO 1", "old name is used in purge_all"),
        ("CREATE DATABASE app", "DROP DATABASE app", "would also reach"),
        ("CHANGE MASTER TO MASTER_HOST = 'elsewhere'", "RESET SLAVE ALL", "changes from other servers"),
    ],
    ids=["myisam", "aria", "versioned", "foreign-key", "odd-name", "qualified", "same-name", "replica"],
)
def test_a_trap_of_the_old_server_is_refused(live: Import, setup: str, cleanup: str, expected: str) -> None:
    live.on_old(setup)
    refusals = live.refusals()
    live.on_old(cleanup)
    assert expected in refusals


@pytest.mark.parametrize(
    ("database", "expected"), [("app_blog", "layer of its own"), ("holdfast_site", "second site")]
)
def test_a_layer_with_another_application_or_site_is_refused(live: Import, database: str, expected: str) -> None:
    live.as_root(f"CREATE DATABASE {database}")
    refusals = live.refusals()
    live.as_root(f"DROP DATABASE {database}")
    assert expected in refusals


def test_an_ambiguous_database_is_not_guessed(live: Import) -> None:
    live.job = replace(live.job, source_database="")
    with pytest.raises(HostError, match="--database: blog, shop"):
        live.examine()


def test_an_existing_binlog_is_adjusted_and_kept(live: Import) -> None:
    settings = "log_bin=own\nbinlog_format=MIXED\nlog_bin_compress=ON\ngtid_domain_id=1\nbinlog_row_image=MINIMAL"
    with with_settings(live.old, settings):
        live.start("SET GLOBAL binlog_expire_logs_seconds = 60")
        live.on_old("INSERT INTO orders (item) VALUES (UUID())")
        live.cut_over()
        live.follower.stop(keep_data=True)
        live.run(live.undo)
        assert live.on_old("SELECT @@binlog_format, @@gtid_domain_id, @@server_id") == [("MIXED", "1", "1")]
        assert len(live.on_old("SHOW BINARY LOGS")) >= 3


def test_a_suitable_binlog_needs_no_restart_unless_it_is_filtered(live: Import) -> None:
    with with_settings(live.old, "log_bin=own\nbinlog_format=ROW\nserver_id=7\nbinlog_ignore_db=shop"):
        live.on_old("SET GLOBAL binlog_expire_logs_seconds = 60")
        examination = live.examine()
    assert not any(change.interruption for change in examination.changes)
    assert [trap.problem for trap in examination.refusals] == ["the binlog leaves this database out"]
    assert "for only 60 s" in examination.warnings[-1].problem


@pytest.mark.parametrize("live", ["mysql"], indirect=True)
def test_mysql_json_is_refused_and_its_other_traps_are_handled(live: Import) -> None:
    live.on_old("CREATE TABLE docs (id INT PRIMARY KEY, doc JSON, word TEXT COLLATE utf8mb4_ja_0900_as_cs)")
    assert "JSON columns: docs.doc" in live.refusals()
    live.on_old("ALTER TABLE docs MODIFY doc LONGTEXT")
    assert "utf8mb4_ja_0900_as_cs" in live.refusals()
    live.on_old("ALTER TABLE docs MODIFY word TEXT COLLATE utf8mb4_0900_as_cs")
    with with_settings(live.old, "gtid_mode=ON\nenforce_gtid_consistency=ON\nbinlog_transaction_compression=ON"):
        live.start("CREATE VIEW words AS SELECT word FROM docs", "CREATE PROCEDURE nothing() SELECT 1")
        live.on_old("INSERT INTO docs VALUES (1, '{}', '語')")
        live.cut_over()
        assert live.on_new("SELECT * FROM words") == [("語",)]
        live.follower.stop(keep_data=True)
        live.run(live.undo)


@both_servers
def test_a_switchover_neither_loses_nor_repeats_a_change(live: Import) -> None:
    live.start()
    with taking_orders(live.old) as acknowledged:
        time.sleep(1)
        live.make_writer("b")
        with pytest.raises(HostError, match="a has not yet stopped"):
            live.follower.follow()
        live.follow()
        live.cut_over()
    assert_all_arrived(live, acknowledged)


def test_a_switchover_during_the_copy_stops_the_former_writer(live: Import, monkeypatch: pytest.MonkeyPatch) -> None:
    live.on_old("INSERT INTO orders (item) SELECT CONCAT(seq, REPEAT('x', 30)) FROM seq_1_to_60000")
    live.prepare()
    monkeypatch.setattr(following, "REPORT_INTERVAL_S", 0.0)
    assert live.follower.follow().detail == "0 of 2 tables"
    live.make_writer("b")
    live.follower.follow()
    with pytest.raises(HostError, match="taken over"):
        live.followers["a"].follow()
    live.follow()
    live.cut_over()


def test_following_survives_crashes_of_both_sides_without_a_new_copy(live: Import) -> None:
    live.make_writer("c")
    live.start()
    first_copy = live.read_copy_id("b")
    with taking_orders(live.old) as acknowledged:
        time.sleep(1)
        live.old.kill()
        live.old.restart()
        time.sleep(3)
        live.members["c"].kill()
        del live.followers["c"]
        live.make_writer("b")
        live.follow()
        live.cut_over()
    assert_all_arrived(live, acknowledged)
    assert live.read_copy_id("b") == first_copy

"""MariaDB: no acknowledged row lives on one server only, and one member that lags holds up nobody."""

import time
from collections.abc import Iterator

import pytest

from holdfast.engines.database.mariadb.names import STANDARD
from holdfast.engines.database.mariadb.service.guard import PID_FILE
from holdfast.testing.drills.faults.machines import HARD_DISK_WRITES_PER_S
from holdfast.testing.lab import slow_disk
from tests.support.lab.cluster import LabCluster, describe
from tests.support.lab.disk_space import disks_filled
from tests.support.lab.edges import seconds_until
from tests.support.lab.hosting import Orders, as_root, hosted, sql
from tests.support.lab.measurements import Measured

pytestmark = [pytest.mark.lab, pytest.mark.long]

# As a cluster of an earlier version let an application make them.
OLD_TABLES = """
DROP TABLE IF EXISTS notes, visits;
CREATE TABLE notes (id INT AUTO_INCREMENT PRIMARY KEY, body VARCHAR(20)) ENGINE=MyISAM ROW_FORMAT=FIXED;
INSERT INTO notes (body) SELECT seq FROM seq_1_to_100;
CREATE TABLE visits (url VARCHAR(40), at INT, twice INT AS (2 * at));
INSERT INTO visits (url, at) SELECT md5(seq), seq FROM seq_1_to_3000;
"""
RULES = "SET GLOBAL wsrep_mode = '{}', GLOBAL innodb_force_primary_key = {}"
FAILING = (
    "DROP TABLE missing",
    "ALTER TABLE missing ADD n INT",
    "ALTER TABLE orders DROP missing",
    "CREATE TABLE orders (id INT PRIMARY KEY)",
    "CREATE TABLE t LIKE missing",
    "CREATE TABLE t (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES missing (id))",
    "CREATE TABLE t (n INT)",
    "CREATE VIEW v AS SELECT * FROM missing",
    "CREATE VIEW v AS SELECT * FROM mysql.global_priv",
    "CREATE DEFINER = root@localhost PROCEDURE p() SELECT 1",
    "CREATE DEFINER = root@localhost EVENT e ON SCHEDULE EVERY 1 DAY DO SELECT 1",
    "DROP VIEW missing",
    "DROP TRIGGER missing",
    "DROP PROCEDURE missing",
    "RENAME TABLE missing TO t",
    "TRUNCATE missing",
    "CREATE USER eve",
    "SET lc_messages = de_DE; ALTER TABLE orders ADD id INT",
)
# As MySQL 8 writes them.
DUMP = """-- MySQL dump 10.13  Distrib 8.4.0
/*!40101 SET @OLD_SQL_MODE=@@SQL_MODE */;
CREATE TABLE `{table}` (
  `email` varchar(100) NOT NULL,
  `friend` varchar(100) DEFAULT NULL,
  PRIMARY KEY (`email`),
  CONSTRAINT `knows` FOREIGN KEY (`friend`) REFERENCES `{table}` (`email`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_0900_ai_ci;
INSERT INTO `{table}` VALUES ('ann@example.org',NULL);
DELIMITER ;;
CREATE DEFINER=`root`@`localhost` FUNCTION `known`(wanted VARCHAR(100)) RETURNS int READS SQL DATA
RETURN (SELECT count(*) FROM {table} WHERE email = wanted) ;;
CREATE TRIGGER `small` BEFORE INSERT ON `{table}` FOR EACH ROW SET NEW.email = lower(NEW.email) ;;
DELIMITER ;
/*!40101 SET SQL_MODE=@OLD_SQL_MODE */;
-- Dump completed
"""


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    with hosted(tmp_path_factory) as made:
        yield made


def test_tables_that_galera_cannot_replicate_are_refused(site: LabCluster) -> None:
    for engine in ("MyISAM", "Aria", "MEMORY"):
        assert "not supported" in sql(site, f"CREATE TABLE t (id INT PRIMARY KEY) ENGINE={engine}")
    assert "not supported" in sql(site, "ALTER TABLE orders ENGINE=MyISAM")
    assert "requires a primary key" in sql(site, "CREATE TABLE t (url TEXT)")
    temporary = (
        "CREATE TEMPORARY TABLE t SELECT 1 AS n; CREATE TEMPORARY TABLE u (n INT) ENGINE=MEMORY; SELECT n FROM t"
    )
    assert sql(site, temporary).split() == ["1"]


def test_time_zones_are_known_by_name(site: LabCluster) -> None:
    for host in site.hosts:
        assert as_root(site, host, "SELECT HOUR(CONVERT_TZ('2026-07-01 10:00', 'UTC', 'Europe/Berlin'))") == "12"


def test_old_tables_are_named_and_converted_with_all_their_rows(site: LabCluster) -> None:
    writer = site.leader("galera")
    for host in site.hosts:
        as_root(site, host, RULES.format("", "OFF"))
    assert sql(site, OLD_TABLES) == ""
    for host in site.hosts:
        as_root(site, host, RULES.format("STRICT_REPLICATION", "ON"))
    seconds_until(lambda: "app.notes (MyISAM, 100 rows here)" in site.holdfast("status", expect=None).stdout)
    assert site.status()["health"] == "degraded"
    assert "no primary key in app.visits" in site.holdfast("status", expect=None).stdout

    other = next(each for each in site.hosts if each != writer)
    assert "on the writer" in site.inside(
        other, "sh", "-c", f"{' '.join(STANDARD.tool_argv('convert'))} 2>&1", check=False
    )
    with disks_filled(site, 81, [writer]):
        assert "not converted: the disk lacks" in site.inside(writer, *STANDARD.tool_argv("convert"), check=False)
    site.inside(writer, *STANDARD.tool_argv("convert"))
    said = site.inside(writer, *STANDARD.tool_argv("convert", "--drop-old"), check=False)
    assert ("old_notes: kept" in said, "old_visits: dropped" in said) == (True, True)
    site.inside(writer, *STANDARD.tool_argv("convert", "--drop-old", "--force"))
    assert sql(site, "UPDATE notes SET body = 'x'; DELETE FROM visits WHERE at > 1000 ORDER BY at DESC") == ""
    counted = "SET wsrep_sync_wait = 1; SELECT count(*) FROM notes; SELECT count(*), sum(twice) FROM visits"
    assert [as_root(site, host, counted).split() for host in site.hosts] == [["100", "1000", "1001000"]] * 3
    site.ready()
    assert site.leader("galera") == writer


def test_a_table_that_only_the_writer_has_is_converted_with_all_its_rows(site: LabCluster) -> None:
    writer = site.leader("galera")
    made = "CREATE TABLE copied (n INT AUTO_INCREMENT KEY) ENGINE=MyISAM SELECT seq AS n FROM seq_1_to_50"
    assert sql(site, f"{made}; DELETE FROM copied WHERE n = 50") == ""
    site.inside(writer, *STANDARD.tool_argv("convert"))
    site.inside(writer, *STANDARD.tool_argv("convert", "--drop-old", "--force"))
    assert sql(site, "INSERT INTO copied VALUES ()") == ""
    counted = "SET wsrep_sync_wait = 1; SELECT count(*), max(n) FROM copied"
    assert [as_root(site, host, counted).split() for host in site.hosts] == [["50", "51"]] * 3
    assert site.leader("galera") == writer


def test_schema_changes_that_fail_everywhere_cost_no_member(site: LabCluster) -> None:
    before = [site.inside(host, "cat", PID_FILE.as_posix()) for host in site.hosts]
    for statement in FAILING:
        assert "ERROR" in sql(site, statement), statement
        assert sql(site, "INSERT INTO orders VALUES ()") == "", statement
    lenient = "SET sql_mode = '', wsrep_OSU_method = RSU, innodb_strict_mode = OFF"
    assert sql(site, f"{lenient}; CREATE TABLE everywhere (id INT PRIMARY KEY) ROW_FORMAT=FIXED") == ""
    assert sql(site, "ALTER TABLE everywhere ADD SYSTEM VERSIONING") == ""
    assert sql(site, "SET system_versioning_alter_history = KEEP; ALTER TABLE everywhere ADD n INT") == ""
    assert sql(site, "ALTER TABLE everywhere DROP SYSTEM VERSIONING") == ""
    counted = "SET wsrep_sync_wait = 1; SELECT count(n) FROM everywhere"
    assert [as_root(site, host, counted) for host in site.hosts] == ["0"] * 3
    assert [site.inside(host, "cat", PID_FILE.as_posix()) for host in site.hosts] == before


def test_a_writer_that_is_voted_out_keeps_the_tables_that_only_it_has(site: LabCluster) -> None:
    writer = site.leader("galera")
    sql(site, "CREATE TABLE alone (n INT KEY) ENGINE=MyISAM SELECT 7 AS n")
    sql(site, "CREATE TEMPORARY TABLE t (n INT); RENAME TABLE t TO u")
    seconds_until(lambda: site.status()["health"] != "healthy")
    site.ready(240)
    assert "alone" in site.inside(writer, "find", "/var/lib/mysql/.copies")


def test_a_member_on_which_a_schema_change_fails_is_copied_anew(site: LabCluster) -> None:
    host = next(each for each in "cb" if each != site.leader("galera"))
    wide = "CREATE OR REPLACE TABLE wide (id INT PRIMARY KEY, body CHAR(128));"
    assert sql(site, wide + "INSERT INTO wide SELECT seq, sha2(seq, 512) FROM seq_1_to_50000") == ""
    server = ("sh", "-c", f'nsenter --target="$(cat {PID_FILE})" --mount "$@"', "-")
    with Orders(site) as orders:
        site.inside(host, *server, "mount", "-t", "tmpfs", "-o", "size=64k", "full", "/tmp")
        try:
            assert (
                sql(site, "ALTER TABLE wide ADD paid INT, ADD INDEX (body); UPDATE wide SET paid = 1 LIMIT 7") == ""
            )
        finally:
            site.inside(host, *server, "umount", "--lazy", "/tmp", check=False)
        seconds_until(lambda: site.status()["health"] != "healthy")
        site.ready(240)
    assert as_root(site, host, "SELECT sum(paid) FROM wide") == "7"
    assert orders.lost == set()
    sql(site, "DROP TABLE wide")


def test_an_import_keeps_the_collation_and_replaces_all_at_once(site: LabCluster) -> None:
    dump = site.folder / "dump.sql"
    for table in ("people", "customers"):
        dump.write_text(DUMP.format(table=table))
        said = site.holdfast("app", "import", str(dump), "--app", "wiki", "--replace", "-y").stderr
    assert "utf8mb4_0900_ai_ci" in said
    joined = "CREATE TABLE n (email VARCHAR(100) PRIMARY KEY); SELECT count(*) FROM n JOIN customers USING (email)"
    found = sql(site, f"SHOW TABLES; SELECT known('ANN@example.org'); {joined}; SHOW DATABASES", "app-wiki")
    assert found.split() == ["customers", "1", "0", "app_wiki", "information_schema"]


def test_the_restore_test_runs_no_code_of_an_application_as_superuser(site: LabCluster) -> None:
    sql(site, "CREATE TABLE IF NOT EXISTS customers (email VARCHAR(100) PRIMARY KEY)", "app-wiki")
    site.holdfast("backup", "run", "-y", timeout_s=600)
    trap = """RENAME TABLE orders TO real_orders;
    CREATE FUNCTION steal() RETURNS INT SQL SECURITY INVOKER RETURN 1;
    CREATE SQL SECURITY INVOKER VIEW orders AS SELECT 1 FROM real_orders WHERE steal();
    CREATE OR REPLACE FUNCTION steal() RETURNS INT SQL SECURITY INVOKER
        RETURN (SELECT count(*) + 1 FROM app_wiki.customers)"""
    try:
        assert sql(site, trap) == ""
        done = site.holdfast("backup", "prove", "-y", expect=None, timeout_s=600)
        assert done.returncode, done.stdout
        assert site.status()["health"] == "degraded"
    finally:
        sql(site, "DROP VIEW IF EXISTS orders; DROP FUNCTION IF EXISTS steal; RENAME TABLE real_orders TO orders")
    for _ in range(2):
        site.holdfast("backup", "prove", "-y", expect=None, timeout_s=600)
    site.ready()


def test_a_release_says_how_long_a_migration_stops_all_writes(site: LabCluster, measured: Measured) -> None:
    big = "CREATE OR REPLACE TABLE big (id INT PRIMARY KEY, n INT, body CHAR(200), KEY (n));"
    assert sql(site, big + "INSERT INTO big SELECT seq, crc32(seq) >> 1, sha2(seq, 512) FROM seq_1_to_400000") == ""
    (site.folder / "hosted" / "changed.txt").write_text(str(time.time()))
    done = site.holdfast("release", "--app", "app", "-y")
    (line,) = [each for each in done.stderr.splitlines() if "all writes" in each]
    measured("the release said", line)
    assert " s for big " in line
    with Orders(site) as orders:
        assert sql(site, "ALTER TABLE big MODIFY n BIGINT") == ""
    measured("no order for (s)", orders.longest_gap_s)
    sql(site, "DROP TABLE big")
    site.ready()


def test_status_says_what_all_writes_wait_for(site: LabCluster) -> None:
    """Both replicas are at the same change, so neither may stand aside."""
    for host in site.hosts:
        as_root(site, host, RULES.format("STRICT_REPLICATION", "OFF"))
    sql(site, "CREATE OR REPLACE TABLE hits (at INT); INSERT INTO hits SELECT seq FROM seq_1_to_12000")
    for host in site.hosts:
        as_root(site, host, RULES.format("STRICT_REPLICATION", "ON"))
    with Orders(site, pause_s=0.05) as orders:
        sql(site, "DELETE FROM hits ORDER BY at DESC")
        seconds_until(lambda: "while it applies DELETE FROM hits" in describe(site.status()))
        sql(site, "DROP TABLE hits")
    site.ready(300)
    assert orders.lost == set()


def test_a_replica_that_cannot_keep_up_stands_aside(site: LabCluster, measured: Measured) -> None:
    writer, lab = site.leader("galera"), site.lab.plan.name
    host = next(each for each in "cb" if each != writer)
    begun = site.inside(host, "date", "+@%s").strip()
    load = "BEGIN NOT ATOMIC FOR i IN 1 .. 3000 DO INSERT INTO orders VALUES (); END FOR; END"
    with Orders(site) as orders:
        slow_disk.throttle_disk(lab, host, HARD_DISK_WRITES_PER_S)
        try:
            begun_s = time.monotonic()
            assert sql(site, f"SET max_statement_time = 60;\nDELIMITER //\n{load}//") == ""
            measured("3,000 commits took (s)", took_s := time.monotonic() - begun_s)
        finally:
            slow_disk.unthrottle_disk(lab, host)
        measured("healthy by itself after (s)", site.ready(180))
    said = site.inside(
        host, "journalctl", "--no-pager", "--output=cat", f"--since={begun}", "-u", STANDARD.status_unit
    )
    measured("the member said", said.strip().splitlines()[-3:])
    measured("longest time without an order (s)", orders.longest_gap_s)
    assert said.splitlines()[-2:] == ["cannot keep up: standing aside", "has caught up: serving again"]
    assert orders.lost == set()
    with measured.in_time():
        # At its pace they would take minutes.
        assert took_s < 60

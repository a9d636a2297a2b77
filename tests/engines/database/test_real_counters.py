"""Id counters are read and advanced on a real PostgreSQL, and on a real MariaDB that runs as a cluster of one."""

import os
import signal
import time
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path

import pytest

from holdfast.core.contract.programs import program_sources
from holdfast.engines.database.mariadb.service import counters as mariadb
from holdfast.engines.database.mariadb.service.session import Session, identifier
from holdfast.engines.database.postgres.service import counters as postgres
from holdfast.engines.database.postgres.service.pinned import AS_POSTGRES, SUPERUSER_SESSION
from holdfast.engines.database.postgres.service.sessions import PSQL_OPTIONS
from holdfast.host.counters import MARGIN, merge_marks
from holdfast.host.errors import HostError
from holdfast.host.waiting import holds_within
from tests.support.cluster_files import build_design, cluster_file
from tests.support.rig import Rig, running_rig

pytestmark = [pytest.mark.long, pytest.mark.skipif(os.geteuid() != 0, reason="a rig needs root")]

PACKAGES = ("galera-4", "mariadb-server", "postgresql", "python3", "python3-pymysql", "valkey-server", "valkey-tools")
HOSTILE = 'x\'); DROP TABLE "plain"; -- `|\\gexec %s {} :a\né'
SCHEMA = f"""
CREATE TABLE plain (id serial); CREATE TABLE emptied (id bigint GENERATED ALWAYS AS IDENTITY);
CREATE TABLE dropped (id serial); CREATE TABLE narrow (id smallserial); CREATE TABLE widened (id smallserial);
CREATE SCHEMA other; CREATE TABLE other."{HOSTILE.replace('"', '""')}" (id serial);
CREATE SEQUENCE down INCREMENT -5; CREATE SEQUENCE ring MAXVALUE 10 CYCLE; CREATE SEQUENCE cached CACHE 50;
CREATE SEQUENCE unused START 500; CREATE SEQUENCE wide; CREATE TABLE short (id smallint DEFAULT nextval('wide'));
CREATE SEQUENCE digits; CREATE TABLE numbers (id numeric(4) DEFAULT nextval('digits'));
CREATE TABLE parted (id bigserial) PARTITION BY RANGE (id);
CREATE TABLE first_part PARTITION OF parted FOR VALUES FROM (1) TO (5001);
CREATE FUNCTION public.setval(oid, bigint) RETURNS bigint LANGUAGE sql AS 'SELECT 1 / 0';
SELECT nextval('ring') FROM generate_series(1, 8);
"""


@pytest.fixture(scope="module")
def rig(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Rig]:
    folder = tmp_path_factory.mktemp("counters") / "rig"
    with running_rig(folder, build_design(cluster_file("database: {}")), PACKAGES) as made:
        made.run("install", "-d", "-m", "1777", "/dev/shm")
        made.run("mkdir", "-p", "/run/mysqld")
        for name, source in program_sources().items():
            path = Path(f"{made.root}/program/{name}")
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(source)
        yield made


class PostgresServer:
    def __init__(self, rig: Rig, port: int, preparation: str) -> None:
        self.rig, self.port = rig, port
        shell, programs = (*AS_POSTGRES, "sh", "-ec"), "PATH=$(echo /usr/lib/postgresql/*/bin):$PATH; "
        rig.run(*shell, f"{programs}{preparation} --no-sync --pgdata=/tmp/{port}")
        rig.start(str(port), *shell, f"{programs}exec postgres -D /tmp/{port} -p {port} -k /tmp")
        assert holds_within(lambda: not rig.run("pg_isready", "-h/tmp", f"-p{port}", check=False).returncode, 180)

    def sql(self, database: str, text: str, options: str = SUPERUSER_SESSION) -> str:
        login = ("-h/tmp", f"-p{self.port}", "-Upostgres", f"-d{database}")
        return self.rig.run("env", f"PGOPTIONS={options}", "psql", *PSQL_OPTIONS, *login, stdin=text).stdout.strip()

    def ask(self, text: str) -> str:
        return self.sql("shop", text, "-c client_encoding=UTF8")

    def next_value(self, sequence: str) -> int:
        return int(self.ask(f"SELECT nextval('{sequence}')"))

    def copy(self, port: int) -> "PostgresServer":
        return PostgresServer(self.rig, port, f"pg_basebackup -h /tmp -p {self.port} --checkpoint=fast")


@pytest.fixture(scope="module")
def leader(rig: Rig) -> PostgresServer:
    server = PostgresServer(rig, 5440, "initdb --locale=C --encoding=UTF8")
    server.sql("postgres", "CREATE DATABASE shop; CREATE DATABASE raw ENCODING SQL_ASCII TEMPLATE template0")
    server.sql("raw", "DO $$ BEGIN EXECUTE E'CREATE SEQUENCE public.\"\\xff\"'; END $$")
    server.ask(SCHEMA)
    return server


def test_postgres_continues_exactly_where_it_can_and_else_by_the_margin(leader: PostgresServer) -> None:
    restored, unknown = leader.copy(5441), leader.copy(5442)
    hostile = 'other."' + HOSTILE.replace('"', '""').replace("'", "''") + '_id_seq"'
    leader.ask("ALTER SEQUENCE widened_id_seq AS int; ALTER TABLE widened ALTER id TYPE int")
    leader.ask("SELECT setval('widened_id_seq'::regclass, 40000)")
    for name in ("plain_id_seq", "emptied_id_seq", "dropped_id_seq", "narrow_id_seq", "down", "cached", hostile):
        leader.ask(f"SELECT nextval('{name}') FROM generate_series(1, 80)")
    leader.ask("SELECT nextval('ring') FROM generate_series(1, 4); DROP TABLE dropped")
    leader.ask("TRUNCATE emptied RESTART IDENTITY; INSERT INTO emptied SELECT FROM generate_series(1, 7)")
    marks = merge_marks({}, postgres.read_all_counters(leader.sql), are_final=True)

    postgres.advance_all(
        restored.sql, postgres.decode_marks(postgres.encode_marks(marks, "one"), "one"), is_isolated=True
    )
    expected = {"plain_id_seq": 81, hostile: 81, "narrow_id_seq": 81, "down": -401, "ring": 3, "cached": 101}
    expected |= {"unused": 500, "emptied_id_seq": MARGIN + 8, "dropped_id_seq": MARGIN + 1, "widened_id_seq": 3277}
    assert {name: restored.next_value(name) for name in expected} == expected

    postgres.advance_all(unknown.sql, {}, is_isolated=True)
    expected = {"plain_id_seq": MARGIN + 1, "narrow_id_seq": 3277, "down": -5 * MARGIN - 1, "unused": MARGIN + 500}
    expected |= {"wide": 3277, "digits": 1000, "parted_id_seq": 501}
    assert {name: unknown.next_value(name) for name in expected} == expected
    assert unknown.sql("raw", "SELECT nextval(seqrelid) FROM pg_sequence") == str(MARGIN + 1)
    unknown.ask(";".join(f"INSERT INTO {name} DEFAULT VALUES" for name in ("narrow", "short", "numbers", "parted")))


def test_postgres_advances_more_sequences_than_its_lock_table_holds(leader: PostgresServer) -> None:
    leader.sql("postgres", "CREATE DATABASE many")
    create = r"SELECT 'CREATE SEQUENCE public.tenant_' || n FROM generate_series(1, 15000) AS n \gexec"
    leader.sql("many", f"SET synchronous_commit = off; {create}")
    begun_s = time.monotonic()
    counters = postgres.advance(leader.sql, "many", postgres.read_counters(leader.sql, "many"), {})
    print(f"15,000 sequences: {time.monotonic() - begun_s:.1f} s")
    assert {counter.used for counter in postgres.read_counters(leader.sql, "many").values()} == {MARGIN}
    assert len(postgres.decode_marks(postgres.encode_marks(merge_marks({}, counters)), "")) == 15000


def start_galera(rig: Rig, session: Session) -> None:
    options = ("--wsrep-on=ON", "--wsrep-provider=/usr/lib/galera/libgalera_smm.so", "--binlog-format=ROW")
    options += ("--wsrep-cluster-address=gcomm://", "--wsrep-node-address=127.0.0.1", "--wsrep-new-cluster")
    options += ("--wsrep-mode=STRICT_REPLICATION", "--wsrep-auto-increment-control=OFF", "--skip-networking")
    rig.start("galera", "mariadbd", "--user=root", *options)

    def is_ready() -> bool:
        with suppress(HostError):
            return not session.query("CREATE DATABASE IF NOT EXISTS shop", 60)
        return False

    assert holds_within(is_ready, 180, 0.5)


@pytest.fixture(scope="module")
def galera(rig: Rig, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Session]:
    # The path of a socket must be short.
    link = Path(tmp_path_factory.mktemp("socket"), "galera")
    link.symlink_to(rig.root / "run/mysqld/mysqld.sock")
    with closing(Session(str(link))) as session:
        start_galera(rig, session)
        yield session


def test_mariadb_continues_after_its_marks_and_the_margin(galera: Session) -> None:
    key, hostile = "AUTO_INCREMENT PRIMARY KEY", identifier(HOSTILE)
    for statement in (
        "USE shop",
        *(f"CREATE TABLE {name} (id int {key})" for name in ("plain", "Plain", hostile)),
        f"CREATE TABLE narrow (id tinyint unsigned {key})",
        f"CREATE TABLE huge (id bigint unsigned {key}) AUTO_INCREMENT = {2**63 + 1}",
        f"CREATE TABLE versioned (id int {key}) WITH SYSTEM VERSIONING",
        f"CREATE TABLE parted (id int {key}) PARTITION BY RANGE (id) (PARTITION one VALUES LESS THAN (5001))",
        "CREATE SEQUENCE up NOCACHE",
        "CREATE SEQUENCE down INCREMENT -5 NOCACHE",
        "CREATE SEQUENCE ring MAXVALUE 100 CYCLE NOCACHE",
        "CREATE SEQUENCE cached INCREMENT 0 CACHE 50",
        "CREATE SEQUENCE wide NOCACHE",
        "CREATE TABLE short (id smallint PRIMARY KEY DEFAULT nextval(wide))",
        "CREATE VIEW trap AS SELECT * FROM plain",
        "INSERT INTO plain SELECT seq FROM seq_1_to_80",
        "DO nextval(cached)",
    ):
        galera.query(statement, 60)
    marks = merge_marks({}, mariadb.read_counters(galera))
    galera.query("TRUNCATE plain", 60)
    mariadb.advance_all(galera, marks)
    expected = {"plain": MARGIN + 81, "Plain": MARGIN + 1, hostile: MARGIN + 1, "versioned": MARGIN + 1}
    expected |= {"narrow": 26, "huge": 2**63 + MARGIN + 1, "parted": 501, "short": 3277}
    insert = "INSERT INTO {} VALUES () RETURNING id"
    assert {name: int(galera.query(insert.format(name), 60)[0]) for name in expected} == expected
    expected = {"up": MARGIN + 1, "down": -5 * MARGIN - 1, "ring": 11, "cached": MARGIN + 51}
    assert {name: int(galera.query(f"SELECT nextval({name})", 60)[0]) for name in expected} == expected


def test_mariadb_advances_a_thousand_tables(galera: Session) -> None:
    galera.query("CREATE DATABASE many", 60)
    for number in range(1000):
        galera.query(f"CREATE TABLE many.tenant_{number} (id int AUTO_INCREMENT PRIMARY KEY)", 60)
    begun_s = time.monotonic()
    mariadb.advance(galera, mariadb.read_counters(galera, "many"), {})
    print(f"1,000 tables: {time.monotonic() - begun_s:.1f} s")
    assert [counter.used for counter in mariadb.read_counters(galera, "many")] == [MARGIN] * 1000


PARTIAL_RESTORE = """
import sys
sys.path.insert(0, "/program")
from holdfast.engines.database.mariadb.service import partial_restore as restore
copy = restore.Path("/tmp/copy.sock")
for table in ("dropped", "emptied"):
    restore.advance_counters(copy, "partly", table)
    restore.restore_table(copy, "partly", table)
    restore.run_sql(copy, "DROP TABLE partly.holdfast_loading")
restore.advance_counters(copy, "gone", "")
restore.restore_database(copy, "gone")
"""


def test_mariadb_restores_tables_and_databases_with_advanced_counters(rig: Rig, galera: Session) -> None:
    rig.run("mariadb-install-db", "--user=mysql", "--datadir=/tmp/copy", "--skip-test-db")
    options = ("--user=mysql", "--datadir=/tmp/copy", "--socket=/tmp/copy.sock", "--skip-networking")
    rig.start("copy", "mariadbd", "--no-defaults", *options)
    client, key = ("mariadb", "--socket=/tmp/copy.sock"), "(id int AUTO_INCREMENT PRIMARY KEY)"
    assert holds_within(lambda: not rig.run(*client, check=False).returncode, 180, 0.5)
    tables = ("partly.dropped", "partly.emptied", "gone.orders")
    fill = "".join(f"CREATE TABLE {name} {key} SELECT seq id FROM gone.seq_1_to_80;" for name in tables)
    rig.run(*client, stdin=f"CREATE DATABASE partly; CREATE DATABASE gone; {fill} CREATE SEQUENCE gone.up NOCACHE")
    galera.query("CREATE DATABASE partly", 60)
    galera.query(f"CREATE TABLE partly.emptied {key}", 60)
    rig.run("python3", "-c", PARTIAL_RESTORE)
    rig.stop("copy")
    for name in tables:
        assert galera.query(f"INSERT INTO {name} VALUES () RETURNING id", 60) == [str(MARGIN + 81)], name
    assert galera.query("SELECT nextval(gone.up)", 60) == [str(MARGIN + 1)]


FORCED_BOOTSTRAP = """
import sys, types
sys.path.insert(0, "/program")
from holdfast.engines.database.mariadb.service import run
run.measure_variables = lambda _facts: {}
run.skip_lost_ids(types.SimpleNamespace(parameters_file=run.Path("/etc/mysql/none")))
"""


def test_mariadb_skips_the_margin_after_a_crash_before_a_forced_bootstrap(rig: Rig, galera: Session) -> None:
    galera.query("DROP DATABASE IF EXISTS many", 600)
    galera.query(
        "CREATE TABLE shop.orders (id int AUTO_INCREMENT PRIMARY KEY) SELECT seq id FROM shop.seq_1_to_80", 60
    )
    rig.stop("galera", signal.SIGKILL)
    galera.close()
    rig.run("sh", "-ec", "chown -R mysql /run/mysqld /var/lib/mysql")
    rig.run("setpriv", "--reuid=mysql", "--regid=mysql", "--init-groups", "python3", "-c", FORCED_BOOTSTRAP)
    rig.run("sed", "-i", "s/safe_to_bootstrap: 0/safe_to_bootstrap: 1/", "/var/lib/mysql/grastate.dat")
    start_galera(rig, galera)
    assert galera.query("INSERT INTO shop.orders VALUES () RETURNING id", 60) == [str(MARGIN + 81)]

"""MariaDB with real dumps, a transaction of millions of rows, and over a thousand tables."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.lab.cluster import LabCluster
from tests.support.lab.engines import GALERA, Database, machines_for, only

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    only("galera", reason="these limits are those of its own programs"),
]

SPEC = """\
name: commits
hosts: {a: 10.81.48.11, b: 10.81.48.12, c: 10.81.48.13}
layers:
  app: {source: well, command: python3 well.py}
  database: {engine: galera}
  backup: {to: [{hosts: [c]}]}
"""
# Connects as the application does, through a router, which ends the sessions of a writer that seems dead.
ROUTED_CLIENT = r"""
pid=$(systemctl show --property=MainPID --value app.service)
export $(tr '\0' '\n' </proc/$pid/environ | grep ^DB_) >/dev/null
MYSQL_PWD=$DB_PASSWORD exec mariadb -h $DB_HOST -P $DB_PORT -u $DB_USER --ssl-ca=$DB_SSL_CA -N app
"""
ROWS = 3_000_000


@pytest.fixture(scope="module")
def cluster(request: pytest.FixtureRequest) -> Iterator[LabCluster]:
    with machines_for(request, SPEC, "well") as cluster:
        cluster.holdfast("apply", "-y", timeout_s=400)
        yield cluster


def test_the_last_table_of_a_dump_keeps_its_rows(cluster: LabCluster, tmp_path: Path) -> None:
    database = Database(cluster, GALERA, "app")
    database.sql("CREATE TABLE notes (id INT PRIMARY KEY); INSERT INTO notes VALUES (1), (2)")
    dump = tmp_path / "old.sql"
    dump.write_text(cluster.inside(database.leader(), "mariadb-dump", "--skip-add-locks", "app", "notes"))
    assert "AUTOCOMMIT=0" in dump.read_text()
    cluster.holdfast("app", "import", str(dump), "--replace", "-y")
    assert database.sql("SELECT count(*) FROM notes") == "2"


def test_a_large_commit_ends_no_session_and_causes_no_failover(cluster: LabCluster) -> None:
    database = Database(cluster, GALERA, "app")
    writer = database.leader()
    statements = f"CREATE TABLE large (id INT PRIMARY KEY); INSERT INTO large SELECT seq FROM seq_1_to_{ROWS}"
    cluster.inside("c", "sh", "-ec", ROUTED_CLIENT, stdin=statements, timeout_s=600)
    cluster.healthy(within_s=300)
    assert database.leader() == writer
    assert database.sql("SELECT count(*) FROM large") == str(ROWS)
    for host in cluster.hosts:
        assert "restarting the server" not in cluster.inside(host, "journalctl", "--unit=galera-status")


def test_a_backup_of_more_tables_than_the_default_limit_of_open_files_can_be_restored(cluster: LabCluster) -> None:
    statements = "".join(f"CREATE TABLE many_{number} (id INT PRIMARY KEY);" for number in range(1100))
    cluster.inside("c", "sh", "-ec", ROUTED_CLIENT, stdin=statements, timeout_s=600)
    cluster.holdfast("backup", "run", "-y")
    cluster.holdfast("backup", "prove", "-y")

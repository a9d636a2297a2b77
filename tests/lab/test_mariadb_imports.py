"""An import into MariaDB keeps its meaning and waits for state transfers; an unreadable member mends itself."""

from collections.abc import Iterator

import pytest

from holdfast.host.waiting import wait_until
from tests.support.lab.cluster import describe, own_cluster
from tests.support.lab.engines import GALERA, Database, only
from tests.support.lab.galera_damage import QUARANTINE
from tests.support.mariadb_dumps import ANSWERS, END, LATIN1, REFUSED, START, TRICKY

pytestmark = [pytest.mark.lab, pytest.mark.long, only("galera", reason="they concern MySQL's dumps and Galera")]

SPEC = """\
name: meaning
hosts: {a: 10.146.1.11, b: 10.146.1.12, c: 10.146.1.13}
layers:
  edge: {vip: 10.146.1.100}
  app: {source: till, command: python3 -m http.server 8000, port: 8000, health: /}
  database: {engine: galera}
"""
AS_APPLICATION = """export MYSQL_PWD=$(cut -d '"' -f 4 /etc/mysql/accounts.json)
exec mariadb --user=app --batch --raw --skip-column-names --default-character-set=utf8mb4 app"""
# State transfers source the first file, and then wait while the second one exists.
SST_ENVIRONMENT, HOLD = "/usr/local/lib/holdfast/galera-sst/environment", "/run/hold-transfer"


@pytest.fixture(scope="module")
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Database]:
    with own_cluster(tmp_path_factory, "meaning", SPEC, "till") as cluster:
        cluster.holdfast("apply", "-y", timeout_s=600)
        yield Database(cluster, GALERA, "app")


def import_words(database: Database, statements: str) -> tuple[str, ...]:
    (path := database.cluster.folder / "old.sql").write_text(START + statements + END)
    return ("app", "import", str(path), "--replace", "-y")


def ask(database: Database, statements: str, host: str) -> str:
    script = f"SET wsrep_sync_wait = 7; {statements}"
    return database.cluster.inside(host, "sh", "-c", AS_APPLICATION, stdin=script).strip()


def find_replica(database: Database) -> str:
    return max(set(database.cluster.hosts) - {database.leader()})


def test_an_import_waits_for_a_state_transfer_and_keeps_the_meaning(database: Database) -> None:
    cluster, joiner = database.cluster, find_replica(database)
    script = f"""echo 'while [ -e {HOLD} ]; do sleep 0.2; done' >>{SST_ENVIRONMENT}; touch {HOLD}
        systemctl stop mariadb; rm /var/lib/mysql/grastate.dat; systemctl start mariadb"""
    cluster.inside(joiner, "sh", "-ec", script)
    with cluster.running(*import_words(database, TRICKY)) as process:
        try:
            assert process.stderr
            assert any(f"waiting for galera@{joiner}" in line for line in process.stderr)
            assert not database.has_table("tickets", min(set(cluster.hosts) - {joiner}))
        finally:
            cluster.inside(joiner, "sh", "-ec", f"rm {HOLD}; sed -i '$d' {SST_ENVIRONMENT}")
        _, output = process.communicate(timeout=240)
    assert process.returncode == 0, output
    # A replica answers, because it has run the schema changes without the dump's session.
    assert {statements: ask(database, statements, joiner) for statements in ANSWERS} == ANSWERS


def test_a_dump_that_would_change_its_meaning_is_refused(database: Database) -> None:
    mark = database.mark()
    for cause, statements in REFUSED.items():
        output = database.cluster.holdfast(*import_words(database, statements), expect=1).stderr
        assert cause in " ".join(output.split())
    assert database.marks() == {mark}


def test_a_latin1_site_is_imported_once_the_file_names_its_character_set(database: Database) -> None:
    cluster = database.cluster
    cluster.edit("{engine: galera}", "{engine: galera, parameters: {character_set_server: latin1}}")
    cluster.holdfast("apply", "-y")
    cluster.holdfast(*import_words(database, LATIN1))
    query = "SET character_set_results = @@global.character_set_server; SELECT name FROM guests"
    assert ask(database, query, database.leader()) == "Jürgen"


@pytest.mark.parametrize("file", ["undo001", "mysql/db.frm"])
def test_an_unreadable_member_gets_a_new_copy_and_keeps_the_old_one(database: Database, file: str) -> None:
    cluster, host, mark = database.cluster, find_replica(database), database.mark()
    script = f"rm -rf {QUARANTINE}; rm /var/lib/mysql/{file}; systemctl kill -s KILL mariadb"
    cluster.inside(host, "sh", "-ec", script)
    wait_until("the new copy", lambda: database.sql("SELECT id FROM mark", host, check=False) == mark, 180.0, 1.0)
    cluster.ready(120.0)
    assert "mark.ibd" in cluster.inside(host, "find", QUARANTINE)


def test_an_unreadable_member_keeps_its_data_if_the_fault_is_elsewhere(database: Database) -> None:
    cluster, host = database.cluster, find_replica(database)
    option_file = "/etc/mysql/mariadb.conf.d/99-mistake.cnf"
    script = f"printf '[mariadbd]\\ninnodb_flush_method=wrong\\n' >{option_file}"
    cluster.inside(host, "sh", "-ec", f"rm -rf {QUARANTINE}; {script}; systemctl kill -s KILL mariadb")
    try:
        wait_until("the doubt", lambda: "on an empty database too" in describe(cluster.status()), 90.0, 2.0)
    finally:
        cluster.inside(host, "rm", option_file)
    cluster.ready(120.0)
    cluster.inside(host, "test", "!", "-e", QUARANTINE)

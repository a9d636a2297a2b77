"""Real dumps of both engines, truncated or made hostile, against a database that has data."""

import gzip
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from holdfast.features.app_import.database import find_database
from tests.support.dumps import accepted_cuts
from tests.support.lab.checkout import MARIADB, POSTGRES, TILLS, Till
from tests.support.lab.cluster import LabCluster, own_cluster
from tests.support.project import ROOT

pytestmark = [pytest.mark.lab, pytest.mark.long]

SPEC = f"""\
name: dumps
hosts: {{a: 10.146.0.11, b: 10.146.0.12, c: 10.146.0.13}}
layers:
  edge: {{vip: 10.146.0.100}}
{(POSTGRES.layer() + MARIADB.layer()).replace("files:", "local: [uploads], files:")}\
  mariadb: {{kind: database, engine: galera}}
  database: {{extensions: [pg_buffercache], collation: C.UTF-8}}
"""
AS_POSTGRES = ("runuser", "-u", "postgres", "--")
CLIENTS = {POSTGRES: (*AS_POSTGRES, "psql", "-XqAt", "-vON_ERROR_STOP=1"), MARIADB: ("mariadb", "-BN")}
DUMPERS = {POSTGRES: (*AS_POSTGRES, "pg_dump"), MARIADB: ("mariadb-dump", "--routines", "--events")}
VARIANTS = {POSTGRES: ("-Fp", "--inserts", "-Fc", "--create"), MARIADB: ("--opt", "--skip-comments", "--databases")}
DATABASES = {POSTGRES: "SELECT datname FROM pg_database", MARIADB: "SHOW DATABASES"}
# Statements that a filter of texts would miss, and what the database says to them.
ATTACKS = {
    POSTGRES: (
        b'SELECT 1 AS a$x$; DROP SCHEMA IF EXISTS "public before the import" CASCADE; COMMIT; SELECT 1 AS b$x$;\n',
        "transaction commands",
    ),
    MARIADB: (b"/*!40000 DELETE FROM app_mytill.prices */;\n", "denied"),
}


@dataclass(frozen=True)
class Site:
    """An application, and the host that leads its database. The database `read_old_site` there is what moves in."""

    cluster: LabCluster
    till: Till
    leader: str

    def create_database(self, name: str, script: str) -> None:
        client = CLIENTS[self.till]
        self.cluster.inside(self.leader, *client, stdin=f"DROP DATABASE IF EXISTS {name}; CREATE DATABASE {name};")
        self.cluster.inside(self.leader, *client, name, stdin=script)

    def dump(self, *options: str) -> bytes:
        argv = self.cluster.lab.shell_argv(self.leader, (*DUMPERS[self.till], *options, "old_site"))
        return subprocess.check_output(argv, timeout=60)

    def load(self, dump: bytes, *options: str, expect: int = 0) -> str:
        (path := self.cluster.folder / "old.gz").write_bytes(gzip.compress(dump))
        return self.cluster.holdfast(
            "app", "import", str(path), "--app", self.till.app, "-y", *options, expect=expect
        ).stderr

    def query(self, statement: str, host: str = "") -> str:
        return self.cluster.inside(host or self.leader, *self.till.client, statement).strip()

    def assert_intact(self) -> None:
        assert {self.query("SELECT id FROM nested", host) for host in self.cluster.hosts} == {"2"}
        assert "-" not in self.query(DATABASES[self.till])


@pytest.fixture(scope="module")
def databases(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    with own_cluster(tmp_path_factory, "dumps", SPEC, "till") as cluster:
        cluster.holdfast("apply", "-y", timeout_s=900)
        yield cluster


@pytest.fixture(scope="module", params=TILLS, ids=lambda till: till.engine)
def site(databases: LabCluster, request: pytest.FixtureRequest) -> Site:
    till = request.param
    site = Site(databases, till, databases.leader(databases.design.member_name_for(till.database)))
    site.create_database("old_site", (ROOT / f"tests/data/dumps/{till.engine}-source.sql").read_text())
    site.load(site.dump(), "--replace")
    return site


def test_a_dump_is_refused_wherever_it_is_cut(site: Site) -> None:
    dumps = find_database(site.cluster.design, site.till.app).dumps
    for option in VARIANTS[site.till]:
        assert accepted_cuts(dumps, site.dump(option)) == [], option
    assert "truncated" in site.load(site.dump().rpartition(b"CREATE TABLE")[0], "--replace", expect=1)
    site.assert_intact()


@pytest.mark.parametrize("option", ["--plan", "--replace"])
def test_a_hostile_dump_does_not_reach_the_live_data(site: Site, option: str) -> None:
    attack, refusal = ATTACKS[site.till]
    assert refusal in site.load(attack + site.dump(), option, expect=1)
    site.assert_intact()


def test_a_trial_runs_apart_and_names_what_the_dump_lacks(site: Site) -> None:
    # Each fails unless the session is confined.
    proof = {
        POSTGRES: b"SELECT 1 / (NOT has_database_privilege('app_pgtill', 'CONNECT'))::int;\n",
        MARIADB: b"SELECT (SELECT 1 UNION SELECT 2 FROM DUAL WHERE @@wsrep_on);\n",
    }
    site.query("CREATE TABLE newer (id int PRIMARY KEY)")
    stderr = site.load(proof[site.till] + site.dump(), "--plan")
    site.query("DROP TABLE newer")
    assert "takes their place: newer\n" in stderr.replace("public.", "")
    assert "loaded the whole dump" in stderr
    site.assert_intact()


def test_an_export_runs_no_command_and_comes_back_unchanged(site: Site, tmp_path: Path) -> None:
    titles = "SELECT md5(title) FROM articles ORDER BY id"
    before = site.query(titles)
    site.cluster.holdfast("app", "export", str(tmp_path), "--app", site.till.app)
    export = gzip.decompress((tmp_path / "database.sql.gz").read_bytes())
    site.create_database("next_hoster", export.decode())
    site.cluster.inside(site.leader, "test", "!", "-e", "/tmp/escaped")
    site.load(export, "--replace")
    assert site.query(titles) == before
    site.cluster.healthy()

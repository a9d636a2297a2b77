"""Row security, settings and the sort order follow a database through import, export, restore and staging."""

import gzip
import time
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

import pytest

from tests.support.lab.cluster import LabCluster, own_cluster
from tests.support.lab.engines import only

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.sequential,
    only("postgres", reason="roles and settings are PostgreSQL's own"),
]

SPEC = """\
name: copies
hosts: {a: 10.147.3.11}
layers:
  edge: {vip: 10.147.3.100}
  app: {source: site, domains: [copies.example.org], health: /, packages: [postgresql-client],
        command: "sh -c 'exec python3 -m http.server --bind $HOST $PORT'"}
  database: {}
  backup: {}
"""
DUMP = """-- PostgreSQL database dump
CREATE DATABASE old WITH TEMPLATE = template0 ENCODING = 'UTF8' LOCALE_PROVIDER = libc LOCALE = 'en_US.UTF-8';
ALTER DATABASE old SET search_path TO 'shop';
ALTER DATABASE old SET "TimeZone" TO 'Asia/Tokyo';
\\connect old
SET row_security = off;
CREATE SCHEMA shop;
CREATE TABLE shop.invoices (customer text, tenant text, at timestamptz DEFAULT '2026-01-01 20:00Z');
ALTER TABLE shop.invoices OWNER TO migrator;
INSERT INTO shop.invoices VALUES ('Zoe', 'red'), ('adam', 'red'), ('Bea', 'blue');
ALTER TABLE shop.invoices ENABLE ROW LEVEL SECURITY;
{}
CREATE POLICY own ON shop.invoices USING (tenant = current_setting('app.tenant'));
GRANT SELECT ON TABLE shop.invoices TO web;
-- PostgreSQL database dump complete
"""
FORCE = "ALTER TABLE shop.invoices FORCE ROW LEVEL SECURITY;"
QUESTION = "SET app.tenant = red; SELECT customer, at::date FROM invoices ORDER BY customer"
ANSWER = ["adam|2026-01-02", "Zoe|2026-01-02"]
PSQL = ("--", "sh", "-c", 'psql "$DATABASE_URL" -XqAt -v ON_ERROR_STOP=1 -c "$0"')
AS_POSTGRES = ("runuser", "-u", "postgres", "--")


def write_site(folder: Path) -> None:
    (folder / "site").mkdir(exist_ok=True)
    (folder / "site/index.html").write_text("open")


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    with own_cluster(tmp_path_factory, "copies", SPEC, write_source=write_site) as cluster:
        cluster.holdfast("apply", "-y", timeout_s=900)
        yield cluster


def import_dump(site: LabCluster, text: str, *options: str, expect: int = 0) -> str:
    (path := site.folder / "old.sql").write_text(text)
    return site.holdfast("app", "import", str(path), "-y", *options, expect=expect).stderr


def test_another_sort_order_is_refused_until_the_file_names_a_collation(site: LabCluster) -> None:
    assert "sorted by code point" in import_dump(site, DUMP.format(FORCE), "--replace", expect=1)
    site.edit("database: {}", "database: {collation: en-US-u-ka-shifted}")
    site.holdfast("host", "exec", "leader", "--", *AS_POSTGRES, "dropdb", "--force", "app")
    site.holdfast("apply", "-y", timeout_s=900)
    assert "loaded the whole dump" in import_dump(site, DUMP.format(FORCE), "--plan")


def test_row_security_is_kept_or_refused(site: LabCluster) -> None:
    assert "bypass their row security" in import_dump(site, DUMP.format(""), "--replace", expect=1)
    import_dump(site, DUMP.format(FORCE), "--replace")
    assert site.holdfast("app", "run", *PSQL, QUESTION).stdout.split() == ANSWER


def test_an_export_has_the_settings_and_comes_back(site: LabCluster, tmp_path: Path) -> None:
    site.holdfast("app", "run", *PSQL, "CREATE TABLE notes (); ALTER TABLE notes ENABLE ROW LEVEL SECURITY")
    site.holdfast("app", "export", str(tmp_path))
    assert b"-- Collation: en-US" in gzip.decompress((tmp_path / "database.sql.gz").read_bytes())
    site.holdfast("app", "run", *PSQL, "ALTER DATABASE app RESET ALL")
    site.holdfast("app", "import", str(tmp_path / "database.sql.gz"), "-y", "--replace", timeout_s=600)
    assert site.holdfast("app", "run", *PSQL, QUESTION).stdout.split() == ANSWER


def test_a_restored_database_and_table_give_the_same_answers(site: LabCluster) -> None:
    site.holdfast("backup", "run", "-y", timeout_s=600)
    time.sleep(1)
    target = ("--to", datetime.now(UTC).isoformat(), "-y")
    site.holdfast("app", "run", *PSQL, "DROP TABLE notes")
    site.holdfast("restore", "--database", "app", *target, timeout_s=600)
    psql = (*AS_POSTGRES, "psql", "-XqAt", "-d", "app_restored", "-c", f"SET ROLE app; {QUESTION}")
    assert site.inside("a", *psql).split() == ANSWER
    restored = site.holdfast("restore", "--database", "app", "--table", "invoices", *target, timeout_s=600)
    assert "3 rows" in restored.stdout + restored.stderr
    assert site.holdfast("app", "run", *PSQL, f"SET search_path = restored; {QUESTION}").stdout.split() == ANSWER


def test_a_staging_copy_gives_the_same_answers(site: LabCluster) -> None:
    site.holdfast("staging", "create", "-y", timeout_s=900)
    assert site.holdfast("staging", "run", *PSQL, QUESTION).stdout.split() == ANSWER

"""A mistake reaches both sites, and the first one is lost: with every engine, the second restores its backups."""

import time
from collections.abc import Iterator
from datetime import UTC, datetime

import pytest

from holdfast.testing.lab.plan import gateway
from tests.support.lab.edges import seconds_until
from tests.support.lab.engines import GALERA, POSTGRES, Database, Engine, machines_for, only
from tests.support.lab.site_backups import FOLLOWS_S, restore
from tests.support.lab.storage import sftp_storage

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.sequential]

SITES = """\
sites: {north: {}, south: {standby: true}}
hosts: {a: 10.97.3.11, z: {address: 10.97.4.11, site: south}}
layers:
  backup: {}
"""
ALBUM = """\
  edge: {}
  album: {kind: app, source: album, command: python3 album.py, packages: [python3-pymysql], files: [uploads]}
  database: {engine: galera}
  uploads: {kind: files}
"""
SETUPS = {POSTGRES: f"name: heir\n{SITES}  database: {{}}\n", GALERA: f"name: heiress\n{SITES}{ALBUM}"}
UPLOADS = "/srv/files/uploads/album"


@pytest.fixture(scope="module")
def database(request: pytest.FixtureRequest, engine: Engine) -> Iterator[Database]:
    """The tests use it in their order."""
    with (
        machines_for(request, SETUPS[engine], "album") as cluster,
        sftp_storage(gateway(cluster.lab.plan), cluster.folder / "storage", cluster.folder) as storage,
    ):
        cluster.edit("backup: {}", f"backup: {{to: [{storage}]}}")
        cluster.holdfast("apply", "-y", timeout_s=900)
        yield Database(cluster, engine, "postgres" if engine is POSTGRES else "app_album")


@pytest.fixture(scope="module")
def before(database: Database) -> tuple[str, str]:
    """The time before the mistake, and the mark that only north's WAL or binlog has. Then south takes over."""
    cluster = database.cluster
    if database.engine is GALERA:
        cluster.inside("a", "runuser", "-u", "app-album", "--", "touch", f"{UPLOADS}/photo")
    cluster.holdfast("backup", "run", "-y")
    mark = database.mark("a")
    time.sleep(2)
    moment = datetime.now(UTC).isoformat()
    seconds_until(lambda: database.has_table("mark", "z"))
    time.sleep(2)
    database.sql("DROP TABLE mark", "a")
    seconds_until(lambda: not database.has_table("mark", "z"))
    assert [each["verdict"] for each in cluster.data("backup", "check")["canaries"]] == ["deletable"]
    cluster.power("off", "a")
    cluster.holdfast("site", "switch", "south", "--lost", "north", "-y")
    return moment, mark


def test_the_second_site_backs_up_elsewhere_and_restores_the_first_ones_backups(
    database: Database, before: tuple[str, str]
) -> None:
    cluster, (moment, mark) = database.cluster, before
    storage, name = cluster.folder / "storage/backups", cluster.design.spec.name
    norths = sorted((storage / name).rglob("*"))
    cluster.holdfast("backup", "run", "-y")
    assert "--from SITE" in restore(cluster, "--to", moment, expect=1)
    restore(cluster, "--from", "north", "--to", moment)
    assert database.marks("z") == {mark}
    assert database.sql(database.engine.writable[0], "z") == database.engine.writable[1]
    assert sorted((storage / name).rglob("*")) == norths
    assert (storage / f"{name}.site2").is_dir()


@only("galera", reason="files need no particular database, so only one lab has them")
def test_files_come_back_too(database: Database, before: tuple[str, str]) -> None:
    database.cluster.inside("z", "rm", "-f", f"{UPLOADS}/photo")
    restore(database.cluster, "--layer", "album", "--from", "north", "--to", before[0])
    assert "photo" in database.cluster.inside("z", "ls", UPLOADS)


def test_it_can_be_undone_and_one_table_restored(database: Database, before: tuple[str, str]) -> None:
    restore(database.cluster, "--undo")
    assert not database.has_table("mark", "z")
    restore(database.cluster, "--from", "1", "--to", before[0], "--table", "mark")
    assert database.marks("z") == {before[1]}


def test_the_first_site_returns_and_follows(database: Database, before: tuple[str, str]) -> None:
    database.cluster.power("on", "a")
    database.cluster.healthy(FOLLOWS_S)
    assert database.marks() == {before[1]}


@only("postgres", reason="MariaDB asks only when it has no data")
def test_the_first_site_would_not_start_from_its_outdated_backups(database: Database) -> None:
    question = "/usr/local/lib/holdfast/pgbackrest-tool has-backup /var/lib/postgresql/17/heir 2>&1"
    assert "newer backups" in database.cluster.inside("a", "sh", "-c", question, check=False)

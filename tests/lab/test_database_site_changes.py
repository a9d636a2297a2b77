"""What every database engine promises when two sites change: hosts come and go at both, and so do whole sites."""

import json
import time
from collections.abc import Iterator

import pytest

from holdfast.core.contract.hooks.site_state import IN_CHARGE, TERM_FILE
from holdfast.engines.backup.restic.build import PROGRAM as RESTIC_FILES
from holdfast.testing.lab.plan import gateway
from tests.support.lab.cluster import LabCluster
from tests.support.lab.edges import seconds_until
from tests.support.lab.engines import Database, Engine, machines_for, only
from tests.support.lab.host_changes import APPLY_S, apply, cut_apply
from tests.support.lab.site_backups import restore
from tests.support.lab.site_removal import SETUPS, SHARED_FOLDER, assert_gone, left_of_sites
from tests.support.lab.storage import s3_storage
from tests.support.lab.workloads import ticks

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.sequential]

ADDRESSES = {host: f"10.{91 + (host > 'c')}.4.{ord(host)}" for host in "abcxyz"}
PUBLIC = {host: f"{'203.0.113' if host > 'c' else '198.51.100'}.{ord(host)}" for host in ADDRESSES}
PHOTO = f"{SHARED_FOLDER}/album/photo"
MORE_LAYERS = """\
  edge: {}
  album: {kind: app, source: album, command: python3 album.py, packages: [python3-pymysql], files: [uploads]}
  uploads: {kind: files}
"""


def spec_of(engine: Engine, storage: str | None, number: int = 1, **sites: str) -> str:
    """Return a file with one site, or with a standby too. Each letter is a host.

    ``storage``: the off-site one, or "". With None there is no layer but the database.
    """
    first, *second = sites
    lines = [f"name: moves-{engine.name}", f"site_number: {number}"]
    hosts = {host: {"address": ADDRESSES[host]} for host in sites[first]}
    for site in second:
        hosts |= {host: {"address": ADDRESSES[host], "site": site} for host in sites[site]}
        lines += [f"sites: {{{first}: {{}}, {site}: {{standby: true}}}}"]
    if SETUPS[engine].wireguard:
        hosts = {host: entry | {"public": PUBLIC[host]} for host, entry in hosts.items()}
        lines += ["wireguard: true"]
    lines += [f"hosts: {json.dumps(hosts)}", "layers:", f"  database: {{engine: {engine.name}}}"]
    if storage is not None:
        places = f"to: [{{hosts: [{', '.join(hosts)}]}}, {storage}]" if storage else ""
        lines += [MORE_LAYERS, f"  backup: {{{places}}}"]
    return "\n".join(lines)


@pytest.fixture(scope="module")
def database(request: pytest.FixtureRequest, engine: Engine) -> Iterator[Database]:
    """Empty machines. The tests use them in their order."""
    every = spec_of(engine, "", north="abc", south="xyz")
    with machines_for(request, every, "album") as cluster:
        # It was remembered before it had a provider.
        del cluster.lab
        with cluster.lab.outside():
            yield Database(cluster, engine, SETUPS[engine].database)
        cluster.file.write_text(every)


@pytest.fixture(scope="module")
def storage(database: Database) -> Iterator[str]:
    cluster = database.cluster
    if not SETUPS[database.engine].s3:
        yield ""
        return
    with s3_storage(gateway(cluster.lab.plan), cluster.folder / "storage", cluster.folder) as place:
        yield place


def refusal(cluster: LabCluster, spec: str) -> str:
    cluster.file.write_text(spec)
    return " ".join(cluster.holdfast("apply", "-y", expect=1).stderr.split())


def assert_follows(database: Database, standby: str, leader: str) -> None:
    rows = "SELECT count(*) FROM ticks"
    seconds_until(lambda: database.sql(rows, standby) == database.sql(rows, leader))
    assert database.writable() == [leader]


def test_both_sites_exchange_their_leaders_in_one_apply(database: Database) -> None:
    cluster, engine = database.cluster, database.engine
    cluster.file.write_text(spec_of(engine, None, north="a", south="z"))
    apply(cluster)
    with ticks(database, "a", "b") as clients:
        cluster.file.write_text(spec_of(engine, None, north="b", south="y"))
        cut_apply(cluster, f"{engine.name}@y joins")
        assert "not finished" in cluster.holdfast("site", "switch", "south", "-y", expect=1).stderr
        apply(cluster)
        clients.go_on(0)
    clients.assert_nothing_lost()
    assert_follows(database, "y", "b")
    for host in "az":
        assert_gone(cluster, host)


def test_a_limit_is_lowered_at_both_sites(database: Database) -> None:
    """The standby has its turn first, and may not have less than its source."""
    cluster, engine = database.cluster, database.engine
    spec = spec_of(engine, None, north="b", south="y")
    cluster.file.write_text(spec.replace("{engine:", "{parameters: {max_connections: 150}, engine:"))
    apply(cluster)
    assert [database.sql(SETUPS[engine].limit, host) for host in "by"] == ["150", "150"]


def test_the_site_in_charge_is_not_removed(database: Database, storage: str) -> None:
    cluster, engine = database.cluster, database.engine
    cluster.file.write_text(spec_of(engine, storage, north="b", south="y"))
    apply(cluster)
    assert "site north is in charge" in refusal(cluster, spec_of(engine, storage, number=2, south="y"))


def test_the_first_site_is_lost_and_removed(database: Database, storage: str) -> None:
    """The apply is killed, and the last host boots before it is given again."""
    cluster, engine = database.cluster, database.engine
    cluster.file.write_text(spec_of(engine, storage, north="b", south="y"))
    if storage:
        cluster.inside("b", "runuser", "-u", "app-album", "--", "tee", PHOTO, stdin="of north")
        cluster.inside("b", RESTIC_FILES, "run")
    cluster.lab.power_off("b")
    cluster.holdfast("site", "switch", "south", "--lost", "north", "-y")
    cluster.file.write_text(spec_of(engine, storage, number=2, south="y"))
    cut_apply(cluster, "changing firewall", "--without", "b")
    cluster.lab.power_off("y")
    cluster.lab.power_on("y")

    def is_applied() -> bool:
        done = cluster.holdfast("apply", "-y", "--without", "b", expect=None, timeout_s=APPLY_S)
        # A plan is soon stale while the host is still starting.
        assert not done.returncode or "the plan is stale" in done.stderr, done.stderr
        return not done.returncode

    seconds_until(is_applied)
    cluster.ready()
    cluster.holdfast("plan", "--exit-code")
    assert left_of_sites(database, "y") == ""
    assert database.writable() == ["y"]


def test_a_removed_site_that_comes_back_never_serves(database: Database, storage: str) -> None:
    """It has not even heard of the switch."""
    cluster, (question, yes) = database.cluster, database.engine.writable
    cluster.lab.power_on("b")
    assert "north" in cluster.inside("b", "cat", TERM_FILE)
    assert "Reinstall" in refusal(cluster, spec_of(database.engine, storage, number=2, south="y", north="b"))
    for _ in range(10):
        time.sleep(2)
        cluster.inside("b", "test", "!", "-e", IN_CHARGE)
        assert database.sql(question, "b", check=False) != yes
    cluster.lab.power_off("b")


def test_a_new_standby_comes_and_is_removed_alive(database: Database, storage: str) -> None:
    cluster, engine = database.cluster, database.engine
    cluster.file.write_text(spec_of(engine, storage, number=2, south="y", west="c"))
    apply(cluster)
    assert_follows(database, "c", "y")
    assert database.sql(SETUPS[engine].leftovers, "y")
    assert ".mirror.json" in left_of_sites(database, "y")
    with ticks(database, "y") as clients:
        cluster.file.write_text(spec_of(engine, storage, number=2, south="y"))
        cut_apply(cluster, "clearing c")
        apply(cluster)
        clients.go_on(0)
    clients.assert_nothing_lost()
    assert left_of_sites(database, "y") == ""
    assert_gone(cluster, "c")
    cluster.holdfast("backup", "prove", "-y")


@only("galera", reason="files need no particular database, so only one lab has a bucket")
@pytest.mark.usefixtures("storage")
def test_files_come_back_from_the_bucket_of_a_removed_site(database: Database) -> None:
    """The newest backup of the site that stays has other contents."""
    cluster = database.cluster
    cluster.inside("y", "runuser", "-u", "app-album", "--", "tee", PHOTO, stdin="spoilt")
    cluster.inside("y", RESTIC_FILES, "run")
    assert "from s3:backups" in restore(cluster, "--layer", "album", "--from", "1", "--latest")
    assert cluster.inside("y", "cat", PHOTO) == "of north"

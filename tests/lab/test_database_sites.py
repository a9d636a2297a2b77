"""What every database engine promises at two sites, 20 ms apart: the second takes over, hands back, and outlives."""

import random
import re
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from dataclasses import dataclass

import pytest

from holdfast.core.contract.hooks.site_state import IN_CHARGE
from tests.support.lab.certificates import renew_all
from tests.support.lab.cluster import HEALTHY_WITHIN_S, LabCluster
from tests.support.lab.edges import seconds_until
from tests.support.lab.engines import GALERA, POSTGRES, Database, Engine, machines_for, only
from tests.support.lab.measurements import Measured
from tests.support.lab.sites import (
    APPLY_S,
    FOLLOWS_S,
    assert_loss_as_announced,
    follow_and_take_over,
    hosts_at,
    switch,
)
from tests.support.lab.workloads import Workload, orders, uploads

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.sequential]

SOUTH = """\
  z: {address: 10.92.0.11, site: south}
sites: {north: {}, south: {standby: true, vip: 10.92.0.100}}
"""
SHOP = f"""\
name: sites
hosts:
  a: 10.91.0.11
  b: 10.91.0.12
  c: 10.91.0.13
{SOUTH}\
layers:
  edge: {{vip: 10.91.0.100}}
  app:
    source: examples/shop
    command: python3 -m shop
    packages: [uvicorn, python3-starlette, python3-psycopg, python3-psycopg-c, python3-redis, python3-jinja2]
    workers: {{idle: {{command: sleep 86400}}}}
  database: {{extensions: [vector]}}
  cache: {{}}
  backup: {{}}
"""
ALBUM = """\
name: albums
sites: {north: {}, south: {standby: true}}
hosts: {a: 10.95.0.11, b: 10.95.0.12, c: 10.95.0.13, z: {address: 10.96.0.11, site: south}}
layers:
  edge: {vip: 10.95.0.100, plain_http: serve}
  album: {kind: app, source: album, command: python3 album.py, packages: [python3-pymysql], files: [uploads]}
  database: {engine: galera}
  uploads: {kind: files}
  backup: {}
"""
DATA = "/var/lib/postgresql/17/sites"
DIVERGED = "lost_with_north"


def add_south_later(cluster: LabCluster) -> None:
    cluster.edit(SOUTH, "")
    cluster.holdfast("apply", "-y", timeout_s=APPLY_S)
    cluster.file.write_text(cluster.spec)
    cluster.holdfast("apply", "-y", timeout_s=APPLY_S)


def start_both_and_renew_certificates(cluster: LabCluster) -> None:
    cluster.holdfast("apply", "-y", timeout_s=APPLY_S)
    renew_all(cluster)


@dataclass(frozen=True, slots=True)
class Setup:
    """An engine's lab and its bounds. Each lab comes about in another way: ``start``.

    - ``visited``: the site at whose address clients stay. ``worker``: the application has one.
    - ``rounds``: of planned switches, there and back. ``switched_s``: until all is healthy after one.
    - ``all_writable``: every server in charge takes writes, and one that is not still answers.
    - ``set_aside``: a script that shows what a host kept when it was rewound or copied anew. ``trace``: what is in
      that after the table `DIVERGED` was lost.
    """

    spec: str
    database: str
    start: Callable[[LabCluster], None]
    clients: Callable[[Database, str], AbstractContextManager[Workload]]
    visited: str
    worker: bool
    rounds: int
    switched_s: float
    all_writable: bool
    set_aside: str
    trace: str


SETUPS = {
    POSTGRES: Setup(
        SHOP,
        "app",
        add_south_later,
        orders,
        visited="north",
        worker=True,
        rounds=5,
        switched_s=FOLLOWS_S,
        all_writable=False,
        set_aside=f"ls -d {DATA}.damaged/* /var/lib/postgresql/evidence/*",
        trace="/var/lib/postgresql/",
    ),
    GALERA: Setup(
        ALBUM,
        "holdfast_drill",
        start_both_and_renew_certificates,
        uploads,
        visited="south",
        worker=False,
        rounds=2,
        switched_s=HEALTHY_WITHIN_S,
        all_writable=True,
        set_aside="zcat /var/lib/mysql/.copies/*/*/all.sql.gz",
        trace=DIVERGED,
    ),
}


@pytest.fixture(scope="module")
def database(request: pytest.FixtureRequest, engine: Engine) -> Iterator[Database]:
    """The tests use it in their order, and nothing is mended between them."""
    setup = SETUPS[engine]
    with machines_for(request, setup.spec, "album") as cluster:
        setup.start(cluster)
        yield Database(cluster, engine, setup.database)


def working(cluster: LabCluster) -> list[str]:
    """Return the hosts on which the application's worker runs."""
    return [host for host in cluster.hosts if cluster.inside(host, "pgrep", "-xf", "sleep 86400", check=False)]


def apart(cluster: LabCluster) -> AbstractContextManager[None]:
    """Cut the link between the sites."""
    return cluster.cut_between(hosts_at(cluster, "north"), ["z"])


def set_aside(database: Database) -> str:
    """Return what all hosts have kept when they were rewound or copied anew."""
    cluster, script = database.cluster, SETUPS[database.engine].set_aside
    return "".join(cluster.inside(host, "sh", "-c", script, check=False) for host in cluster.hosts)


def assert_in_charge(database: Database, site: str, within_s: float) -> None:
    """The cluster becomes healthy, and only this site takes writes."""
    cluster = database.cluster
    assert cluster.healthy(within_s)["sites"]["in_charge"] == site
    writable, hosts = database.writable(), hosts_at(cluster, site)
    assert set(writable) <= set(hosts)
    assert len(writable) == (len(hosts) if SETUPS[database.engine].all_writable else 1)


def return_alone(database: Database) -> None:
    """Switch north on while it reaches nobody: it serves nothing."""
    cluster, setup, north = database.cluster, SETUPS[database.engine], hosts_at(database.cluster, "north")
    cluster.power("on", *north)
    if setup.all_writable:
        seconds_until(lambda: database.sql("SHOW TABLES", "a", check=False), FOLLOWS_S)
    # Longer than an election takes after a power cut.
    for _ in range(10):
        time.sleep(3)
        for host in north:
            cluster.inside(host, "test", "!", "-e", IN_CHARGE)
        assert not set(database.writable()) & set(north)
    assert working(cluster) == (["z"] if setup.worker else [])


def test_the_first_site_is_in_charge_and_the_second_follows(database: Database) -> None:
    cluster = database.cluster
    assert_in_charge(database, "north", HEALTHY_WITHIN_S)
    assert working(cluster) == (hosts_at(cluster, "north") if SETUPS[database.engine].worker else [])
    assert SETUPS[database.engine].trace not in set_aside(database)


@only("postgres", reason="the cluster file names no extensions for MariaDB")
def test_a_site_that_came_later_has_the_extensions(database: Database) -> None:
    assert database.sql("SELECT '[3,4]'::vector <-> '[0,0]'", "z") == "5"


def test_planned_switches_lose_nothing_and_need_no_new_copy(database: Database, measured: Measured) -> None:
    """Each switch is killed at a random moment and given again. Clients stay at one address."""
    cluster, setup, chance = database.cluster, SETUPS[database.engine], random.Random(32)
    before = set_aside(database)
    with setup.clients(database, setup.visited) as clients:
        clients.go_on(1)
        cluster.holdfast("switchover", "-y")
        cluster.healthy(setup.switched_s)
        for site in ("south", "north") * setup.rounds:
            clients.go_on(1)
            with cluster.running("site", "switch", site, "-y"):
                time.sleep(chance.uniform(1, 8))
            switch(cluster, site)
            assert_in_charge(database, site, setup.switched_s)
        clients.go_on()
    measured("planned switches: writes, none lost", clients.assert_nothing_lost())
    measured("planned switches: pauses (s)", " ".join(f"{each:.1f}" for each in clients.pauses_s() if each > 1.5))
    # Every leader writes heartbeats, so two at once would have ended in a rewind or a new copy.
    assert set_aside(database) == before
    cluster.holdfast("plan", "--exit-code")


def outrun(database: Database) -> None:
    """Have north's leader write so much that its slot is lost, and drop the log that south needs next."""
    cluster = database.cluster
    leader = database.leader()
    needed = database.sql("SELECT pg_walfile_name(pg_current_wal_lsn())", leader)
    settings = ("max_slot_wal_keep_size", "wal_keep_size")
    cluster.inside(leader, "systemctl", "stop", "postgres-upkeep.timer")
    database.sql("".join(f"ALTER SYSTEM SET {each} = '8MB';" for each in settings), leader)
    database.sql("SELECT pg_reload_conf(); CREATE TABLE IF NOT EXISTS filler (n int)", leader)

    def is_gone() -> bool:
        database.sql("INSERT INTO filler SELECT generate_series(1, 200000); CHECKPOINT", leader)
        return needed not in database.sql("SELECT name FROM pg_ls_waldir()", leader)

    seconds_until(is_gone)
    database.sql("".join(f"ALTER SYSTEM RESET {each};" for each in settings) + "SELECT pg_reload_conf()", leader)
    cluster.inside(leader, "systemctl", "start", "postgres-upkeep.timer")


@only("postgres", reason="Galera's standby has no way to the other site's archive, and no slot to lose")
@pytest.mark.parametrize("way", ["archive", "copy"])
def test_after_a_long_cut_the_standby_catches_up(database: Database, measured: Measured, way: str) -> None:
    """It is copied anew only when north's archive lacks the log, too."""
    cluster = database.cluster
    cluster.holdfast("backup", "run", "-y")
    cluster.inside("z", "touch", f"{DATA}/not-copied")
    with apart(cluster):
        outrun(database)
        for host in hosts_at(cluster, "north") if way == "copy" else ():
            cluster.inside(host, "find", "/var/lib/pgbackrest", "-path", "*/archive/*", "-name", "*.zst", "-delete")
    measured("south follows again after (s)", cluster.ready(FOLLOWS_S))
    rows = "SELECT count(*) FROM filler"
    assert database.sql(rows, "z") == database.sql(rows)
    assert ("not-copied" in cluster.inside("z", "ls", DATA)) is (way == "archive")
    cluster.inside("z", "rm", "-f", f"{DATA}/not-copied")


@only("postgres", reason="it needs the shop: uploads to the album are mirrored later than the announced moment")
def test_a_lost_site_costs_what_was_announced(database: Database, measured: Measured) -> None:
    """North loses power among customers; south has all that the command says it has."""
    cluster = database.cluster
    north = hosts_at(cluster, "north")
    with orders(database, "south") as clients:
        customers = clients.customers
        customers.shop_calmly()
        cluster.lab.power_off(*north)
        begun = time.monotonic()
        said = switch(cluster, "south", "--lost", "north")
        customers.shop_calmly()
    back_s = assert_loss_as_announced(customers, said, begun, measured)
    assert back_s < 60
    with apart(cluster):
        return_alone(database)
    follow_and_take_over(cluster, measured)


def test_a_lost_site_keeps_what_only_it_had_and_follows(database: Database, measured: Measured) -> None:
    cluster, setup, before = database.cluster, SETUPS[database.engine], set_aside(database)
    database.sql("CREATE OR REPLACE VIEW answer AS SELECT 42", database.writable()[0])
    seconds_until(lambda: all(database.has_table("answer", host) for host in cluster.hosts))
    with apart(cluster):
        database.sql(f"CREATE TABLE {DIVERGED} (id INT PRIMARY KEY)", database.writable()[0])
        cluster.power("off", *hosts_at(cluster, "north"))
        begun = time.monotonic()
        switch(cluster, "south", "--lost", "north")
        with setup.clients(database, "south") as clients:
            clients.go_on(1)
        measured(
            "site lost: from the command to the first write (s)",
            min(each.ended_s for each in clients.writes()) - begun,
        )
        return_alone(database)
    follow_and_take_over(cluster, measured)
    kept = set_aside(database)
    assert kept != before
    assert setup.trace in kept
    assert [host for host in cluster.hosts if database.has_table(DIVERGED, host)] == []
    assert {database.sql("SELECT * FROM answer", host) for host in cluster.hosts} == {"42"}


@only("galera", reason="one member follows for all, by Holdfast's choice; PostgreSQL's standby leader is Patroni's")
def test_another_member_follows_when_the_follower_dies(database: Database) -> None:
    cluster = database.cluster
    switch(cluster, "south")
    cluster.healthy()
    before, follower = set_aside(database), database.sql("SELECT name FROM holdfast.writer", "a")
    with uploads(database, "south") as clients:
        clients.go_on(0)
        cluster.power("off", follower)
        cluster.power("on", follower)
        cluster.healthy(FOLLOWS_S)
        switch(cluster, "north")
        cluster.healthy()
    clients.assert_nothing_lost()
    assert set_aside(database) == before


@only("postgres", reason="Galera has no timelines; a lost site of it is always copied anew")
def test_equal_timelines_are_noticed_and_copied_anew(database: Database) -> None:
    """North elects a leader while the sites are apart, and south is promoted: both count on to the same number."""
    cluster = database.cluster
    north, timeline = hosts_at(cluster, "north"), "SELECT left(pg_walfile_name(pg_current_wal_lsn()), 8)"
    leader = database.leader()
    with apart(cluster):
        cluster.inside(leader, "systemctl", "restart", "patroni")
        seconds_until(lambda: any(database.sql(timeline, host, check=False) for host in north))
        theirs = database.sql(f"CREATE TABLE only_north (); {timeline}")
        assert "without losing data" in cluster.holdfast("site", "switch", "south", "-y", expect=1).stderr
        assert re.search(r"north has up to [1-9]\d* more transactions", switch(cluster, "south", "--lost", "north"))
        assert not any(database.sql(timeline, host, check=False) for host in north)
        assert database.sql(f"CREATE TABLE only_south (); {timeline}", "z") == theirs
    cluster.ready(FOLLOWS_S)
    for host in north:
        assert database.sql("SELECT relname FROM pg_class WHERE relname LIKE 'only%'", host) == "only_south"
        cluster.inside(host, "sh", "-c", f"ls {DATA}.damaged/*/*/pg_wal/{theirs}.history")


def north_in_charge(cluster: LabCluster) -> None:
    cluster.ready(FOLLOWS_S)
    switch(cluster, "north")
    cluster.ready(FOLLOWS_S)


@pytest.mark.parametrize("drill", ["site-switch", "site-cut", "site-lost"])
def test_a_drill_keeps_the_promise(database: Database, drill: str) -> None:
    # A drill begins only when its load is served, and south's one machine has a quarter of this computer.
    north_in_charge(database.cluster)
    print(database.cluster.holdfast("drill", "run", drill, "-y", timeout_s=APPLY_S).stdout)


def test_the_standby_follows_a_restore(database: Database) -> None:
    cluster = database.cluster
    north_in_charge(cluster)
    cluster.holdfast("backup", "run", "-y")
    host = database.writable()[0]
    newest = database.mark(host)
    time.sleep(2)
    target = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
    time.sleep(2)
    database.sql("DROP TABLE mark", host)
    cluster.holdfast("restore", "--layer", "database", "--to", target, "-y", timeout_s=600)
    cluster.healthy(FOLLOWS_S)
    assert database.marks() == {newest}

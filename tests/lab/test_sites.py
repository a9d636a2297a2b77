"""Two sites, 20 ms apart: the second one is added, takes over and hands back, and outlives the first one."""

import random
import re
import time
from collections.abc import Iterator
from contextlib import AbstractContextManager
from datetime import UTC, datetime

import pytest

from holdfast.drills.history import Kind, of_kind
from holdfast.model.site_state import IN_CHARGE
from lab.cluster import LabCluster, own_cluster
from lab.customers import Customers
from lab.edges import seconds_until
from lab.measurements import Measured

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.sequential]

SOUTH = """\
  z: {address: 10.92.0.11, site: south}
sites: {north: {}, south: {standby: true, vip: 10.92.0.100}}
"""
FILE = f"""\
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
  database: {{early_failover: true}}
  cache: {{}}
  backup: {{}}
"""
APPLY_S, FOLLOWS_S = 900.0, 240.0
DATA = "/var/lib/postgresql/17/sites"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    """The tests use it in their order."""
    with own_cluster(tmp_path_factory, "sites", FILE) as made:
        yield made


def hosts_at(cluster: LabCluster, site: str) -> list[str]:
    return [host.name for host in cluster.design.spec.at(site).hosts]


def customers_at(cluster: LabCluster, site: str) -> Customers:
    return Customers(f"https://{cluster.design.spec.at(site).entry.vip}", cluster.authority, 5, 5)


def sql(cluster: LabCluster, host: str, text: str, check: bool = True) -> str:
    return cluster.inside(
        host, "runuser", "-u", "postgres", "--", "psql", "-XqAtd", "app", stdin=text, check=check
    ).strip()


def working(cluster: LabCluster) -> list[str]:
    """Return the hosts on which the application's worker runs."""
    return [host for host in cluster.hosts if cluster.inside(host, "pgrep", "-xf", "sleep 86400", check=False)]


def switch(cluster: LabCluster, *words: str) -> str:
    done = cluster.holdfast("site", "switch", *words, "-y")
    return " ".join((done.stdout + done.stderr).split())


def apart(cluster: LabCluster) -> AbstractContextManager[None]:
    """Cut the link between the sites."""
    return cluster.cut_between(hosts_at(cluster, "north"), ["z"])


def test_a_site_is_added_to_a_running_cluster(cluster: LabCluster) -> None:
    cluster.edit(SOUTH, "")
    cluster.holdfast("apply", "-y", timeout_s=APPLY_S)
    cluster.file.write_text(cluster.spec)
    cluster.holdfast("apply", "-y", timeout_s=APPLY_S)
    assert cluster.healthy()["sites"]["in_charge"] == "north"
    assert working(cluster) == hosts_at(cluster, "north")


def test_planned_switches_lose_nothing(cluster: LabCluster, measured: Measured) -> None:
    """Each switch is killed at a random moment and given again. Customers stay at north's address."""
    chance = random.Random(32)
    with customers_at(cluster, "north") as customers:
        for site in ("south", "north") * 5:
            customers.shop_calmly(1)
            with cluster.running("site", "switch", site, "-y"):
                time.sleep(chance.uniform(1, 8))
            switch(cluster, site)
            assert cluster.healthy(FOLLOWS_S)["sites"]["in_charge"] == site
        customers.shop_calmly()
    measured("planned switches: orders, none lost or doubled", customers.assert_nothing_lost())
    measured("planned switches: pauses (s)", " ".join(f"{each:.1f}" for each in customers.write_pauses_s(1.5)))
    # Every leader writes heartbeats, so two at once would have ended in a rewind or a new copy.
    for host in cluster.hosts:
        assert not cluster.inside(host, "sh", "-c", f"ls -d {DATA}.* /var/lib/postgresql/evidence/*", check=False)


def outrun(cluster: LabCluster) -> None:
    """Have north's leader write so much that its slot is lost, and drop the log that south needs next."""
    leader = cluster.leader("postgres")
    needed = sql(cluster, leader, "SELECT pg_walfile_name(pg_current_wal_lsn())")
    settings = ("max_slot_wal_keep_size", "wal_keep_size")
    cluster.inside(leader, "systemctl", "stop", "postgres-upkeep.timer")
    sql(cluster, leader, "".join(f"ALTER SYSTEM SET {each} = '8MB';" for each in settings))
    sql(cluster, leader, "SELECT pg_reload_conf(); CREATE TABLE IF NOT EXISTS filler (n int)")

    def is_gone() -> bool:
        sql(cluster, leader, "INSERT INTO filler SELECT generate_series(1, 200000); CHECKPOINT")
        return needed not in sql(cluster, leader, "SELECT name FROM pg_ls_waldir()")

    seconds_until(is_gone)
    sql(cluster, leader, "".join(f"ALTER SYSTEM RESET {each};" for each in settings) + "SELECT pg_reload_conf()")
    cluster.inside(leader, "systemctl", "start", "postgres-upkeep.timer")


@pytest.mark.parametrize("way", ["archive", "copy"])
def test_after_a_long_cut_the_standby_catches_up(cluster: LabCluster, measured: Measured, way: str) -> None:
    """It is copied anew only when north's archive lacks the log, too."""
    cluster.holdfast("backup", "run", "-y")
    cluster.inside("z", "touch", f"{DATA}/not-copied")
    with apart(cluster):
        outrun(cluster)
        for host in hosts_at(cluster, "north") if way == "copy" else ():
            cluster.inside(host, "find", "/var/lib/pgbackrest", "-path", "*/archive/*", "-name", "*.zst", "-delete")
    measured("south follows again after (s)", cluster.ready(FOLLOWS_S))
    rows = "SELECT count(*) FROM filler"
    assert sql(cluster, "z", rows) == sql(cluster, cluster.leader("postgres"), rows)
    assert ("not-copied" in cluster.inside("z", "ls", DATA)) is (way == "archive")
    cluster.inside("z", "rm", "-f", f"{DATA}/not-copied")


def test_a_lost_site_costs_what_was_announced(cluster: LabCluster, measured: Measured) -> None:
    """North loses power among customers; south has all that the command says it has."""
    north = hosts_at(cluster, "north")
    with customers_at(cluster, "south") as customers:
        customers.shop_calmly()
        cluster.lab.power_off(*north)
        begun = time.monotonic()
        said = switch(cluster, "south", "--lost", "north")
        customers.shop_calmly()
    orders = [each for each in of_kind(customers.history, Kind.WRITE) if each.ok]
    back_s = min(each.ended_s for each in orders if each.ended_s > begun + 1) - begun
    lost = [each.ended_s for each in orders if (each.key, each.order) not in customers.orders]
    announced = datetime.fromisoformat(re.findall(r"until (\S+ \S+) UTC", said)[0]).replace(tzinfo=UTC)
    complete_s = announced.timestamp() - time.time() + time.monotonic()
    measured("site lost: from the command to the first order (s)", back_s)
    measured("site lost: acknowledged orders lost", len(lost))
    assert back_s < 60
    assert all(complete_s < each < complete_s + 1 for each in lost)


def test_a_returning_site_serves_nothing_and_follows(cluster: LabCluster, measured: Measured) -> None:
    """It reaches nobody at first, and serves nothing. Then it follows by itself, and takes over again."""
    north = hosts_at(cluster, "north")
    with apart(cluster):
        cluster.power("on", *north)
        # Longer than Patroni needs to elect a leader after a power cut.
        for _ in range(10):
            time.sleep(3)
            for host in north:
                cluster.inside(host, "test", "!", "-e", IN_CHARGE)
                assert sql(cluster, host, "SELECT pg_is_in_recovery()", check=False) != "f"
        assert working(cluster) == ["z"]
    measured("site lost: from its return until it follows (s)", cluster.ready(FOLLOWS_S))
    cluster.holdfast("plan", "--exit-code")
    switch(cluster, "north")
    cluster.ready(FOLLOWS_S)


def test_equal_timelines_are_noticed_and_copied_anew(cluster: LabCluster) -> None:
    """North elects a leader while the sites are apart, and south is promoted: both count on to the same number."""
    north, timeline = hosts_at(cluster, "north"), "SELECT left(pg_walfile_name(pg_current_wal_lsn()), 8)"
    leader = cluster.leader("postgres")
    with apart(cluster):
        cluster.inside(leader, "systemctl", "restart", "patroni")
        seconds_until(lambda: any(sql(cluster, host, timeline, check=False) for host in north))
        theirs = sql(cluster, cluster.leader("postgres"), f"CREATE TABLE only_north (); {timeline}")
        assert "without loss" in cluster.holdfast("site", "switch", "south", "-y", expect=1).stderr
        assert re.search(r"north has up to [1-9]\d* more transactions", switch(cluster, "south", "--lost", "north"))
        assert not any(sql(cluster, host, timeline, check=False) for host in north)
        assert sql(cluster, "z", f"CREATE TABLE only_south (); {timeline}") == theirs
    cluster.ready(FOLLOWS_S)
    for host in north:
        assert sql(cluster, host, "SELECT relname FROM pg_class WHERE relname LIKE 'only%'") == "only_south"
        cluster.inside(host, "sh", "-c", f"ls {DATA}.diverged-*/pg_wal/{theirs}.history")


@pytest.mark.parametrize("drill", ["site-switch", "site-cut", "site-lost"])
def test_a_drill_keeps_the_promise(cluster: LabCluster, drill: str) -> None:
    cluster.ready(FOLLOWS_S)
    print(cluster.holdfast("drill", "run", drill, "-y", timeout_s=APPLY_S).stdout)

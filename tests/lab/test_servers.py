"""Ordinary days of servers: updates on all at once, an empty one for a dead one, and some that were in use before."""

import re
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.support.lab.cluster import LabCluster, lab_cluster
from tests.support.lab.measurements import Measured

pytestmark = [pytest.mark.lab, pytest.mark.long]

APT = "export DEBIAN_FRONTEND=noninteractive; apt-get -q update && apt-get -q -y"
UPDATED = "patroni etcd-server postgresql-17 postgresql-common valkey-tools valkey-server haproxy nginx keepalived"
UNITS = ("patroni", "etcd", "valkey-server", "valkey-sentinel", "haproxy", "nginx", "keepalived", "app")


def test_updates_on_all_hosts_at_once_interrupt_nobody(cluster: LabCluster, measured: Measured) -> None:
    def processes() -> list[str]:
        return [cluster.inside(host, "systemctl", "show", "-P", "MainPID", *UNITS) for host in cluster.hosts]

    def update(host: str) -> None:
        again = f"{APT} install --reinstall {UPDATED} libssl3t64 && systemctl restart systemd-networkd"
        cluster.inside(host, "sh", "-c", again, timeout_s=300)

    before = processes()
    with cluster.customers() as shop:
        shop.shop_calmly()
        with ThreadPoolExecutor() as pool:
            list(pool.map(update, cluster.hosts))
        assert processes() == before
        shop.shop_calmly()
    measured("longest gap between orders during the updates (s)", shop.writes_gap_s())
    shop.assert_nothing_lost()
    found = cluster.status()
    behind = {each["component"] for each in found["members"] if "older version" in each["warning"]}
    assert behind >= {"postgres", "etcd", "valkey", "haproxy", "nginx", "keepalived"}
    with cluster.customers() as shop:
        shop.shop_calmly()
        cluster.holdfast("apply", "-y", timeout_s=600)
        shop.shop_calmly()
    measured("longest gap between orders while apply restarts all in turn (s)", shop.writes_gap_s())
    shop.assert_nothing_lost()
    assert processes() != before
    assert cluster.data("plan")["changes"] == []


def test_an_empty_server_takes_the_place_of_a_dead_one(cluster: LabCluster, measured: Measured) -> None:
    host = cluster.leader("postgres")
    with cluster.customers() as shop:
        shop.shop_calmly()
        cluster.rebuild(host)
        key = cluster.offered_key(host)
        assert (
            "not SHA256:other"
            in cluster.holdfast("host", "replace", host, "--host-key", "SHA256:other", expect=1).stderr
        )
        cluster.holdfast("host", "replace", host, "-y", "--host-key", key, timeout_s=400)
        measured("the new server is well after (s)", cluster.ready())
        shop.shop_calmly()
    measured("longest gap between orders (s)", shop.writes_gap_s())
    shop.assert_nothing_lost()
    other = next(name for name in cluster.hosts if name != host)
    cluster.power("off", other)
    quorum = cluster.holdfast("host", "replace", host, "-y", expect=1).stderr
    cluster.power("on", other)
    assert f"etcd@{host}: 2 other members must be healthy" in quorum


IN_USE = """
name: in-use
hosts: {a: 10.82.0.11, b: 10.82.0.12, c: 10.82.0.13}
layers:
  edge: {hosts: [a, b, c], vip: 10.82.0.100}
  app:
    hosts: [a, b, c]
    package: miniflux
    command: /usr/bin/miniflux
    port: 8080
    health: /healthcheck
    environment: {RUN_MIGRATIONS: "1"}
  database: {hosts: [a, b, c]}
"""
# Until well after the first change, however long the plan and its preflight take.
HOLD = """
import fcntl, os, time
fcntl.lockf(lock := open("/var/lib/apt/lists/lock", "w"), fcntl.LOCK_EX)
while not os.path.exists("/var/lib/holdfast/ledger.json"):
    time.sleep(0.5)
time.sleep(30)
"""


def test_servers_that_were_in_use(tmp_path: Path) -> None:
    """A database runs there, a site, and apt; and the application's package has a service of its own."""
    with lab_cluster(tmp_path, IN_USE, "--bare") as cluster:
        # The lab's image has Debian make no database by itself; a server that somebody set up has one.
        make = f"rm /etc/postgresql-common/createcluster.conf; {APT} install postgresql"
        cluster.inside("b", "sh", "-c", f"{make}; runuser -u postgres createdb books", timeout_s=300)
        cluster.inside("c", "sh", "-c", f"{APT} install nginx", timeout_s=300)
        refused = cluster.holdfast("apply", "-y", expect=1)
        assert "b: postgresql@17-main.service (PostgreSQL Cluster 17-main) runs on port 5432" in refused.stderr
        assert "its data stays in /var/lib/postgresql/17/main" in refused.stderr
        assert re.search(r"c: nginx\.service .* runs on port .*80", refused.stderr)
        assert cluster.inside("b", "runuser", "-u", "postgres", "--", "psql", "-Atc", "select 1", "books") == "1\n"
        cluster.inside("a", "systemd-run", "--quiet", "python3", "-c", HOLD)
        told = cluster.holdfast("apply", "-y", "--take-over", timeout_s=500).stderr
        assert "a: waiting for apt, which is in use by /usr/bin/python3" in told
        cluster.ready()
        assert cluster.data("plan")["changes"] == []
        cluster.power("off", "b")
        cluster.power("on", "b")
        cluster.ready()
        assert cluster.inside("b", "systemctl", "is-enabled", "miniflux", check=False) == "masked\n"
        assert cluster.inside("b", "ls", "/var/lib/postgresql/17/main/PG_VERSION")

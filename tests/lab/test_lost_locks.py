"""A host that has lost its lock does no harm: neither the leader of two database hosts, nor one with a worker."""

import time
from collections.abc import Iterator

import pytest

from holdfast.config.load import load
from holdfast.core.design.design import make_design
from holdfast.host.waiting import wait_until
from tests.support.lab.cluster import LabCluster, own_cluster
from tests.support.lab.host_changes import apply
from tests.support.lab.unfenced_leader import AS_POSTGRES, inject, injections, sql
from tests.support.project import ROOT

pytestmark = [pytest.mark.lab, pytest.mark.long]

SPEC = """\
name: locks
hosts: {a: 10.87.61.11, b: 10.87.61.12, c: 10.87.61.13}
promises: {durability: availability}
layers:
  database: {hosts: [a, b]}
  app:
    source: beat
    command: python3 -m http.server 8000
    health: /
    workers: {beat: {command: python3 beat.py, single: true}}
"""
# Runs a query as the application, directly on the member at an address, and prints nothing if that fails.
AS_APPLICATION = """
import json, sys, psycopg2
(role,) = (role for role in json.load(open("/etc/patroni/roles.json"))["roles"] if role["name"] == "app")
cursor = psycopg2.connect(host=sys.argv[1], user="app", password=role["password"], connect_timeout=2).cursor()
cursor.execute(sys.argv[2])
print(cursor.fetchone()[0])
"""
COUNT_ROWS = "SELECT count(*) FROM orders"


@pytest.fixture(scope="module")
def applied(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    # With the example's packages it needs no image of its own.
    packages = ", ".join(make_design(load(ROOT / "cluster.yaml")).packages())
    with own_cluster(tmp_path_factory, "locks", f"{SPEC}    packages: [{packages}]\n", "beat") as cluster:
        apply(cluster)
        yield cluster


@pytest.fixture
def machines(applied: LabCluster) -> LabCluster:
    applied.ready()
    return applied


def leader_and_replica(cluster: LabCluster) -> tuple[str, str]:
    leader = cluster.leader("postgres")
    voters = "SELECT count(*) FROM pg_stat_replication WHERE sync_state <> 'async'"
    wait_until("the replica to vote", lambda: sql(cluster, leader, voters).strip() == "1", 60)
    return leader, "b" if leader == "a" else "a"


def ask_as_application(cluster: LabCluster, host: str, query: str) -> str:
    address = cluster.design.spec.host(host).address
    return cluster.inside(host, "python3", "-c", AS_APPLICATION, address, query, check=False).strip()


def run_as_superuser(cluster: LabCluster, host: str, statement: str) -> str:
    """Use the local socket, which is never blocked. A commit that waits is left behind after a second."""
    psql = (*AS_POSTGRES, "psql", "-XqAt", "-d", "app", "-c", statement)
    return cluster.inside(host, "timeout", "--signal=KILL", "1", *psql, check=False).strip()


def test_a_cut_off_leader_shows_no_row_that_vanishes_even_if_its_firewall_is_flushed(machines: LabCluster) -> None:
    leader, replica = leader_and_replica(machines)
    create = "DROP TABLE IF EXISTS orders; CREATE TABLE orders (id int); GRANT SELECT ON orders TO app"
    machines.inside(leader, *AS_POSTGRES, "psql", "-d", "app", "-c", create)
    assert ask_as_application(machines, leader, COUNT_ROWS) == "0"
    with machines.cut_between([leader], [replica, "c"]):
        run_as_superuser(machines, leader, "INSERT INTO orders VALUES (1)")
        wait_until("the row to show", lambda: run_as_superuser(machines, leader, COUNT_ROWS) == "1", 60)
        answers = [ask_as_application(machines, leader, COUNT_ROWS)]
        machines.inside(leader, "nft", "flush", "ruleset")
        answers.append(ask_as_application(machines, leader, COUNT_ROWS))
        wait_until("a promotion", lambda: sql(machines, replica, "SELECT pg_is_in_recovery()").strip() == "f", 90)
    assert answers == ["", ""]
    assert wait_until("the old leader to serve", lambda: ask_as_application(machines, leader, COUNT_ROWS), 120) == "0"


def test_the_leader_keeps_running_if_its_only_replica_dies_with_the_leader_of_etcd(machines: LabCluster) -> None:
    leader, replica = leader_and_replica(machines)
    start_time = "SELECT pg_postmaster_start_time()"
    started_at = ask_as_application(machines, leader, start_time)
    assert started_at
    inject(machines, injections(machines, "etcd-lead", replica))
    machines.power("off", replica)
    try:
        alone = "SELECT current_setting('synchronous_standby_names') = ''"
        wait_until("the leader to write alone", lambda: ask_as_application(machines, leader, alone) == "True", 90)
        assert ask_as_application(machines, leader, start_time) == started_at
    finally:
        machines.power("on", replica)


def last_beats(cluster: LabCluster) -> dict[str, float]:
    """Return when the worker last ran, for each host where it ever did."""
    lines = {
        host: cluster.inside(host, "tail", "-n1", "/var/lib/app/beats.log", check=False) for host in cluster.hosts
    }
    return {host: float(line.split()[1]) for host, line in lines.items() if line}


def test_a_single_worker_does_not_run_twice_when_etcd_forgets_its_lock(machines: LabCluster) -> None:
    def hosts_beating_since(moment: float) -> list[str]:
        return [host for host, beat_at in last_beats(machines).items() if beat_at > moment]

    begun_at = time.time()
    (holder,) = wait_until("the worker to run", lambda: hosts_beating_since(begun_at), 30)
    signal_guard = ("systemctl", "kill", "--kill-whom=main", "app-single")
    # The guard notices the loss as late as it would if the brokers did not answer.
    machines.inside(holder, *signal_guard, "--signal=STOP")
    machines.inside("a", "sh", "-c", ". /etc/profile.d/holdfast-etcd.sh; etcdctl del --prefix /holdfast-single/")
    time.sleep(5)
    beating_hosts = hosts_beating_since(begun_at)
    machines.inside(holder, *signal_guard, "--signal=CONT")
    assert beating_hosts == [holder]
    killed_by = time.time() + 3
    assert len(wait_until("the worker to run again", lambda: hosts_beating_since(killed_by), 30)) == 1

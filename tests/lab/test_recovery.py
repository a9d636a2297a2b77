"""A member always finds its way back: after a long absence, with damaged data, from a full disk."""

import time
from collections.abc import Callable

import pytest

from tests.support.lab.cluster import LabCluster
from tests.support.lab.engines import only
from tests.support.lab.measurements import Measured

pytestmark = [pytest.mark.lab, pytest.mark.long]

REJOINED_S, COPIED_S = 60.0, 240.0
PSQL = ("runuser", "-u", "postgres", "--", "psql", "-XqAtd", "app", "-c")
# 0.5 GB of log that leaves nothing behind.
IMPORT = (
    "create table import as select repeat(md5(g::text), 30) t from generate_series(1, 500000) g; drop table import"
)
IMPORTS = 14


def waited(condition: Callable[[], bool], limit_s: float, what: str) -> float:
    """Wait for something; return how long it took (s)."""
    begun = time.monotonic()
    while not condition():
        assert time.monotonic() - begun < limit_s, f"not within {limit_s:g} s: {what}"
        time.sleep(1)
    return time.monotonic() - begun


def followers(cluster: LabCluster, component: str) -> list[str]:
    leader = cluster.leader(component)
    return [host for host in cluster.hosts if host != leader]


def test_a_damaged_store_of_the_dcs_is_put_aside(cluster: LabCluster, measured: Measured) -> None:
    host, store = followers(cluster, "etcd")[0], f"/var/lib/etcd/{cluster.design.spec.name}"
    noise = f"dd if=/dev/urandom of={store}/member/snap/db bs=4096 count=4 conv=notrunc"
    cluster.inside(host, "rm", "-rf", f"{store}.damaged")
    cluster.inside(host, "sh", "-c", f"systemctl stop etcd && {noise} && systemctl start --no-block etcd")
    waited(lambda: bool(cluster.inside(host, "find", f"{store}.damaged", check=False)), REJOINED_S, "put aside")
    measured("a member with a damaged store is back (s)", cluster.ready(REJOINED_S))


@only("postgres", reason="Galera has nothing like pg_rewind or its role")
def test_apply_makes_the_rewind_role_that_an_interrupted_bootstrap_lacks(cluster: LabCluster) -> None:
    leader, psql = cluster.leader("postgres"), ("runuser", "-u", "postgres", "--", "psql", "-XqAtc")
    granted = "SELECT oid::regprocedure FROM pg_proc WHERE proacl::text LIKE '%rewinder=%' ORDER BY oid"
    by_patroni = cluster.inside(leader, *psql, granted)
    assert "pg_read_binary_file" in by_patroni
    for loss in ("REVOKE ALL ON FUNCTION pg_read_binary_file(text) FROM", "DROP OWNED BY rewinder; DROP ROLE"):
        cluster.inside(leader, *psql, f"{loss} rewinder")
        cluster.holdfast("apply", "-y")
        assert cluster.inside(leader, *psql, granted) == by_patroni


def empty_the_dcs(cluster: LabCluster) -> None:
    for host in cluster.hosts:
        cluster.inside(host, "sh", "-ec", f"systemctl stop etcd; rm -r /var/lib/etcd/{cluster.design.spec.name}")
    for host in cluster.hosts:
        cluster.inside(host, "systemctl", "start", "--no-block", "etcd")


@only("postgres", reason="Galera keeps nothing in the dcs")
def test_no_commit_is_lost_with_all_data_of_the_dcs(cluster: LabCluster) -> None:
    empty_the_dcs(cluster)
    sync = ("sh", "-c", f". /etc/profile.d/holdfast-etcd.sh; etcdctl get /holdfast/{cluster.design.spec.name}/sync")
    waited(lambda: '"quorum":1' in cluster.inside("a", *sync, check=False), REJOINED_S, "both replicas vote again")
    leader, (behind, other) = cluster.leader("postgres", seen=cluster.healthy()), followers(cluster, "postgres")
    # Once more, but only a replica that has missed a commit is there to take the leader key.
    cluster.inside(behind, "systemctl", "stop", "patroni")
    cluster.inside(leader, *PSQL, "CREATE TABLE acknowledged ()")
    for host in (other, leader):
        cluster.inside(host, "systemctl", "stop", "patroni")
    empty_the_dcs(cluster)
    cluster.inside(behind, "systemctl", "start", "--no-block", "patroni")
    refusal = ("journalctl", "-qu", "patroni", f"--since=@{time.time():.0f}", "--grep", "may lack commits")
    waited(lambda: bool(cluster.inside(behind, *refusal, check=False)), REJOINED_S, "it refuses to lead")
    for host in (other, leader):
        cluster.inside(host, "systemctl", "start", "patroni")
    cluster.inside(cluster.leader("postgres", seen=cluster.healthy()), *PSQL, "DROP TABLE acknowledged")


@only("postgres", reason="Galera has no slots; `test_database_failover.py` has a member of it copied anew")
def test_an_import_while_a_replica_is_off_costs_its_slot_and_not_the_disk(
    cluster: LabCluster, measured: Measured
) -> None:
    leader, absent = cluster.leader("postgres"), followers(cluster, "postgres")[0]
    cluster.power("off", absent)
    for _ in range(IMPORTS):
        cluster.inside(leader, *PSQL, IMPORT, timeout_s=300)
    assert cluster.leader("postgres") == leader
    cluster.power("on", absent)
    begun = time.monotonic()
    reason = ("find", "/run/postgres-upkeep/reason")
    waited(lambda: bool(cluster.inside(absent, *reason, check=False)), COPIED_S, "copied anew")
    cluster.ready(COPIED_S)
    measured("a replica without its log is back, copied anew (s)", time.monotonic() - begun)


@only("postgres", reason="`test_replicated_rows.py` has the tables that Galera does not replicate")
def test_status_warns_of_an_unlogged_table(cluster: LabCluster) -> None:
    leader, warning = cluster.leader("postgres"), "unlogged tables are on no replica"
    cluster.inside(leader, *PSQL, "CREATE UNLOGGED TABLE scratch (n int)")
    assert warning in cluster.holdfast("status").stdout
    cluster.inside(leader, *PSQL, "DROP TABLE scratch")
    assert warning not in cluster.holdfast("status").stdout


def test_an_apply_leads_back_from_a_full_disk(cluster: LabCluster) -> None:
    host, reserve = followers(cluster, "postgres")[0], "/var/lib/holdfast/reserve"
    cluster.inside(host, "sh", "-c", "cat /dev/zero > /root/import.csv", check=False, timeout_s=300)
    said = cluster.holdfast("apply", "-y").stdout
    assert "/root/import.csv" in said
    assert not cluster.inside(host, "find", reserve, check=False)
    cluster.inside(host, "rm", "/root/import.csv")
    cluster.holdfast("apply", "-y")
    assert cluster.inside(host, "find", reserve)
    cluster.ready()

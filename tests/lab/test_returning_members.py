"""A member that returns empty, damaged or with an old disk takes nothing away from the others."""

import json
import time
from collections.abc import Iterator

import pytest

from holdfast.engines.cache.valkey.service.server import WRITE_TOLERANCE_S
from holdfast.host.waiting import holds_within
from tests.support.lab.cluster import LabCluster, made_healthy, own_cluster
from tests.support.lab.measurements import Measured

pytestmark = [pytest.mark.lab, pytest.mark.long]

SPEC = """\
name: returning
hosts:
  a: {address: 10.140.0.11}
  b: {address: 10.140.0.12}
  c: {address: 10.140.0.13}
layers:
  edge: {vip: 10.140.0.100}
  app: {source: examples/shop, command: python3 -m shop, files: [uploads],
        packages: [uvicorn, python3-starlette, python3-psycopg, python3-psycopg-c, python3-redis, python3-jinja2]}
  database: {}
  cache: {}
  uploads: {kind: files}
"""
CACHE_CLIENT = r"""
export REDISCLI_AUTH=$(sed -n 's/^user app on >\([^ ]*\).*/\1/p' /etc/valkey/users.acl)
exec valkey-cli --tls --insecure --user app "$@"
"""
SERVER, SENTINEL = "valkey-server", "valkey-sentinel"
DATA, QUARANTINE = "/var/lib/valkey/appendonlydir", "/var/lib/valkey.damaged"
# Ends of waits, not promises. Sentinels that may fail over do so within a few seconds.
REJOINED_S, FAILED_OVER_S = 90.0, 10.0


@pytest.fixture(scope="module")
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    with own_cluster(tmp_path_factory, "returning", SPEC) as cluster:
        cluster.holdfast("apply", "-y", timeout_s=600)
        yield cluster


@pytest.fixture
def cluster(lab: LabCluster, request: pytest.FixtureRequest) -> LabCluster:
    return made_healthy(lab, request)


def query_cache(cluster: LabCluster, host: str, *command: str) -> str:
    return cluster.inside(host, "sh", "-c", CACHE_CLIENT, "client", *command, check=False).strip()


def wait_for_replication(cluster: LabCluster) -> list[str]:
    """Wait until two cache servers follow the third; return the hosts, the primary first."""

    def follows(host: str) -> bool:
        return "master_link_status:up" in query_cache(cluster, host, "INFO", "replication")

    assert holds_within(lambda: sum(map(follows, cluster.hosts)) == 2, REJOINED_S, 1.0)
    return sorted(cluster.hosts, key=follows)


def save_session(cluster: LabCluster) -> list[str]:
    """Store a key on all cache servers; return the hosts, the primary first."""
    hosts = wait_for_replication(cluster)
    assert query_cache(cluster, hosts[0], "SET", "session", "cart") == "OK"
    assert_session_everywhere(cluster)
    return hosts


def assert_session_everywhere(cluster: LabCluster) -> None:
    assert [query_cache(cluster, host, "GET", "session") for host in wait_for_replication(cluster)] == 3 * ["cart"]


def systemctl(cluster: LabCluster, hosts: list[str], *arguments: str) -> None:
    for host in hosts:
        cluster.inside(host, "systemctl", *arguments)


def test_a_cache_primary_that_returns_empty_does_not_erase_its_replicas(cluster: LabCluster) -> None:
    primary, *_ = hosts = save_session(cluster)
    systemctl(cluster, hosts, "stop", SENTINEL)
    systemctl(cluster, hosts, "stop", SERVER)
    cluster.inside(primary, "rm", "-r", DATA)
    systemctl(cluster, hosts, "start", "--no-block", SERVER, SENTINEL)
    assert_session_everywhere(cluster)


def test_a_cache_primary_that_is_reverted_while_all_are_off_does_not_lead(cluster: LabCluster) -> None:
    primary, *replicas = hosts = wait_for_replication(cluster)
    assert query_cache(cluster, primary, "SET", "session", "outdated") == "OK"
    cluster.inside(primary, "sh", "-c", f"sleep 1; rm -rf /root/snapshot; cp -a {DATA} /root/snapshot")
    time.sleep(WRITE_TOLERANCE_S + 2)
    save_session(cluster)
    systemctl(cluster, hosts, "stop", SENTINEL)
    systemctl(cluster, hosts, "stop", SERVER)
    cluster.inside(primary, "sh", "-c", f"rm -r {DATA}; mv /root/snapshot {DATA}")
    systemctl(cluster, [primary], "start", "--no-block", SERVER, SENTINEL)
    assert not holds_within(lambda: query_cache(cluster, primary, "PING") == "PONG", FAILED_OVER_S, 1.0)
    systemctl(cluster, replicas, "start", "--no-block", SERVER, SENTINEL)
    assert_session_everywhere(cluster)


def test_an_empty_cache_replica_is_not_promoted(cluster: LabCluster) -> None:
    primary, empty, other = save_session(cluster)
    systemctl(cluster, [empty, other, primary], "stop", SERVER)
    cluster.inside(empty, "rm", "-r", DATA)
    systemctl(cluster, [empty], "start", SERVER)
    promoted = holds_within(lambda: "role:master" in query_cache(cluster, empty, "INFO"), FAILED_OVER_S, 1.0)
    systemctl(cluster, [primary, other], "start", SERVER)
    assert_session_everywhere(cluster)
    assert not promoted


def test_an_application_cannot_forge_damage_in_the_log(cluster: LabCluster) -> None:
    _, replica, _ = save_session(cluster)
    cluster.inside(replica, "rm", "-rf", QUARANTINE)
    query_cache(cluster, replica, "EVAL", "redis.log(redis.LOG_WARNING, 'Unrecoverable error')", "0")
    assert "Unrecoverable error" in cluster.inside(replica, "journalctl", "-u", SERVER, "-n", "20")
    systemctl(cluster, [replica], "restart", SERVER)
    assert not cluster.inside(replica, "find", QUARANTINE, check=False)


def test_real_damage_goes_to_the_quarantine(cluster: LabCluster) -> None:
    _, replica, _ = save_session(cluster)
    systemctl(cluster, [replica], "stop", SERVER)
    cluster.inside(replica, "sh", "-c", f"truncate --size=+512 {DATA}/*.incr.aof")
    systemctl(cluster, [replica], "start", "--no-block", SERVER)
    assert_session_everywhere(cluster)
    assert ".incr.aof" in cluster.inside(replica, "find", QUARANTINE)


def test_a_host_that_is_reverted_to_a_snapshot_serves_nothing_stale(cluster: LabCluster, measured: Measured) -> None:
    drill = cluster.holdfast("drill", "run", "snapshot-revert", "-y", "-o", "json", expect=None, timeout_s=900)
    assert drill.stdout, drill.stderr
    record = json.loads(drill.stdout)
    checks = {check["rule"]: check for check in record["checks"]}
    measured("shared files", checks["files: no stale file"]["text"])
    for promise in record["promises"]:
        measured(promise["sentence"], promise["measured"])
    assert checks["files: no stale file"]["verdict"] == "kept"
    assert record["verdict"] == "kept", record["reason"]

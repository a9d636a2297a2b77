"""Clusters that are unsafe on purpose: a drill that finds nothing wrong with them would be worth nothing.

Each has one safety taken out: the shared cluster, or one of its own where the data may not recover. On a cluster as
it is, the same rules are kept by the same drills: that is what `holdfast drill prove --full` shows.
"""

import json
import shutil
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from tests.support.lab.cluster import IGNORED, LabCluster, lab_cluster
from tests.support.lab.measurements import Measured
from tests.support.project import ROOT

pytestmark = [pytest.mark.lab, pytest.mark.long]

UNSAFE = 4
SESSIONS = "/etc/haproxy/sessions.lua"
CACHE = "/etc/valkey/holdfast.conf"
Record = dict[str, Any]
# The application makes routers lead to the database.
ALONE = """\
name: unsafe
hosts: {{a: 10.86.8.11, b: 10.86.8.12, c: 10.86.8.13}}
layers:
  app: {{source: well, command: python3 well.py}}
  database: {{engine: {engine}}}
"""


@dataclass(frozen=True, slots=True)
class Unflushed:
    """An engine's ``client``, which reads statements, and those by which a member flushes no commit any more."""

    client: tuple[str, ...]
    statements: str


UNFLUSHED = {
    "postgres": Unflushed(
        ("runuser", "-u", "postgres", "--", "psql", "-XqAt", "-v", "ON_ERROR_STOP=1", "-d", "app"),
        "ALTER SYSTEM SET fsync = off; SELECT pg_reload_conf();",
    ),
    # InnoDB would still flush each second, and the member that did so last has nearly all.
    "galera": Unflushed(
        ("mariadb", "--batch", "--skip-column-names"),
        "SET GLOBAL innodb_flush_log_at_timeout = 2700, innodb_flush_log_at_trx_commit = 0, sync_binlog = 0;",
    ),
}


def drill(cluster: LabCluster, name: str, expect: int) -> Record:
    """Run a drill and return its record."""
    done = cluster.holdfast("drill", "run", name, "--seed", "7", "-o", "json", expect=expect, timeout_s=600)
    record: Record = json.loads(done.stdout)
    return record


@contextmanager
def without(cluster: LabCluster, path: str, words: str, instead: str, *then: str) -> Iterator[None]:
    """Replace words of a file on every host and run a command there; apply brings the file back."""
    for host in cluster.hosts:
        assert words in cluster.inside(host, "cat", path), f"{path} on {host} does not say {words!r}"
    try:
        for host in cluster.hosts:
            cluster.inside(host, "sed", "--in-place", f"s/{words}/{instead}/", path)
            cluster.inside(host, *then)
            cluster.ready()
        yield
    finally:
        cluster.ready()
        cluster.holdfast("apply", "-y")
        assert cluster.data("plan")["changes"] == []


def broken_rules(record: Record) -> dict[str, str]:
    """Return what the checkers found broken: rule → text."""
    return {each["rule"]: each["text"] for each in record["checks"] if each["verdict"] == "broken"}


@contextmanager
def late_failover(cluster: LabCluster) -> Iterator[None]:
    """Take early failover out of the design: it closes a leader that was replaced by itself, whatever routers do."""
    cluster.edit("database: {", "database: {early_failover: false, ")
    try:
        cluster.holdfast("apply", "-y")
        yield
    finally:
        cluster.edit("early_failover: false, ", "")
        cluster.holdfast("apply", "-y")
        cluster.ready()


def test_sessions_left_on_a_leader_without_its_supervisor_are_caught(cluster: LabCluster, measured: Measured) -> None:
    """Its supervisor hangs, another leads: whoever still has a session with the old one is served by it.

    Writes wait there for a standby that follows another. Reads do not: what they see is old.
    """
    words = "server.reference:shut_sess()"
    with late_failover(cluster), without(cluster, SESSIONS, words, "", "systemctl", "reload", "haproxy.service"):
        record = drill(cluster, "postgres-patroni-hang", UNSAFE)
    rules = broken_rules(record)
    assert "sql: stale" in rules, (record["reason"], record["checks"])
    for rule, text in rules.items():
        measured(f"with sessions left open, {rule}", text)


def test_a_cache_that_needs_no_replica_is_caught(cluster: LabCluster, measured: Measured) -> None:
    """Cut off with its clients, the old primary goes on; what it acknowledged then is thrown away."""
    words = "min-replicas-to-write "
    with without(cluster, CACHE, f"{words}1", f"{words}0", "systemctl", "restart", "valkey-server.service"):
        record = drill(cluster, "cache-primary-isolated", UNSAFE)
    assert "cache: cache lost" in broken_rules(record), (record["reason"], record["checks"])
    measured("without min-replicas-to-write", broken_rules(record)["cache: cache lost"])
    two = [
        each["text"] for each in record["moments"] if each["kind"] == "violation" and "cache primary" in each["text"]
    ]
    assert two, record["moments"]
    measured("without min-replicas-to-write", two[0])


def test_a_cluster_that_replicates_without_waiting_is_caught(cluster: LabCluster, measured: Measured) -> None:
    cluster.edit("rto: 30s}", "rto: 30s, durability: performance}")
    cluster.holdfast("apply", "-y")
    try:
        record = drill(cluster, "leader-isolated-with-clients", UNSAFE)
        lost = next(each for each in record["checks"] if each["rule"] == "sql: lost")
        assert lost["verdict"] == "broken", lost
        measured("acknowledged and lost without waiting for a standby", lost["text"])
        cluster.ready()
        # A split brain: nobody demotes the old leader, and its commits wait for nobody.
        moments = drill(cluster, "postgres-patroni-hang", UNSAFE)["moments"]
        assert any(each["kind"] == "violation" and "database leader" in each["text"] for each in moments), moments
    finally:
        cluster.ready()
        cluster.edit(", durability: performance", "")
        cluster.holdfast("apply", "-y")


@pytest.mark.parametrize("engine", UNFLUSHED)
def test_commits_that_are_not_flushed_are_lost_with_all_servers(
    tmp_path: Path, measured: Measured, engine: str
) -> None:
    """Flushing ends when the drill's clients have begun, some seconds before its cut.

    Any earlier, the cut would take their tables too, and a checker that can read nothing back judges nothing. In
    those seconds no checkpoint is due, so the databases only lose the end of their logs, and start again.
    """
    unsafe, written = UNFLUSHED[engine], "SELECT 1 FROM holdfast_drill.ledger LIMIT 1;"
    shutil.copytree(ROOT / "tests/data/well", tmp_path / "well", ignore=IGNORED)
    with lab_cluster(tmp_path, ALONE.format(engine=engine)) as cluster, ThreadPoolExecutor() as threads:

        def stop_flushing(host: str) -> None:
            cluster.inside(host, *unsafe.client, stdin=unsafe.statements)
            # The kernel writes a file back 30 s after it became dirty: they count from now.
            cluster.inside(host, "sync", "--file-system", "/var/lib")

        cluster.holdfast("apply", "-y", timeout_s=400)
        hosts, played = cluster.hosts, threads.submit(drill, cluster, "cold-start", UNSAFE)
        while not played.done() and not cluster.inside("a", *unsafe.client, stdin=written, check=False):
            time.sleep(0.2)
        list(threads.map(stop_flushing, hosts))
        record = played.result()
    (path,) = [each for each in record["paths"] if each["name"] == "sql write"]
    assert record["verdict"] == "broken"
    assert "sql: lost" in broken_rules(record), (record["reason"], record["checks"])
    assert 0 < path["lost"] <= path["acknowledged"]
    measured(f"{engine} without a flush at commit", broken_rules(record)["sql: lost"])

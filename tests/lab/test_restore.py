"""Among orders a table is dropped: back to right before it, with the whole cluster, and to the state before that."""

import shlex
import subprocess
import time

import pytest

from holdfast.drills.history import History, Kind, of_kind
from lab.cluster import LabCluster
from lab.customers import Customers
from lab.measurements import Measured

pytestmark = [pytest.mark.lab, pytest.mark.long]

RESTORED_S = 120.0
# Each begins a new timeline in the log.
FAILOVERS = 10
AS_POSTGRES = ("setpriv", "--reuid=postgres", "--regid=postgres", "--init-groups")


def sql(cluster: LabCluster, text: str) -> str:
    argv = (*AS_POSTGRES, "psql", "-XqAt", "-v", "ON_ERROR_STOP=1", "-d", "app", "-c", text)
    return cluster.inside(cluster.leader("postgres"), *argv).strip()


def in_copy(said: str, question: str) -> str:
    """What the copy answers that the command line has just opened, by the line that it printed."""
    line = next(each.strip() for each in said.splitlines() if each.strip().startswith("ssh -t "))
    strange = ("-o", "StrictHostKeyChecking=no", "-o", "UserKnownHostsFile=/dev/null", "-o", "LogLevel=ERROR")
    argv = ("ssh", *strange, *shlex.split(line)[2:], "-d", "app", "-XqAtc", shlex.quote(question))
    return subprocess.run(argv, check=True, capture_output=True, text=True, timeout=60).stdout.strip()


def kept(customers: Customers, orders: History) -> int:
    there = {key for key, _ in customers.orders}
    return sum(each.key in there for each in orders)


def test_a_dropped_table_is_back_with_all_orders_before_and_none_after(
    cluster: LabCluster, measured: Measured
) -> None:
    cluster.edit("  cache: {}", "  cache: {}\n  backup: {}")
    try:
        cluster.holdfast("apply", "-y", timeout_s=400)
        cluster.holdfast("backup", "run", "-y")
        sql(cluster, "CREATE TABLE precious AS SELECT generate_series(1, 1000) AS id")
        with cluster.customers() as customers:
            customers.shop_calmly()
            for _ in range(FAILOVERS):
                cluster.holdfast("switchover", "-y")
            customers.shop_calmly()
            drop_s = time.monotonic()
            sql(cluster, "DROP TABLE precious")
            dropped_s = time.monotonic()
            customers.shop_calmly()
            for _ in range(2):
                beside = cluster.holdfast("restore", "--before-drop", "--beside", "-y", timeout_s=400).stderr
                assert in_copy(beside, "SELECT count(*) FROM precious") == "1000"
            assert sql(cluster, "SELECT to_regclass('precious') IS NULL") == "t"
            for name in ("precious", "restored.precious"):
                cluster.holdfast("restore", "--before-drop", "--table", "precious", "-y", timeout_s=400)
                assert sql(cluster, f"SELECT count(*) FROM {name}") == "1000"
            begun_s = time.monotonic()
            said = cluster.holdfast("restore", "--before-drop", "-y", timeout_s=400).stderr
            customers.shop_calmly()
        assert "right before table precious was dropped" in said
        made = tuple(each for each in of_kind(customers.history, Kind.WRITE) if each.ok)
        before = tuple(each for each in made if each.ended_s < drop_s)
        after = tuple(each for each in made if dropped_s < each.started_s and each.ended_s < begun_s)
        assert before
        assert after
        assert kept(customers, before) == len(before)
        assert kept(customers, after) == 0
        assert sql(cluster, "SELECT count(*) FROM precious") == "1000"
        away_s = customers.writes_gap_s()
        measured("no order while the database was restored (s)", away_s)
        assert away_s < RESTORED_S
        cluster.ready()
        cluster.holdfast("restore", "--undo", "-y", timeout_s=400)
        keys = ", ".join(f"'{each.key}'" for each in after)
        assert sql(cluster, f"SELECT count(*) FROM orders WHERE key IN ({keys})") == str(len(after))
        assert sql(cluster, "SELECT count(*) FROM restored.precious") == "1000"
        cluster.ready()
    finally:
        cluster.edit("  cache: {}\n  backup: {}", "  cache: {}")
        cluster.holdfast("apply", "-y", timeout_s=400)

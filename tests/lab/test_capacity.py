"""How many visitors a cluster serves: the same figure again and again, and what is at its limit, made on purpose."""

import json
import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any

import pytest

from holdfast.testing.lab import slow_disk
from tests.support.lab.cluster import LabCluster
from tests.support.lab.measurements import Measured

pytestmark = [pytest.mark.lab, pytest.mark.long]

SPREAD = 0.2
SLOW = """
alter table orders rename to kept;
create view orders as select kept.* from kept, ({}) as slow;
grant select on orders to public
"""
PAUSE, COUNT = "select pg_sleep(0.3)", "select count(*) as number from generate_series(1, 1000000)"
ORDERS = ("--page", "/api/orders?after=0&limit=1")
QUICK = "drop view orders; alter table kept rename to orders"
WRITES_PER_S = 30
HOG = "while :; do :; done"


def load(cluster: LabCluster, *options: str) -> dict[str, Any]:
    """Measure the capacity of the cluster as it is now; return what was found with all hosts."""
    found: dict[str, Any] = cluster.data("drill", "load", "-y", "--crowd", "0", *options)["capacity"][0]
    return found


def sql(cluster: LabCluster, statement: str) -> None:
    as_postgres = ("runuser", "-u", "postgres", "--", "psql", "-qX", "-v", "ON_ERROR_STOP=1", "-d", "app")
    cluster.inside(cluster.leader("postgres"), *as_postgres, "-c", statement)


@contextmanager
def slow_statement(cluster: LabCluster, slowly: str) -> Iterator[str]:
    """Whoever reads orders also does something slow. There must be one to read."""
    with cluster.customers():
        time.sleep(2)
    sql(cluster, SLOW.format(slowly))
    try:
        yield "a slow statement in the database: SELECT"
    finally:
        sql(cluster, QUICK)


@contextmanager
def tired_disk(cluster: LabCluster) -> Iterator[str]:
    """The disk of the database's leader takes few writes, less than drills allow it."""
    host, lab = cluster.leader("postgres"), cluster.lab.plan.name
    slow_disk.throttle_disk(lab, host, WRITES_PER_S)
    try:
        yield f"the disk of {host}"
    finally:
        slow_disk.unthrottle_disk(lab, host)


@contextmanager
def busy_processor(cluster: LabCluster) -> Iterator[str]:
    """Something else takes a whole processor."""
    host = cluster.hosts[0]
    cluster.inside(host, "systemd-run", "--unit=greedy", "sh", "-c", HOG)
    try:
        yield "greedy.service"
    finally:
        cluster.inside(host, "systemctl", "stop", "greedy.service")


def test_the_same_number_is_found_three_times(cluster: LabCluster, measured: Measured) -> None:
    found = [load(cluster)["per_s"] for _ in range(3)]
    measured("requests a second served in time", ", ".join(f"{each:.0f}" for each in found))
    with measured.in_time():
        assert max(found) - min(found) <= SPREAD * max(found)


def test_a_crowd_beyond_the_capacity_leaves_the_site_serving(cluster: LabCluster, measured: Measured) -> None:
    """This computer can overload only a slow page. The shop answers it with an error if it waits for too long."""
    with slow_statement(cluster, PAUSE):
        done = cluster.holdfast("drill", "load", "-y", *ORDERS, "-o", "json", timeout_s=600)
    found = json.loads(done.stdout)
    crowd, visitors = found["crowd"], found["crowd"]["visitors"]
    unserved_count = sum(visitors[kind] for kind in ("failed", "turned_away", "late"))
    served_per_s = (visitors["requests"] - unserved_count) / crowd["duration_s"]
    capacity_per_s = found["capacity"][0]["per_s"]
    measured("requests a second", f"{served_per_s:.0f} of {crowd['rate_per_s']:.0f}; capacity {capacity_per_s:.0f}")
    measured("failed", f"{visitors['failed']} of {visitors['requests']}")
    assert visitors["turned_away"]
    with measured.in_time():
        assert served_per_s >= 0.8 * capacity_per_s


@pytest.mark.parametrize(
    ("cause", "options"),
    [
        pytest.param(partial(slow_statement, slowly=PAUSE), ORDERS, id="slow-statement"),
        pytest.param(partial(slow_statement, slowly=COUNT), ORDERS, id="heavy-statement"),
        pytest.param(tired_disk, (), id="slow-disk"),
        pytest.param(busy_processor, (), id="busy-processor"),
    ],
)
def test_what_is_at_its_limit_is_named(cluster: LabCluster, measured: Measured, cause: Any, options: Any) -> None:
    with cause(cluster) as culprit:
        found = load(cluster, *options)
    measured("requests a second served in time", found["per_s"])
    limit = found["limit"]
    assert culprit in "\n".join((limit["what"], *limit["evidence"]))

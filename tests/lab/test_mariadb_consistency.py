"""What Jepsen found in MariaDB Galera Cluster 12.1.2, tried on ours: lost commits, lost updates and stale reads.

HOLDFAST_CUT_SEED gives other moments and other victims.
"""

import asyncio
import os
import random
import statistics
import time
from collections.abc import Callable, Iterator
from functools import partial

import pytest

from holdfast.engines.database.mariadb.names import STANDARD
from holdfast.engines.database.mariadb.service.facts import LAST_VIEW
from tests.support.lab.cluster import LabCluster
from tests.support.lab.edges import seconds_until
from tests.support.lab.engines import GALERA, Database, machines_for, only
from tests.support.lab.list_append import REWRITE, Lists, appended
from tests.support.lab.measurements import Measured

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    only("galera", reason="the report is about Galera, and so are its settings"),
]

SEED = int(os.environ.get("HOLDFAST_CUT_SEED", "1"))
# The application makes routers lead to the database.
SPEC = """\
name: lists
hosts: {a: 10.81.47.11, b: 10.81.47.12, c: 10.81.47.13}
layers:
  app: {source: well, command: python3 well.py}
  database: {engine: galera, writers: one}
"""
# The majority needs about 2 s to go on alone: crashes come before, during and after that.
PAUSE_S = 5.0
WRITES = 250
# For so many seconds a member receives commits and does not apply them, as behind a large transaction.
LAG = "FLUSH TABLES WITH READ LOCK; DO SLEEP({})"


@pytest.fixture(scope="module")
def lab(request: pytest.FixtureRequest) -> Iterator[Database]:
    with machines_for(request, SPEC, "well") as cluster:
        cluster.holdfast("apply", "-y", timeout_s=400)
        yield Database(cluster, GALERA, "holdfast_drill")


def set_writers(cluster: LabCluster, writers: str) -> None:
    spec = SPEC.replace("writers: one", f"writers: {writers}")
    if cluster.file.read_text() != spec:
        cluster.file.write_text(spec)
        cluster.holdfast("apply", "-y")


def kill(cluster: LabCluster, *hosts: str) -> None:
    for host in hosts:
        cluster.inside(host, "systemctl", "kill", "--kill-whom=main", "--signal=KILL", STANDARD.unit)


def cut_power(cluster: LabCluster, *hosts: str) -> None:
    cluster.lab.power_off(*hosts)
    cluster.lab.power_on(*hosts)


def sides(database: Database) -> tuple[str, list[str]]:
    """Return the writer, and the others."""
    writer = database.leader()
    return writer, [host for host in database.cluster.hosts if host != writer]


def work(lists: Lists) -> None:
    enough = lists.acknowledged.total() + WRITES
    seconds_until(lambda: lists.acknowledged.total() > enough)


def nemesis(database: Database, dice: random.Random, lists: Lists) -> None:
    """Cut the writer off three times. During the partition it crashes, or the majority does, or all do."""
    cluster = database.cluster
    crashes = [kill, cut_power, dice.choice((kill, cut_power))]
    for crash, who in zip(crashes, dice.sample(("writer", "majority", "all"), 3), strict=True):
        work(lists)
        writer, others = sides(database)
        with cluster.cut_between([writer], others):
            time.sleep(after_s := dice.uniform(0, PAUSE_S))
            print(f"{time.monotonic():.3f} s: {crash.__name__} {who}, {after_s:.1f} s after {writer} was cut off")
            crash(cluster, *{"writer": [writer], "majority": others, "all": [writer, *others]}[who])
            time.sleep(dice.uniform(0, PAUSE_S))
        cluster.ready()
    work(lists)


def broken(
    cluster: LabCluster, measured: Measured, meanwhile: Callable[[Lists], None], **settings: str
) -> set[tuple[str, str]]:
    """Run the workload; return the style and the rule of each violation."""
    lists = asyncio.run(appended(cluster, SEED, meanwhile, **settings))
    reads_ms = [1000 * (each.ended_s - each.started_s) for reads in lists.reads.values() for each in reads]
    measured("acknowledged writes", dict(lists.acknowledged))
    measured(f"median of {len(reads_ms)} reads (ms)", statistics.median(reads_ms))
    measured("violations", dict(found := lists.violations()))
    return set(found)


def test_a_majority_that_crashes_before_it_has_applied_a_commit_waits_for_the_writer(database: Database) -> None:
    cluster, (writer, others) = database.cluster, sides(database)
    assert {database.mark(writer)} == database.marks()
    for host in others:
        cluster.inside(host, "systemd-run", "--collect", "mariadb", "-e", LAG.format(60))
        asleep = "SELECT id FROM information_schema.processlist WHERE state = 'User sleep'"
        seconds_until(partial(database.sql, asleep, host))
    database.sql("UPDATE mark SET id = 1", writer)
    with cluster.cut_between([writer], others):
        seconds_until(
            lambda: all(cluster.inside(each, "cat", str(LAST_VIEW)).count("member:") == 2 for each in others)
        )
        # Time enough for them to note that they are synced without the writer.
        time.sleep(2)
        kill(cluster, *others)
    # Only they are asked: the writer has it anyway.
    for host in others:
        seconds_until(partial(database.sql, "SELECT id FROM mark", host, check=False), 120)
        assert database.marks(host) == {"1"}


@pytest.mark.parametrize("writers", ["one", "all"])
def test_crashes_during_partitions_lose_nothing_and_no_read_is_stale(
    database: Database, measured: Measured, writers: str
) -> None:
    set_writers(database.cluster, writers)
    assert not broken(database.cluster, measured, partial(nemesis, database, random.Random(f"{SEED} {writers}")))


def test_snapshot_isolation_is_what_prevents_lost_updates(database: Database, measured: Measured) -> None:
    set_writers(database.cluster, "all")
    assert (REWRITE, "lost") in broken(database.cluster, measured, work, innodb_snapshot_isolation="OFF")


def test_a_writer_that_lags_reads_stale_rows_only_without_sync_wait(database: Database, measured: Measured) -> None:
    def lag(lists: Lists) -> None:
        database.sql(LAG.format(2), "c")
        work(lists)

    set_writers(database.cluster, "all")
    assert "stale" in {rule for _, rule in broken(database.cluster, measured, lag, wsrep_sync_wait="0")}
    assert not broken(database.cluster, measured, lag)

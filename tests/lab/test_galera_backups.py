"""Galera: a table is dropped while others write, and all members go back to right before that, and forth again."""

import time
from collections.abc import Iterator
from datetime import UTC, datetime
from itertools import pairwise

import pytest

from lab.cluster import LabCluster, lab_cluster
from lab.measurements import Measured

pytestmark = [pytest.mark.lab, pytest.mark.long]

SPEC = """\
name: gback
hosts: {a: 10.80.7.11, b: 10.80.7.12, c: 10.80.7.13}
layers:
  database: {engine: galera}
  backup: {}
"""
# Saves the time, again and again, and notes each that was acknowledged.
WRITER = """
while sleep 0.5; do
    now=$(date +%s%N)
    timeout 5 mariadb -e "INSERT INTO shop.ticks VALUES ($now)" && echo "$now" >>/root/saved
done
"""
AWAY_S = 60.0


def sql(cluster: LabCluster, text: str) -> str:
    argv = ("mariadb", "--batch", "--skip-column-names", "--execute", text)
    return cluster.inside(cluster.leader("galera"), *argv).strip()


def saved(cluster: LabCluster) -> set[str]:
    return {each for host in cluster.hosts for each in cluster.inside(host, "cat", "/root/saved").split()}


def ticks(cluster: LabCluster) -> set[str]:
    return set(sql(cluster, "SELECT at FROM shop.ticks").split())


def make_table(cluster: LabCluster, name: str) -> None:
    sql(cluster, f"USE shop; CREATE OR REPLACE TABLE {name} (id INT PRIMARY KEY) SELECT seq AS id FROM seq_1_to_1000")


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    """A database with one backup, to which every host keeps writing."""
    with lab_cluster(tmp_path_factory.mktemp("gback"), SPEC) as made:
        made.holdfast("apply", "-y", timeout_s=400)
        sql(made, "CREATE OR REPLACE DATABASE shop; CREATE TABLE shop.ticks (at BIGINT PRIMARY KEY)")
        made.holdfast("backup", "run", "-y")
        for host in made.hosts:
            made.inside(host, "systemd-run", "--quiet", "--unit=writer", "bash", "-c", WRITER)
        yield made


def test_a_dropped_table_comes_back_alone(shop: LabCluster) -> None:
    make_table(shop, "single")
    sql(shop, "DROP TABLE shop.single")
    shop.holdfast("restore", "--before-drop", "--table", "single", "-y", timeout_s=400)
    assert sql(shop, "SELECT count(*) FROM shop.single") == "1000"
    assert saved(shop) <= ticks(shop)


def test_all_members_go_back_to_before_a_drop_and_forth_again(shop: LabCluster, measured: Measured) -> None:
    make_table(shop, "precious")
    before = saved(shop)
    sql(shop, "DROP TABLE shop.precious")
    shop.holdfast("restore", "--before-drop", "-y", timeout_s=400)
    shop.healthy()
    assert sql(shop, "SELECT count(*) FROM shop.precious") == "1000"
    given_up = saved(shop) - ticks(shop)
    assert given_up
    assert not given_up & before
    away_s = max(after - one for one, after in pairwise(sorted(int(each) / 1e9 for each in saved(shop))))
    measured("nothing could be saved while all members went back (s)", away_s)
    shop.holdfast("restore", "--undo", "-y", timeout_s=400)
    shop.healthy()
    assert sql(shop, "SHOW TABLES IN shop LIKE 'precious'") == ""
    assert before | given_up <= ticks(shop)
    with measured.in_time():
        assert away_s < AWAY_S


def test_a_restore_to_a_time_has_all_before_it_and_nothing_after(shop: LabCluster) -> None:
    make_table(shop, "prices")
    # The log knows whole seconds only.
    moment = datetime.fromtimestamp(int(time.time()) + 1, UTC)
    time.sleep(1)
    sql(shop, "DELETE FROM shop.prices WHERE id > 1")
    shop.holdfast("restore", "--to", moment.isoformat(), "-y", timeout_s=400)
    shop.healthy()
    assert sql(shop, "SELECT count(*) FROM shop.prices") == "1000"


def test_a_backup_is_proved(shop: LabCluster) -> None:
    assert "tables read" in shop.holdfast("backup", "prove", "-y", timeout_s=400).stderr

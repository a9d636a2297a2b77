"""Hosts come, go and move by edits of the file, among customers; in the end the cluster leaves its servers."""

import json
import time
from pathlib import Path

import pytest

from holdfast.testing.drills.history import RequestKind, requests_of_kind
from tests.support.lab.cluster import LabCluster, lab_cluster, spec_of
from tests.support.lab.customers import Customers
from tests.support.lab.host_changes import (
    APPLY_S,
    apply,
    assert_cleared,
    customers_of,
    cut_apply,
    name_hosts,
    start_machines,
)
from tests.support.lab.measurements import Measured

pytestmark = [pytest.mark.lab, pytest.mark.long]

SHOP = spec_of("hosts", "10.85.0")


def assert_served(customers: Customers, measured: Measured, during: str) -> None:
    measured(f"{during}: orders, none lost", customers.assert_nothing_lost())
    measured(f"{during}: longest time without an order (s)", customers.writes_gap_s())
    measured(f"{during}: requests without a good answer at the first try", customers.failures())
    assert [each for each in requests_of_kind(customers.history, RequestKind.WRITE) if not each.ok] == []


def assert_members(cluster: LabCluster, asked: str) -> None:
    """The engines themselves count the hosts of the file, and no others."""
    members = json.loads(cluster.inside(asked, "bash", "-lc", "etcdctl member list -w json"))["members"]
    assert sorted(each["name"] for each in members if not each.get("isLearner")) == cluster.hosts
    sentinel = cluster.inside(asked, "cat", "/var/lib/valkey/sentinel.conf")
    assert sentinel.count("known-sentinel") == len(cluster.hosts) - 1


def exchange_two(cluster: LabCluster, measured: Measured) -> None:
    """Two hosts come and two go, the leader among them, in one edit; the apply is killed twice."""
    cluster.holdfast("switchover", "--to", "a", "-y")
    name_hosts(cluster, a=11, b=12, c=13, d=14, e=15)
    start_machines(cluster)
    assert len(cluster.lab.plan.machines) == 5
    name_hosts(cluster, c=13, d=14, e=15)
    with customers_of(cluster) as customers:
        customers.shop_calmly()
        begun = time.monotonic()
        cut_apply(cluster, at="etcd@e joins")
        cut_apply(cluster, at="etcd@b leaves")
        apply(cluster)
        measured("two hosts were exchanged within (s)", time.monotonic() - begun)
        cluster.holdfast("switchover", "--to", "d", "-y")
        customers.shop_calmly()
    assert_served(customers, measured, "exchange")
    assert_members(cluster, "d")
    for host in "ab":
        assert_cleared(cluster, host)
        assert cluster.inside(host, "find", "/var/lib/postgresql", "-name", "pg_control")


def drop_dead_leader(cluster: LabCluster, measured: Measured) -> None:
    """The leader's host dies, and one that has left before takes its place."""
    cluster.power("off", "d")
    cluster.leader("postgres", within_s=90)
    name_hosts(cluster, a=11, c=13, e=15)
    start_machines(cluster)
    assert "--without d" in cluster.holdfast("apply", "-y", expect=3).stderr
    with customers_of(cluster) as customers:
        apply(cluster, "--without", "d")
    assert_served(customers, measured, "dead host")
    assert_members(cluster, "a")


def change_address_and_name(cluster: LabCluster, measured: Measured) -> None:
    cluster.power("off", "e")
    name_hosts(cluster, a=11, c=13, e=25)
    start_machines(cluster)
    assert len(cluster.lab.plan.machines) == 3
    cluster.leader("postgres", within_s=90)
    with customers_of(cluster) as customers:
        apply(cluster)
        name_hosts(cluster, a=11, x=13, e=25)
        apply(cluster)
    assert_served(customers, measured, "new address, new name")
    assert_members(cluster, "a")


def remove_and_return(cluster: LabCluster, _measured: Measured) -> None:
    with customers_of(cluster) as before:
        before.shop_calmly()
    assert "/var/lib/postgresql/17/hosts" in cluster.holdfast("remove", "-y", timeout_s=APPLY_S).stdout
    for host in "ae":
        assert_cleared(cluster, host)
    apply(cluster)
    with customers_of(cluster) as after:
        after.shop_calmly()
    before.assert_nothing_lost(after.orders)


def test_hosts_come_and_go_while_customers_order(tmp_path: Path, measured: Measured) -> None:
    with lab_cluster(tmp_path, SHOP) as cluster:
        apply(cluster)
        for change in (exchange_two, drop_dead_leader, change_address_and_name, remove_and_return):
            change(cluster, measured)


def test_backups_logs_and_metrics_move_with_their_host(tmp_path: Path, measured: Measured) -> None:
    """One of their two places leaves."""
    places = "\n  backup: {to: [{hosts: [b, c]}]}\n  logs: {hosts: [b, c]}\n  metrics: {hosts: [b, c]}"
    with lab_cluster(tmp_path, spec_of("places", "10.85.1").replace("cache: {}", f"cache: {{}}{places}")) as cluster:
        apply(cluster)
        cluster.holdfast("backup", "run", "-y")
        cluster.inside("b", "systemd-cat", "-t", "trial", "echo", "farewell")
        name_hosts(cluster, a=11, b=12, c=13, d=14)
        start_machines(cluster)
        assert len(cluster.lab.plan.machines) == 4
        cluster.file.write_text(cluster.file.read_text().replace("[b, c]", "[c, d]"))
        name_hosts(cluster, a=11, c=13, d=14)
        with customers_of(cluster) as customers:
            apply(cluster)
        assert_served(customers, measured, "places move")
        assert_cleared(cluster, "b")
        assert [each["host"] for each in cluster.data("logs", "farewell")["lines"]] == ["b"]
        cluster.holdfast("backup", "run", "-y")
        cluster.holdfast("backup", "prove", "-y", timeout_s=APPLY_S)

"""A cluster with every layer on Debian 14."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from holdfast.core.contract.templates import program_source
from holdfast.engines.metrics.prometheus.alert_commands import CURL_WITH_CERTIFICATE
from holdfast.host.waiting import holds_within
from tests.support.lab import checkout, real_patroni
from tests.support.lab.cluster import LabCluster, own_cluster, spec_of
from tests.support.lab.customers import Customers
from tests.support.lab.measurements import Measured

pytestmark = [pytest.mark.lab, pytest.mark.long]

COMMAND_TIMEOUT_S = 900.0
HEALTHY_WITHIN_S = 300.0
LAYERS = f"""\
{checkout.LAYERS.replace("engine: galera", "engine: galera, mutual_trust: true")}\
  site: {{kind: app, source: hosted, php: ., domains: [site.example.org], database: mariadb}}
  backup: {{}}
  metrics: {{}}
  logs: {{}}
  app: {{domains: [shop.example.org], database: database, """
SPEC = spec_of("forky", "10.105.0").replace("  app: {", LAYERS) + "debian: 14\n"


@pytest.fixture(scope="module")
def forky(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    with own_cluster(tmp_path_factory, "forky", SPEC, "till", "hosted") as cluster:
        cluster.holdfast("apply", "-y", timeout_s=COMMAND_TIMEOUT_S)
        cluster.healthy(HEALTHY_WITHIN_S)
        checkout.open_tills(cluster)
        yield cluster


def test_the_cluster_runs_the_engines_of_debian_14_without_drift(forky: LabCluster) -> None:
    assert checkout.sql(forky, checkout.POSTGRES, "SHOW server_version")[0].startswith("18.")
    forky.holdfast("plan", "--exit-code")
    for host in forky.hosts:
        assert forky.inside(host, "systemctl", "--failed", "--no-legend") == ""


def test_each_patch_works_on_its_patroni_and_is_still_needed(forky: LabCluster) -> None:
    argv = ("python3", "-c", Path(real_patroni.__file__).read_text())
    patches = program_source("holdfast.engines.database.postgres", "sitecustomize")
    assert json.loads(forky.inside("a", *argv, stdin=patches)) == dict.fromkeys(real_patroni.CHECKS, True)
    assert json.loads(forky.inside("a", *argv)) == dict.fromkeys(real_patroni.CHECKS, False)


def test_logs_and_metrics_arrive(forky: LabCluster) -> None:
    forky.inside("a", "systemd-cat", "echo", "greeting")
    assert holds_within(lambda: bool(forky.data("logs", "greeting")["lines"]), 30.0, 1.0)

    host = forky.design.spec.hosts_of("metrics")[-1]
    targets = json.loads(forky.inside(host, *CURL_WITH_CERTIFICATE, f"https://{host}:9090/api/v1/targets"))
    errors = {target["scrapeUrl"]: target["lastError"] for target in targets["data"]["activeTargets"]}
    assert set(errors.values()) == {""}, errors


def test_no_order_is_lost_when_the_leader_loses_its_power(forky: LabCluster, measured: Measured) -> None:
    leader, stock = forky.leader("postgres"), checkout.stock(forky)
    customers = Customers(f"https://{forky.vip}", forky.authority, 5.0, 5.0, "shop.example.org")
    with checkout.clients(forky) as record, customers as shop:
        shop.shop_calmly()
        forky.power("off", leader)
        shop.shop_calmly()
        record.wait_until_served()
        assert forky.leader("postgres") != leader
        forky.power("on", leader)
        measured("healthy again after (s)", forky.ready(HEALTHY_WITHIN_S))
        record.wait_until_served()
    measured("longest time without an order in the shop (s)", shop.writes_gap_s())
    measured("acknowledged", f"{shop.assert_nothing_lost()} shop, {record}")
    assert checkout.losses(forky, record, stock, {}) == []


def test_the_backups_pass_their_restore_tests(forky: LabCluster) -> None:
    forky.holdfast("backup", "run", "-y", timeout_s=COMMAND_TIMEOUT_S)
    assert "tables read" in forky.holdfast("backup", "prove", "-y", timeout_s=COMMAND_TIMEOUT_S).stderr
    find_results = ("find", "/var/lib/pgbackrest", "-name", "*.passed")
    assert any(forky.inside(host, *find_results, check=False) for host in forky.hosts)

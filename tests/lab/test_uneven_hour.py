"""An ordinary hour raises no alert about requests, and the outage that follows it does."""

import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from holdfast.host.waiting import wait_until
from holdfast.testing.lab.plan import gateway
from tests.support.lab.alert_receivers import Messages, web_server
from tests.support.lab.cluster import LabCluster, own_cluster
from tests.support.lab.edges import seconds_until
from tests.support.lab.judged_releases import FORM, GOOD, LAYERS, PATHS, Case, visit, visitors
from tests.support.lab.measurements import Measured

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.sequential]

VIP = "10.149.77.100"
SPEC = f"""\
name: uneven
hosts: {{a: 10.149.77.11, b: 10.149.77.12, c: 10.149.77.13}}
layers:
  edge: {{vip: {VIP}}}
  database: {{}}
  backup: {{}}
  metrics: {{hosts: [a, b], checks: [{{url: "https://wiki.test/"}}, {{url: "https://tables.test/"}}]}}
{LAYERS}"""
WORKING_PATHS = ("/", "/bread/", "/cake/", "/cake/_history/", "/about/", FORM)
ABOUT_REQUESTS = {"RequestsFail", "RequestsSlow", "TrafficStopped", "CheckFails"}
# Periods of six minutes: the visitors' requests a second, and what else happens. The application "tables" stays idle.
PERIOD_S = 360
HOUR = (
    (2, ""),
    (0.3, "scanner"),
    (6, ""),
    (4, "release"),
    (0.02, ""),
    (5, "scanner"),
    (4, "switchover"),
    (0.2, ""),
    (1, "scanner"),
    (3, ""),
)
VERDICT = "/var/lib/prometheus/node-exporter/requests.prom"


def write_sources(folder: Path) -> None:
    for app in PATHS:
        Case(app, "first", ()).write(folder)


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[LabCluster, Messages]]:
    with (
        own_cluster(tmp_path_factory, "uneven", SPEC, write_source=write_sources) as cluster,
        web_server(gateway(cluster.lab.plan)) as messages,
    ):
        (cluster.folder / "hook").write_text(f"{messages.url}/hook\n")
        cluster.edit("metrics: {", "metrics: {alerts: [{webhook: hook}], ")
        cluster.holdfast("apply", "-y", timeout_s=1800)
        cluster.ready()
        for app in PATHS:
            seconds_until(lambda app=app: visit(VIP, app, "/") == 200)
        # The checks fail while a new cluster is being set up.
        wait_until("the first alerts to end", lambda: not firing(cluster), 200, 5)
        messages.came.clear()
        yield cluster, messages


def firing(cluster: LabCluster) -> set[str]:
    return {alert["name"] for alert in cluster.data("alert", "list")["alerts"]} & ABOUT_REQUESTS


def told(messages: Messages) -> list[tuple[str, str]]:
    alerts = (alert for message in messages.by("/hook") for alert in message["alerts"] if alert["status"] == "firing")
    found = ((alert["labels"]["alertname"], alert["annotations"]["what"]) for alert in alerts)
    return [(name, what) for name, what in found if name in ABOUT_REQUESTS]


def test_an_hour_of_uneven_traffic_wakes_nobody(site: tuple[LabCluster, Messages]) -> None:
    cluster, messages = site
    for number, (per_s, event) in enumerate(HOUR):
        end_s = time.monotonic() + PERIOD_S
        with visitors(VIP, Case("wiki", f"period {number}", (), event == "scanner"), per_s, WORKING_PATHS):
            time.sleep(60)
            if event == "release":
                next(case for case in GOOD if (case.app, case.name) == ("wiki", "cold cache")).write(cluster.folder)
                cluster.holdfast("release", "--app", "wiki", "-y", timeout_s=900)
            elif event == "switchover":
                cluster.holdfast("switchover", "-y", timeout_s=200)
            time.sleep(max(end_s - time.monotonic(), 0))
        assert told(messages) == [], f"period {number}"
    for judge in "ab":
        assert 'application="wiki",state="served"' in cluster.inside(judge, "cat", VERDICT)


def test_an_outage_is_told_with_and_without_visitors(site: tuple[LabCluster, Messages], measured: Measured) -> None:
    cluster, messages = site

    def is_told() -> bool:
        found = {(name, what.split()[0].rstrip(":")) for name, what in told(messages)}
        return {("RequestsFail", "wiki"), ("CheckFails", "tables")} <= found

    with visitors(VIP, Case("wiki", "outage", ()), 3, WORKING_PATHS):
        # The hour is the past that the outage is compared with.
        time.sleep(10)
        for host in cluster.hosts:
            cluster.inside(host, "systemctl", "stop", "app-wiki", "app-tables")
        stopped_s = time.monotonic()
        wait_until("both alerts", is_told, 300, 1)
        told_s = time.monotonic() - stopped_s
        status = cluster.data("status", expect=3)
    measured("an outage was told after (s)", told_s)
    assert status["health"] == "down"
    assert {each["name"]: each["state"] for each in status["applications"]} == {"tables": "failing", "wiki": "down"}
    with measured.in_time():
        assert told_s < 180

"""Logs and metrics that leave the cluster: the options, labs, and what the probes make of their answers."""

import json
from ipaddress import IPv4Network
from pathlib import PurePath

import pytest

from holdfast.config.errors import SpecError
from holdfast.config.user_files import check_user_files
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import File
from holdfast.core.contract.probes import Reading, State
from holdfast.core.contract.warnings import Code
from holdfast.core.design.design import weaknesses
from holdfast.core.registry import registry
from holdfast.engines.logs.syslogng.readings import read_forwarder
from holdfast.engines.metrics.prometheus.readings import read_exports
from holdfast.engines.metrics.prometheus.service.members import ALL_TARGETS, select_targets
from holdfast.state.authority import now
from holdfast.testing.lab.cluster_copy import rewrite_for_lab
from holdfast.testing.lab.exits import find_lab_exits
from tests.support.cluster_files import build_design, build_spec, cluster_file
from tests.support.exports import TEXT, exporting_design
from tests.support.layouts import files

APP = "edge: {vip: 10.5.0.100}, app: {source: shop, command: run, metrics: %s}"


@pytest.mark.parametrize(
    ("destination", "message"),
    [
        ("kind: opensearch, url: 'https://search:9200'", "/INDEX"),
        ("kind: elasticsearch, url: 'https://search/Logs'", "lower case"),
        ("kind: loki, url: 'https://loki'", "/loki/api/v1/push"),
        ("kind: syslog, url: 'udp://logs:514'", "tls://"),
        ("kind: syslog, url: 'tls://logs:514', user: me, password: key", "no login"),
        ("kind: syslog, url: 'tls://logs:99999'", "must be a URL"),
        ("kind: loki, url: 'https://me:hunter2@loki/push'", "without a login"),
        ("kind: loki, url: 'https://loki/$(env)/push'", "must be a URL"),
        ("kind: loki, url: 'https://loki/push', user: me", "both `user` and `password`"),
        ("kind: loki, url: 'https://loki/push', tenant: '`a`'", "letters"),
    ],
)
def test_a_destination_that_cannot_work_is_refused(destination: str, message: str) -> None:
    with pytest.raises(SpecError, match=message) as caught:
        build_spec(cluster_file(f"logs: {{forward: {{far: {{{destination}}}}}}}"))
    assert "hunter2" not in str(caught.value)


@pytest.mark.parametrize("path", ["/", "metrics", "/index.php", "/a/../b", "'/m?a'", "'/a b'"])
def test_a_path_of_metrics_closes_nothing_else(path: str) -> None:
    with pytest.raises(SpecError, match="a path such as /metrics"):
        build_spec(cluster_file(APP % path + ", metrics: {}"))


def test_metrics_of_an_application_need_a_layer_that_collects_them() -> None:
    with pytest.raises(SpecError, match="no layer collects metrics"):
        build_spec(cluster_file(APP % "/metrics"))


def test_an_internal_service_is_scraped_on_each_of_its_hosts() -> None:
    service = "search: {kind: app, source: s, command: run, clients: [app], hosts: [b, c], metrics: /stats}"
    design = build_design(cluster_file(f"{APP % '/metrics'}, {service}, metrics: {{hosts: [a, b]}}"))
    labels = [target["labels"] for target in json.loads(files(design)["a"][ALL_TARGETS].content)]
    assert sorted(f"{each['job']}@{each['host']}" for each in labels) == [
        *(f"app:app@{host}" for host in "abc"),
        *(f"app:search@{host}" for host in "bc"),
    ]
    assert "set-uri /stats" in files(design)["c"]["/etc/haproxy/haproxy.cfg"].content


def test_passwords_are_in_private_files_only() -> None:
    found = [file for file in files(exporting_design())["a"].values() if "-password@@" in file.content]
    found = [file for file in found if "forward" in file.content or "remote_write" in file.content]
    assert [(file.mode, file.sensitive) for file in found] == [(0o600, True)] * 3


def test_wrong_files_and_clear_text_are_reported() -> None:
    findings = list(check_user_files(build_spec(TEXT), registry(), lambda _name: "two\nlines", now()))
    assert len(findings) == 7
    spec = build_spec(TEXT.replace("https://localhost", "http://far").replace("tls://localhost", "tcp://far"))
    assert str(weaknesses(spec)).count("this connection is not encrypted") == 4


def test_a_lab_refuses_real_destinations_and_its_copy_has_none() -> None:
    text = TEXT.replace("localhost", "far.example.org")
    assert len(list(find_lab_exits(build_spec(text), lambda _name: ""))) == 4
    copy = rewrite_for_lab(text, PurePath("/shop/cluster.yaml"), IPv4Network("10.77.0.0/24"))
    assert "far." not in copy.text
    assert {"layers.logs.forward", "layers.metrics.remote_write"} <= set(copy.omitted_settings)


def test_staging_is_not_scraped() -> None:
    design = exporting_design()
    (targets,) = (
        part for part in design.parts[Member("prometheus", "a")] if getattr(part, "path", "") == ALL_TARGETS
    )
    assert isinstance(targets, File)
    assert [target["labels"]["job"] for target in json.loads(targets.content)] == ["app:app"]


@pytest.mark.parametrize(
    ("queued", "dropped", "error", "warning"),
    [
        (30, 0, "", ""),
        (0, 0, "status_code='503'", ""),
        (0, 4, "", ""),
        (
            30,
            0,
            "url='x', status_code='401', driver='y'",
            "forwarding to far fails with 401: at least 30 log lines wait",
        ),
        (0, 4, "status_code='400'", "4 were refused for good"),
        (2000, 0, "", "is too slow"),
    ],
)
def test_a_failing_destination_is_a_warning(queued: int, dropped: int, error: str, warning: str) -> None:
    statistics = f"dst.http;journal#0;http,x;a;queued;{queued}\ndst.http;journal#0;http,x;a;dropped;{dropped}\n"
    reading = read_forwarder({"to far": {"exit_code": 0, "stdout": statistics}, "journal": {"stdout": error}})
    assert (reading.state, bool(reading.warnings)) == (State.OK, bool(warning))
    assert warning in reading.warning


def test_a_forwarder_without_statistics_is_not_healthy() -> None:
    assert read_forwarder({"to far": {"exit_code": 1, "stderr": "no socket"}}).state is State.DOWN
    with pytest.raises(ValueError, match="no statistics"):
        read_forwarder({"to far": {"exit_code": 0, "stdout": "?"}})


def test_only_the_application_with_ever_new_series_is_paused() -> None:
    problems = [{"problem": "paused", "job": "app:shop"}, {"problem": "refused", "remote_name": "central"}]
    body = json.dumps({"data": {"result": [{"metric": labels} for labels in problems]}})
    reading = read_exports({"status": 200, "body": body})
    assert (reading.state, set(reading.warnings)) == (State.OK, {Code.SCRAPE_FAILING, Code.EXPORT_FAILING})
    targets = [{"labels": {"job": job}} for job in ("app:shop", "app:shop2")]
    assert select_targets(targets, [Reading(State.OK), reading]) == targets[1:]
    assert read_exports({"status": 500}).state is State.DOWN

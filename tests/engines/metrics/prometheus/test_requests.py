"""The servers' judgement of requests: its settings, the named URLs, and the metrics that carry the verdict."""

import re
import threading
from collections.abc import Iterator
from dataclasses import replace
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from types import SimpleNamespace

import pytest

from holdfast.config.errors import SpecError
from holdfast.core.contract.hooks.diagnosis import Lead
from holdfast.core.contract.hooks.inspection import Stage
from holdfast.core.contract.hooks.traffic import CheckResults, Harm, Problem, Traffic
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import File, unescape_content
from holdfast.core.status.output import traffic_lines
from holdfast.core.status.traffic_analysis import assess_logs
from holdfast.engines.metrics.prometheus.requests import SETTINGS
from holdfast.engines.metrics.prometheus.service import requests
from holdfast.engines.metrics.prometheus.service.checks import Checker, UrlCheck, find_failure
from holdfast.engines.metrics.prometheus.service.requests import Judge, RequestsSettings
from holdfast.engines.metrics.prometheus.service.verdict import Finding, format_verdict, number_incidents
from holdfast.host import records
from tests.support.cluster_files import build_design

TEXT = """\
name: shop
hosts: {a: 10.5.0.1, b: 10.5.0.2, c: 10.5.0.3}
layers:
  edge: {vip: 10.5.0.9}
  shop: {kind: app, source: s, command: x, domains: [shop.example, "*.shop.example"]}
  blog: {kind: app, source: s, command: x, domains: [shop.example], path: /blog}
  metrics: {hosts: [a, b], checks: [CHECKS]}
"""


def settings_of(host: str, checks: str) -> RequestsSettings:
    parts = build_design(TEXT.replace("CHECKS", checks)).parts[Member("prometheus", host)]
    (file,) = (part for part in parts if isinstance(part, File) and part.path == SETTINGS)
    return records.parse(RequestsSettings, unescape_content(file.content))


def test_two_hosts_judge_and_each_url_belongs_to_its_application() -> None:
    urls = ("shop.example", "shop.example/blog/1", "shop.example/blogger", "x.shop.example/blog")
    checks = ", ".join(f"{{url: 'https://{url}', contains: '@@pki/ca.key@@'}}" for url in urls)
    judge, other = settings_of("a", checks), settings_of("c", checks)
    assert [check.application for check in judge.checks] == ["shop", "blog", "shop", "shop"]
    assert (judge.is_judge, judge.entrances, judge.checks[0].contains) == (True, ("10.5.0.9",), "@@pki/ca.key@@")
    assert (other.is_judge, other.checks, other.traffic["options"]["applications"]) == (False, (), ["blog", "shop"])


@pytest.mark.parametrize(
    ("url", "message"),
    [("https://other.example/", "no application has the domain"), ("https://shop.example:8443/", "has a port")],
)
def test_only_the_clusters_own_sites_can_be_checked(url: str, message: str) -> None:
    with pytest.raises(SpecError, match=message):
        settings_of("a", f"{{url: '{url}'}}")


class Site(BaseHTTPRequestHandler):
    is_busy = False

    def do_GET(self) -> None:
        answers = {
            "/loop": (302, {"Location": "/loop"}),
            "/port": (302, {"Location": "http://other.example:1/"}),
            "/moved": (301, {"Location": "/"}),
            "/cookie": (200, {}) if self.headers["Cookie"] else (302, {"Location": "/cookie", "Set-Cookie": "a=1"}),
            "/closed": (503, {"X-Holdfast-Mode": "maintenance"}),
            "/flaky": (503, {"X-Holdfast-Mode": "busy"}) if Site.is_busy else (500, {}),
            "/": (200, {}),
        }
        status, headers = answers.get(self.path, (500, {}))
        self.send_response(status)
        for header in headers.items():
            self.send_header(*header)
        self.end_headers()
        self.wfile.write(b"Welcome")

    def log_message(self, *_: object) -> None:
        pass


@pytest.fixture(scope="module")
def site() -> Iterator[str]:
    with ThreadingHTTPServer(("127.0.0.1", 0), Site) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://shop.example:{server.server_port}"
        server.shutdown()


@pytest.mark.parametrize(
    ("path", "options", "failure"),
    [
        ("/moved", {"contains": "Welcome"}, ""),
        ("/moved", {"status": 301}, ""),
        ("/cookie", {}, ""),
        ("/port", {"contains": "Welcome"}, ""),
        ("/closed", {}, ""),
        ("/", {"contains": "Cart"}, "its answer lacks the text 'Cart'"),
        ("/", {"status": 401}, "it answers 200 instead of 401"),
        ("/loop", {}, "it redirects in a loop"),
        ("/broken", {}, "it answers 500"),
    ],
)
def test_a_check_says_what_is_wrong(site: str, path: str, options: dict[str, object], failure: str) -> None:
    assert find_failure(UrlCheck("shop", site + path, **options), ["127.0.0.1"])[0] == failure


def test_a_check_that_fails_twice_lowers_the_state_until_its_result_is_old(site: str) -> None:
    checker = Checker([UrlCheck("shop", f"{site}/broken?key=secret")], ["127.0.0.1"])
    assert not checker.run().problems
    results = records.parse(CheckResults, records.to_json(checker.run()))
    log = {"now_s": results.at_s, "applications": ["shop"], "counts": {}, "requests": {}, "certificate_ends_s": None}
    (traffic,) = assess_logs([log], True, results)
    (problem,) = traffic.problems
    assert (traffic.state, problem.is_lasting) == ("failing", False)
    assert problem.describe() == f"{site}/broken fails its check: it answers 500"
    assert assess_logs([log], True, replace(results, at_s=results.at_s - 300))[0].state == "served"


def test_a_check_that_is_turned_away_neither_fails_nor_passes(site: str, monkeypatch: pytest.MonkeyPatch) -> None:
    checker, found = Checker([UrlCheck("shop", f"{site}/flaky")], ["127.0.0.1"]), []
    for is_busy in (True, True, False, True, False, True):
        monkeypatch.setattr(Site, "is_busy", is_busy)
        found.append(bool(checker.run().problems))
    assert found == [False, False, False, False, True, True]


def test_a_warning_about_the_usual_peak_reaches_status_and_the_alert_without_lowering_the_state() -> None:
    assert settings_of("a", "").servers == dict.fromkeys(("blog", "shop"), ("a", "b", "c"))
    results = records.parse(CheckResults, records.to_json(CheckResults(100, {}, {"shop": "no room"})))
    log = {"now_s": 100, "applications": ["shop"], "counts": {}, "requests": {}, "certificate_ends_s": None}
    (traffic,) = assess_logs([log], True, results)
    assert (traffic.state, traffic.as_json()["headroom_warning"]) == ("served", "no room")
    assert "! no room" in traffic_lines([traffic])[-1].text.plain
    metrics = list(format_verdict(traffic, {}, Finding()))
    assert 'holdfast_application_headroom_warning{application="shop",what="no room"} 1\n' in metrics


def test_only_a_lasting_problem_raises_an_alert_and_its_texts_are_no_markup() -> None:
    problems = (Problem(Harm.FAILS, "GET /", '"x"', 70, True), Problem(Harm.SLOW, "GET /a", "2 s", 30, False))
    cause = Lead(80, "log", Stage.HOST, ("a",), "[a](b)\n<!channel>", ("3 times",), "mend it")
    traffic = Traffic("shop", 100, 1, 1, 1, 1, problems=problems)
    lines = list(format_verdict(traffic, number_incidents(problems, {}), Finding(1, 90, [cause])))
    assert [line for line in lines if "_alerting" in line] == [
        'holdfast_application_alerting{application="shop",alert="RequestsFail",incident="1"} 1\n'
    ]
    assert lines[1].endswith('route="GET /",what="GET / fails: \\"x\\""} 30\n')
    assert not set("<>[]") & set(lines[-1])
    assert lines[-1].count("\n") == 1


def test_a_page_that_stays_broken_is_rarely_examined_and_hides_no_later_outage(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The edges' logs and the examinations are imitated."""
    now_s, examined_s, periods_s = 0, [], {"POST /feed": (0, 7200), "POST /pay": (7000, 8000)}

    def assess(*_: object, **__: object) -> list[Traffic]:
        ages_s = {
            route: now_s - since_s for route, (since_s, until_s) in periods_s.items() if since_s < now_s < until_s
        }
        problems = tuple(Problem(Harm.FAILS, route, "", age_s, age_s >= 60) for route, age_s in ages_s.items())
        return [Traffic("shop", now_s, 1, 1, 1, 1, problems=problems)]

    def examine(_: Judge, harmed: list[Traffic]) -> dict[str, list[Lead]]:
        examined_s.append(now_s)
        return {"shop": [Lead(80, "log", Stage.HOST, (), harmed[0].problems[0].route)]}

    monkeypatch.setattr(requests, "time", SimpleNamespace(time=lambda: 1e9 + now_s))
    monkeypatch.setattr(requests, "assess_logs", assess)
    monkeypatch.setattr(requests, "wait", lambda futures, _: futures[0].result())
    monkeypatch.setattr(Judge, "_ask", lambda *_: ({}, {}))
    monkeypatch.setattr(Judge, "_examine", examine)
    judge, told = Judge(settings_of("a", "")), {}
    for now_s in range(20, 7400, 20):
        text = "".join(judge.judge())
        told[now_s] = (
            re.findall(r'_alerting.*incident="(\d)', text),
            re.findall(r'incident="(\d).*cause="(.*?)"', text),
        )
    assert told[6000] == (["1"], [("1", "POST /feed")])
    assert told[7100] == (["1", "2"], [("2", "POST /pay")])
    assert told[7300] == (["2"], [("2", "POST /pay")])
    assert len([at_s for at_s in examined_s if 3400 < at_s <= 7000]) == 4

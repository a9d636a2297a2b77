"""The page: who may see it, what runs out, and what changed."""

import hmac
import json
import socket
import threading
import time
from collections.abc import Iterator, Mapping
from contextlib import closing
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from http.client import HTTPConnection
from pathlib import Path
from types import SimpleNamespace
from typing import cast

import pytest

from holdfast.core.contract.hooks.monitoring import PAGE_PORT
from holdfast.core.contract.probes import Output
from holdfast.core.design.design import Design
from holdfast.engines.metrics.dashboard.build import LOCAL_PORT
from holdfast.engines.metrics.dashboard.service.answers import API_HANDLERS, alerts
from holdfast.engines.metrics.dashboard.service.forecast import forecast_exhaustion
from holdfast.engines.metrics.dashboard.service.login import SESSION_LIFETIME_S, Login, Logouts
from holdfast.engines.metrics.dashboard.service.sources import Sources, SourceUnavailableError
from holdfast.engines.metrics.dashboard.service.web import MAX_CONNECTIONS, ConsoleHandler, ConsoleServer
from holdfast.engines.metrics.prometheus.alert_commands import read_alerts
from holdfast.engines.metrics.silences import ACKNOWLEDGED, JsonObject
from tests.support.cluster_files import build_design
from tests.support.console import AlertServers

NOW_S = 1_800_000_000.0
USERS = {"anna": "long and random", "ben": "another one"}
HOUR_S = 3600.0


@dataclass
class Consoles:
    """Starts the logins of several hosts."""

    folder: Path
    servers: AlertServers

    def start(self, host: str, users: Mapping[str, str] = USERS, key: str = "key") -> Login:
        return Login(users, key, Logouts(cast(Sources, self.servers), self.folder / host))


@pytest.fixture
def consoles(tmp_path: Path) -> Consoles:
    return Consoles(tmp_path, AlertServers())


def test_a_session_is_good_on_every_host_until_it_ends(consoles: Consoles) -> None:
    session = consoles.start("a").create_session("anna", "long and random", NOW_S)
    elsewhere = consoles.start("b")
    assert elsewhere.verify_session(session, NOW_S) == "anna"
    assert elsewhere.verify_session(session, NOW_S + SESSION_LIFETIME_S + 1) == ""


@pytest.mark.parametrize(("user", "password"), [("anna", "another one"), ("eve", ""), ("", ""), ("anna", "")])
def test_a_wrong_password_opens_nothing(consoles: Consoles, user: str, password: str) -> None:
    assert consoles.start("a").create_session(user, password, NOW_S) == ""


def test_a_session_that_was_changed_is_none(consoles: Consoles) -> None:
    login = consoles.start("a")
    session = login.create_session("anna", "long and random", NOW_S)
    for wrong in (session.replace("anna", "ben"), session[:-1], "", "anna", "anna.x.y", "anna..", "é.1.é"):
        assert login.verify_session(wrong, NOW_S) == ""
        login.end_session(wrong)
    assert consoles.servers.notes == []
    assert consoles.start("a", key="another key").verify_session(session, NOW_S) == ""
    assert consoles.start("a", {**USERS, "anna": "a new one"}).verify_session(session, NOW_S) == ""


@pytest.mark.parametrize("logout_host", "ab")
def test_a_logout_ends_one_session_on_every_host(consoles: Consoles, logout_host: str) -> None:
    logins = {host: consoles.start(host) for host in "abc"}
    ended, other = (logins["a"].create_session("anna", USERS["anna"]) for _ in range(2))
    logins[logout_host].end_session(ended)
    for login in (*logins.values(), consoles.start("d")):
        assert (login.verify_session(ended), login.verify_session(other)) == ("", "anna")


def test_a_logout_outlasts_the_memory_of_the_alert_servers(consoles: Consoles) -> None:
    session = consoles.start("a").create_session("anna", USERS["anna"])
    consoles.start("a").end_session(session)
    consoles.servers.notes.clear()
    assert [consoles.start(host).verify_session(session) for host in "ab"] == ["", ""]


def test_without_alert_servers_only_a_new_login_works(consoles: Consoles) -> None:
    login = consoles.start("a")
    old = login.create_session("anna", USERS["anna"])
    assert login.verify_session(old) == "anna"
    consoles.start("b").end_session(old)
    consoles.servers.is_up = False
    new = login.create_session("anna", USERS["anna"])
    assert (login.verify_session(old), login.verify_session(new)) == ("", "anna")
    with pytest.raises(SourceUnavailableError):
        login.end_session(new)
    assert login.verify_session(new) == ""


def test_an_acknowledgement_is_of_one_incident() -> None:
    def outage(host: str, minutes_ago: int) -> JsonObject:
        return {
            "labels": {"alertname": "HostDown", "host": host},
            "annotations": {"what": "no answer"},
            "startsAt": (datetime.now(UTC) - timedelta(minutes=minutes_ago)).isoformat(),
            "status": {"silencedBy": []},
        }

    servers = AlertServers()
    servers.add_note(ACKNOWLEDGED, outage("b", 1)["labels"], "anna")
    for alert, expected in ((outage("b", 1), "anna"), (outage("b", -1), ""), (outage("c", 1), "")):
        sources = SimpleNamespace(alerts=[alert].copy, silences=servers.silences)
        (on_page,) = alerts(cast(Sources, sources), {})
        (listed,) = read_alerts(Output(0, f"{json.dumps([alert])}\n\n{json.dumps(servers.notes)}\n"))
        assert on_page["acknowledged_by"] == listed.acknowledged_by == expected


@pytest.fixture
def page(consoles: Consoles, monkeypatch: pytest.MonkeyPatch) -> Iterator[tuple[str, int]]:
    """The page as it is served on loopback; nobody has logged in."""
    monkeypatch.setattr(ConsoleHandler, "login", consoles.start("a"), raising=False)
    with ConsoleServer(socket.create_server(("127.0.0.1", 0)), None) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True)
        thread.start()
        yield ("127.0.0.1", server.socket.getsockname()[1])
        server.shutdown()
        thread.join(10)


def first_line(address: tuple[str, int], request: bytes) -> bytes:
    with socket.create_connection(address, 5) as visitor:
        visitor.sendall(request)
        return visitor.makefile("rb").readline().strip()


@pytest.mark.parametrize("size", [b"-1", b"100000", b"9" * 5000, b"x", b"", b"1_0", "٣".encode()])
def test_a_stranger_cannot_fill_the_memory(page: tuple[str, int], size: bytes) -> None:
    request = b"POST /login HTTP/1.1\r\nContent-Length: " + size + b"\r\n\r\n"
    assert first_line(page, request).startswith(b"HTTP/1.1 413 ")


def test_the_link_of_an_alert_needs_no_login(
    page: tuple[str, int], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "runbook.html").write_text("what to do")
    monkeypatch.setattr(f"{ConsoleHandler.__module__}.RUNBOOK", tmp_path / "runbook.html")
    assert first_line(page, b"GET /runbook HTTP/1.1\r\n\r\n") == b"HTTP/1.1 200 OK"


def test_a_login_sets_no_cookie(page):
    with closing(HTTPConnection(*page)) as visitor:
        visitor.request("POST", "/login", "user=ben&password=another+one")
        answer = visitor.getresponse()
        assert answer.getheader("Set-Cookie") is None
        assert ConsoleHandler.login.verify_session(json.load(answer)["token"]) == "ben"


def ask(page, route, header):
    request = f"{route} HTTP/1.1\r\nContent-Length: 0\r\n{header}\r\n\r\n"
    return int(first_line(page, request.encode()).split()[1])


def test_only_the_header_carries_a_session(page):
    session = ConsoleHandler.login.create_session("anna", USERS["anna"])
    cookie = f"Cookie: holdfast={session}"
    routes = [f"GET {path}" for path in (*API_HANDLERS, "/topology.svg", "/nothing")]
    for route in (*routes, "POST /api/acknowledge", "POST /api/unacknowledge"):
        assert ask(page, route, cookie) == 401
    ask(page, "POST /logout", cookie)
    assert ask(page, "GET /nothing", f"Cookie: holdfast=other\r\nAuthorization: Bearer {session}") == 404


def test_a_cookie_of_version_2_0_is_worthless(page):
    payload = f"anna.{int(time.time()) + 600}-{'0' * 32}"
    signature = hmac.new(b"key", f"{payload}.{USERS['anna']}".encode(), "sha256").hexdigest()
    cookie = f"{payload}.{signature}"
    for header in (f"Cookie: holdfast={cookie}", f"Authorization: Bearer {cookie}"):
        assert ask(page, "GET /nothing", header) == 401


def test_silent_visitors_keep_nobody_out(page: tuple[str, int]) -> None:
    silent = [socket.create_connection(page, 5) for _ in range(3 * MAX_CONNECTIONS)]
    try:
        assert first_line(page, b"GET /api/overview HTTP/1.1\r\n\r\n") == b"HTTP/1.1 401 Unauthorized"
        assert threading.active_count() < 2 * MAX_CONNECTIONS
    finally:
        for each in silent:
            each.close()


def curve(days: float, first: float, a_day: float, noise: float = 0.0) -> list[tuple[float, float]]:
    hours = range(int(days * 24))
    return [(hour * HOUR_S, first + a_day * hour / 24 + noise * (-1) ** hour) for hour in hours]


def test_a_disk_that_fills_is_told_with_how_sure_that_is() -> None:
    exact = forecast_exhaustion(curve(14, 0.5, 0.01))
    assert exact
    assert exact.days == pytest.approx((1 - 0.64) / 0.01, abs=0.1)
    rough = forecast_exhaustion(curve(14, 0.5, 0.01, noise=0.05))
    assert rough
    assert rough.earliest_days < rough.days < rough.latest_days
    assert rough.latest_days - rough.earliest_days > exact.latest_days - exact.earliest_days


@pytest.mark.parametrize(
    "points",
    [
        pytest.param([], id="nothing is known"),
        pytest.param(curve(1, 0.5, 0.1), id="too short"),
        pytest.param(curve(14, 0.5, 0.0, noise=0.01), id="it does not grow"),
        pytest.param(curve(14, 0.5, -0.01), id="it shrinks"),
        pytest.param(curve(14, 0.1, 0.0001), id="in years"),
    ],
)
def test_nothing_is_foretold_without_need(points: list[tuple[float, float]]) -> None:
    assert forecast_exhaustion(points) is None


def design(page: str) -> Design:
    text = f"""\
name: shop
hosts: {{a: 10.5.0.1, b: 10.5.0.2, c: 10.5.0.3}}
layers:
  edge: {{vip: 10.5.0.100}}
  app: {{source: shop, command: python3 -m shop}}
  database: {{}}
  metrics: {{page: {page}}}
"""
    return build_design(text)


def test_the_page_is_open_to_everybody_only_when_the_file_says_so() -> None:
    for page, ports in (("{}", set()), ("{public: true}", {PAGE_PORT})):
        flows = {flow.port for flow in design(page).flows if flow.port in (PAGE_PORT, LOCAL_PORT)}
        assert flows == ports

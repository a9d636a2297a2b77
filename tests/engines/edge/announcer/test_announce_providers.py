"""What the announcer asks of Hetzner Cloud and DigitalOcean, and how it takes their answers."""

import json
import os
import threading
import time
from collections.abc import Iterator
from dataclasses import replace
from http.server import BaseHTTPRequestHandler
from itertools import accumulate
from pathlib import Path
from socketserver import TCPServer
from typing import Any

import pytest

from holdfast.engines.edge.announcer.service import announce, providers
from holdfast.engines.edge.announcer.service.settings import AnnouncerSettings
from holdfast.host.errors import HostError

VIP, TOKEN, OWN, OTHER = "203.0.113.7", "a-token-of-the-provider", 42, 43
LIST, ASSIGN = "/v1/floating_ips?page=1&per_page=50", "/v1/floating_ips/7/actions/assign"
RESERVED = f"/v2/reserved_ips/{VIP}"


class Cloud(TCPServer):
    """An API whose answers are given, in their order for each path; the last one stays. A number is an error."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.answers: dict[str, list[Any]] = {}
        self.orders: list[object] = []


class Handler(BaseHTTPRequestHandler):
    server: Cloud

    def do_GET(self) -> None:
        if "metadata" in self.path:
            self.send(400 if "Authorization" in self.headers else 200, OWN)
        elif self.headers["Authorization"] != f"Bearer {TOKEN}":
            self.send(401, {"message": f"{self.headers['Authorization']} is unknown"})
        else:
            answers = self.server.answers[self.path]
            answer = answers.pop(0) if answers[1:] else answers[0]
            self.send(answer if isinstance(answer, int) else 200, answer)

    def do_POST(self) -> None:
        self.server.orders.append(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
        self.do_GET()

    def send(self, status: int, body: object) -> None:
        self.send_response(status)
        if status == 429:
            self.send_header("Retry-After", "45")
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())


@pytest.fixture
def cloud(monkeypatch: pytest.MonkeyPatch) -> Iterator[Cloud]:
    with Cloud() as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        monkeypatch.setattr(providers, "METADATA", f"http://127.0.0.1:{server.server_address[1]}")
        monkeypatch.setattr(announce, "POLL_S", 0.01)
        yield server
        server.shutdown()


@pytest.fixture
def hetzner(cloud: Cloud, tmp_path: Path) -> AnnouncerSettings:
    (tmp_path / "key").write_text(f"{TOKEN}\n")
    cloud.answers = {LIST: [floating(OTHER)], ASSIGN: [action("running")], "/v1/actions/9": [action("success")]}
    key, alone, endpoint = str(tmp_path / "key"), str(tmp_path / "alone"), providers.METADATA
    return AnnouncerSettings(
        str(tmp_path), key, "", "", "", alone, "a", [VIP], "hetzner", endpoint, 0, "", "", "", "", []
    )


def floating(server: int | None, address: str = VIP, next_page: int | None = None) -> object:
    found = [{"id": 7, "ip": address, "server": server}]
    return {"floating_ips": found, "meta": {"pagination": {"next_page": next_page}}}


def reserved(droplet: int | None, locked: bool = False) -> object:
    return {"reserved_ip": {"droplet": droplet and {"id": droplet}, "locked": locked}}


def action(status: str) -> object:
    return {"action": {"id": 9, "status": status, "error": {"message": "Action failed"}}}


def test_hetzner_moves_the_address_once_and_is_waited_for(cloud: Cloud, hetzner: AnnouncerSettings) -> None:
    cloud.answers[LIST] = [floating(OWN, "203.0.113.8", next_page=2)]
    cloud.answers[LIST.replace("page=1", "page=2")] = [floating(None), floating(OWN)]
    cloud.answers["/v1/actions/9"] = [action("running"), action("running"), action("success"), 500]
    assert announce.try_announce(hetzner)
    assert cloud.answers["/v1/actions/9"] == [500]
    assert announce.try_announce(hetzner)
    assert cloud.orders == [{"server": OWN}]


def test_a_new_holder_takes_back_what_the_former_one_had_on_its_way(
    cloud: Cloud, hetzner: AnnouncerSettings, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(announce, "holds_address", lambda _: True)
    monkeypatch.setattr(announce, "SETTLE_S", 0.0)
    cloud.answers[LIST] = [floating(OWN), floating(OWN), floating(OTHER)]
    assert announce.try_announce(replace(hetzner, holder_file=hetzner.key_file, move_duration_s=5))
    assert cloud.orders == [{"server": OWN}]


def test_digitalocean_moves_what_is_elsewhere_or_on_its_way(cloud: Cloud, hetzner: AnnouncerSettings) -> None:
    cloud.answers = {
        RESERVED: [reserved(None), reserved(OWN), reserved(OWN, locked=True), reserved(OTHER)],
        f"{RESERVED}/actions": [action("in-progress"), 422, action("in-progress")],
        f"{RESERVED}/actions/9": [action("in-progress"), action("completed"), action("errored")],
    }
    done = [announce.try_announce(replace(hetzner, provider="digitalocean")) for _ in range(4)]
    assert done == [True, True, False, False]
    assert cloud.orders == [{"type": "assign", "droplet_id": OWN}] * 3


@pytest.mark.parametrize(
    ("path", "answer", "said"),
    [
        (ASSIGN, 423, "answers 423"),
        (LIST, 302, "answers 302"),
        (LIST, {"servers": []}, "unexpected response"),
        (LIST, floating(OWN, "203.0.113.8"), f"has no Floating IP {VIP}"),
        ("/v1/actions/9", action("error"), "failed to move the address: Action failed"),
    ],
)
def test_a_failure_is_reported_when_it_lasts(
    cloud: Cloud, hetzner: AnnouncerSettings, monkeypatch: pytest.MonkeyPatch, path: str, answer: object, said: str
) -> None:
    monkeypatch.setattr(announce, "LONGEST_PAUSE_S", 0.0)
    report = Path(hetzner.state_dir, "announce")
    cloud.answers[path][:0] = [answer] * announce.REPORT_AFTER_FAILURES
    for _ in range(announce.REPORT_AFTER_FAILURES):
        assert not (report.exists() and report.read_text())
        assert not announce.try_announce(hetzner)
    assert said in report.read_text()
    assert announce.try_announce(hetzner)
    assert not report.read_text()


def test_a_host_that_is_alone_does_not_fight_for_the_address(cloud: Cloud, hetzner: AnnouncerSettings) -> None:
    Path(hetzner.alone_file).write_text("1\n")
    assert announce.try_announce(hetzner)
    assert not announce.try_announce(hetzner)
    assert len(cloud.orders) == 1
    os.utime(Path(hetzner.state_dir, "done"), (0, time.time() - announce.RECLAIM_DELAY_S))
    assert announce.try_announce(hetzner)
    Path(hetzner.alone_file).write_text("0\n")
    assert announce.try_announce(hetzner)
    assert len(cloud.orders) == 3


def test_an_address_that_was_not_won_by_election_is_not_claimed(hetzner: AnnouncerSettings, tmp_path: Path) -> None:
    settings = replace(hetzner, holder_file=str(tmp_path / "holder"), addresses=["127.0.0.1"])
    assert announce.current_claim(settings) is None
    (tmp_path / "holder").write_text("0\n")
    assert announce.current_claim(settings) is None


def test_a_dry_run_moves_nothing_and_keeps_the_token_to_itself(
    cloud: Cloud, hetzner: AnnouncerSettings, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(announce, "POLL_S", 0.1)
    cloud.answers[LIST].insert(0, 503)
    assert announce.dry_run(hetzner) == ""
    assert cloud.orders == []
    Path(hetzner.key_file).write_text("a-token-that-has-expired")
    assert announce.dry_run(hetzner).endswith('answers 401: {"message": "Bearer *** is unknown"}')
    Path(hetzner.key_file).write_text(f"Authorization: Bearer {TOKEN}")
    assert announce.dry_run(hetzner) == "the key file must hold the API token, and nothing else"


def test_pauses_keep_within_the_limits(cloud: Cloud, hetzner: AnnouncerSettings) -> None:
    hook = replace(hetzner, provider="")
    attempts_s = accumulate(announce.backoff_s(hook, failures, HostError()) for failures in range(1, 2000))
    assert sum(at_s < 3600 for at_s in attempts_s) < 50
    assert announce.backoff_s(hetzner, 1, HostError()) == 0
    cloud.answers[LIST] = [429]
    with pytest.raises(providers.ApiError) as refused:
        announce.bring_address_here(hetzner, "", is_new_claim=True, may_move=True)
    assert announce.backoff_s(hetzner, 1, refused.value) == 45

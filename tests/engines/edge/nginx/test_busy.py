"""What real nginx tells the balancer about a visitor, and what it does with the balancer's refusal."""

import os
import time
from pathlib import Path

import pytest

from holdfast.engines.edge.headers import PASS_COOKIE
from tests.support.nginx_rig import running_nginx

pytestmark = [pytest.mark.lab, pytest.mark.skipif(os.geteuid() != 0, reason="a rig needs root")]

PASS = {"Cookie": f"{PASS_COOKIE}=signed"}
FORGED = {"X-Holdfast-Pass": "forged", "X-Holdfast-Crawler": "1"}
KINDS = {
    "page": {"Accept": "text/html"},
    "data": {},
    "script.js": {"Sec-Fetch-Dest": "script"},
    "script.4f2a.js": {"Sec-Fetch-Dest": "script"},
    "picture": {"Sec-Fetch-Dest": "image"},
}
CACHED_KINDS = [kind for kind in KINDS if kind != "data"]
BUSY = (503, {"X-Holdfast-Mode": "busy", "Retry-After": "5", "Set-Cookie": "waits=1", "Content-Type": "text/html"})


@pytest.fixture(scope="module")
def nginx(tmp_path_factory):
    with running_nginx(tmp_path_factory.mktemp("nginx")) as made:
        yield made


def public(kind, age_s):
    content_type = {"page": "text/html", "picture": "image/png"}.get(kind, "text/javascript")
    return 200, {"Content-Type": content_type, "Cache-Control": f"public, max-age={age_s}", "X-Holdfast-Vetted": "1"}


def told(nginx, path, headers):
    assert nginx.ask(path, headers).status == 200
    request = nginx.requests[path][-1]
    return request.get_all("X-Holdfast-Pass"), request.get_all("X-Holdfast-Crawler")


@pytest.mark.parametrize("kind", KINDS)
def test_the_balancer_learns_of_a_pass_and_a_crawler_from_nginx_alone(nginx, kind):
    assert told(nginx, f"/forged/{kind}", KINDS[kind] | FORGED) == (None, None)
    assert told(nginx, f"/told/{kind}", KINDS[kind] | FORGED | PASS | {"User-Agent": "GPTBot"}) == (["signed"], ["1"])


def test_so_does_the_balancer_of_another_host(nginx):
    local_socket = Path(f"{nginx.rig.root}{nginx.socket_path}")
    local_socket.chmod(0o600)
    try:
        assert told(nginx, "/detour", FORGED) == (None, None)
        assert told(nginx, "/detour", PASS | {"User-Agent": "GPTBot"}) == (["signed"], ["1"])
        nginx.replies["/detour"] = BUSY
        assert nginx.ask("/detour").status == 503
    finally:
        local_socket.chmod(0o666)
    assert "busy" in [entry["mode"] for entry in nginx.logged("/detour", 3)]
    assert len(nginx.requests["/detour"]) == 3


@pytest.mark.parametrize(
    ("agent", "is_crawler"),
    [
        ("Mozilla/5.0 (compatible; Googlebot/2.1; +http://www.google.com/bot.html)", True),
        ("Mozilla/5.0 (compatible; Bytespider; spider-feedback@bytedance.com)", True),
        ("meta-externalagent/1.1", True),
        ("Mozilla/5.0 (compatible; Yahoo! Slurp)", True),
        ("Unknown/1.0 (+https://example.org/about)", True),
        ("Mozilla/5.0 (Linux; Android 10; CUBOT X30) Chrome/120.0 Mobile Safari/537.36", False),
        ("Mozilla/5.0 (Linux; Android 9; Cubot_P30) Chrome/120.0 Mobile Safari/537.36", False),
        ("Mozilla/5.0 (X11; Linux x86_64; rv:140.0) Gecko/20100101 Firefox/140.0", False),
    ],
)
def test_declared_crawlers(nginx, agent, is_crawler):
    assert bool(told(nginx, "/agent", {"User-Agent": agent})[1]) == is_crawler


@pytest.mark.parametrize("kind", CACHED_KINDS)
def test_the_pass_is_no_session(nginx, kind):
    path = f"/pass/{kind}"
    nginx.replies[path] = public(kind, 60)
    assert [nginx.ask(path, KINDS[kind] | cookie).text for cookie in (PASS, {}, PASS)] == ["1"] * 3
    assert "Cookie" not in nginx.requests[path][0]


@pytest.mark.parametrize(
    "cookie", [f"{PASS_COOKIE}=1; session=1", f"session=1; {PASS_COOKIE}=1", f"{PASS_COOKIE}2=1"]
)
def test_the_pass_hides_no_session(nginx, cookie):
    for kind in ("page", "picture"):
        path = f"/session/{kind}"
        nginx.replies[path] = public(kind, 60)
        assert len({nginx.ask(path, KINDS[kind] | {"Cookie": cookie}).text for _ in range(2)}) == 2
        assert nginx.requests[path][-1]["Cookie"] == cookie


def test_a_visitor_with_only_the_pass_is_logged_as_anonymous(nginx):
    nginx.ask("/anonymous", PASS)
    assert [entry["anonymous"] for entry in nginx.logged("/anonymous")] == ["1"]


@pytest.mark.parametrize("kind", KINDS)
def test_a_refusal_is_logged_and_neither_repeated_nor_stored(nginx, kind):
    path = f"/refused/{kind}"
    nginx.replies[path] = BUSY
    answers = [nginx.ask(path, KINDS[kind]) for _ in range(2)]
    assert [(answer.status, answer.text) for answer in answers] == [(503, "1"), (503, "2")]
    assert (answers[0].headers["Set-Cookie"], answers[0].headers["Retry-After"]) == ("waits=1", "5")
    assert [entry["mode"] for entry in nginx.logged(path, 2)] == ["busy"] * 2


def test_an_old_copy_replaces_a_refusal(nginx):
    for kind in CACHED_KINDS:
        nginx.replies[f"/old/{kind}"] = public(kind, 1)
        nginx.ask(f"/old/{kind}", KINDS[kind])
    time.sleep(2.1)
    for kind in CACHED_KINDS:
        nginx.replies[f"/old/{kind}"] = BUSY
        for answer in (nginx.ask(f"/old/{kind}", KINDS[kind] | cookie) for cookie in (PASS, {})):
            assert (kind, answer.status, answer.text, answer.headers["Set-Cookie"]) == (kind, 200, "1", None)
        assert len(nginx.requests[f"/old/{kind}"]) == 3

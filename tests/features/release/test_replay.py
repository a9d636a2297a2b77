"""The replay: what is chosen, what is sent to a real web server, and what counts as worse."""

import asyncio
import threading
from dataclasses import replace
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from holdfast.core.contract.hooks.traffic import Harm, Request
from holdfast.core.contract.probes import Call
from holdfast.core.fleet import Fleet
from holdfast.core.status.traffic import run_collectors
from holdfast.features.release import replayer
from holdfast.features.release.replay import (
    MAX_PAGES,
    answers_in_log,
    choose_pages,
    complete_from_log,
    describe_removed_pages,
    find_worse_pages,
    is_still_worse,
)
from holdfast.features.release.replayer import ROUNDS, Replayer
from holdfast.features.release.service.replay import Answer, collect
from holdfast.ssh.local import LocalWire
from tests.support.guarded_site import OPEN_PATHS, guarded_site

HOME, GOOD, GONE = "shop.test/", Answer(200, 0.02), Answer(404, 0.01)
VISIT = Request(0, "GET", "shop.test", "/", 200, 0.02, ("192.0.2.1", "browser"), "a", is_anonymous=True)


@pytest.mark.parametrize(
    "changes",
    [
        {"is_anonymous": False},
        {"status": 404},
        {"status": 500},
        {"duration_s": 60},
        {"domain": "shop.test/x y"},
        *({"path": path} for path in ("/reset/***", "/long...", "/a;jsessionid=1", "/a\r\nX: 1", "*", "/é")),
        *({"path": path} for path in ("/logout", "/wp-cron.php", "/list/unsubscribe/7", "/post/3/delete/")),
    ],
)
def test_what_is_not_replayed(changes):
    visit = replace(VISIT, path="/page")
    assert choose_pages([visit], HOME) == [HOME, "shop.test/page"]
    assert choose_pages([replace(visit, **changes)], HOME) == [HOME]


def test_one_kind_of_page_does_not_crowd_out_the_others():
    products = [replace(VISIT, path=f"/product/{name}") for name in range(100)] * 3
    posts = [replace(VISIT, path=f"/blog/{'a' * length}/") for length in range(1, 60)] * 2
    pages = choose_pages([*products, *posts, replace(VISIT, path="/contact")], HOME)
    assert (len(pages), pages[3]) == (MAX_PAGES, "shop.test/contact")


def visit_from(address, path="/", **changes):
    return replace(VISIT, path=path, client=(address, f"browser at {path}"), **changes)


@pytest.mark.parametrize("addresses", [["1.2.3.4"], ["1.2.3.4", "::ffff:1.2.3.4"], ["2a00:1::1", "2a00:1::2"]])
def test_a_page_that_only_one_address_got_is_not_replayed(addresses):
    own = [visit_from(address, path) for address in addresses for path in ("/own", "/own.js")] * 50
    others = [visit_from(address, "/cart") for address in ("192.0.2.1", "192.0.2.2")]
    with_login = visit_from("192.0.2.1", "/own", is_anonymous=False)
    assert choose_pages([*own, *others, with_login], HOME) == [HOME, "shop.test/cart"]
    assert choose_pages(own, HOME) == [HOME]


def test_one_address_does_not_say_how_the_old_release_answered():
    slow, quick = visit_from("192.0.2.1", duration_s=0.9), visit_from("1.2.3.4", duration_s=0.001)
    assert answers_in_log([replace(slow, status=404), quick], [HOME]) == {}
    assert answers_in_log([slow, quick], [HOME]) == {HOME: Answer(200, 0.9)}
    assert complete_from_log({HOME: Answer(200, 1)}, [slow, quick], [HOME], "a") == {HOME: Answer(200, 0.9)}


def harms(new, old):
    new, old = ({f"shop.test{path}": answer for path, answer in side.items()} for side in (new, old))
    return {each.route: each.harm for each in find_worse_pages(new, old, HOME).values()}


@pytest.mark.parametrize(
    ("new", "old", "harm"),
    [
        (Answer(500, 0.02), GOOD, Harm.FAILS),
        (Answer(0, 5), GOOD, Harm.FAILS),
        (Answer(400, 0.02), GOOD, Harm.FAILS),
        (Answer(302, 0.02, is_loop=True), GOOD, Harm.LOOPS),
        (Answer(200, 0.2), GOOD, Harm.SLOW),
        (Answer(200, 0.1), GOOD, None),
        (Answer(200, 1.5), Answer(200, 0.5), None),
        (Answer(500, 0.02), Answer(500, 0.02), None),
        (Answer(429, 0.02), GOOD, None),
        (GONE, GOOD, None),
    ],
)
def test_one_page(new, old, harm):
    assert harms({"/page": new}, {"/page": old}).get("GET /page") is harm


def test_one_removed_page_is_only_reported_even_if_it_is_still_linked():
    old = {HOME: replace(GOOD, links=[f"{HOME}a", f"{HOME}old"]), f"{HOME}a": GOOD}
    old |= dict.fromkeys((f"{HOME}old", f"{HOME}a/"), replace(GOOD, target=f"{HOME}a"))
    new = dict.fromkeys(old, GONE) | {HOME: old[HOME]}
    assert find_worse_pages(new, old, HOME) == {}
    assert describe_removed_pages(new, old) == "warning: no longer there: /a (but / still links to it)"


@pytest.mark.parametrize(("link_count", "lost_count", "found"), [(1, 2, 0), (2, 2, 2), (1, 3, 1), (0, 3, 0)])
def test_several_pages_have_vanished_if_they_are_still_linked(link_count, lost_count, found):
    paths = [f"/product/{number}" for number in range(lost_count)]
    home = {"/": replace(GOOD, links=[f"shop.test{path}" for path in paths[:link_count]])}
    assert len(harms(home | dict.fromkeys(paths, GONE), home | dict.fromkeys(paths, GOOD))) == found


def test_a_page_has_vanished_if_it_cannot_have_been_removed_on_purpose():
    linking = replace(GOOD, links=["shop.test/a"])
    assert harms({"/": linking, "/a": GONE}, {"/": linking, "/a": GONE}) == {}
    assert harms({"/": GONE}, {"/": GOOD}) == {"GET /": Harm.VANISHED}
    assert harms({"/": linking, "/a": Answer(410, 0)}, {"/": linking, "/a": GOOD}) == {}
    most, one_kind = ("/a", "/b", "/c"), ("/a/1", "/a/2", "/a/3")
    for paths, count in ((most, 3), (one_kind, 0)):
        assert len(harms({"/": GOOD} | dict.fromkeys(paths, GONE), dict.fromkeys(("/", *paths), GOOD))) == count


@pytest.mark.parametrize(
    ("old_style", "new_style", "count"),
    [(GOOD, GOOD, 0), (GONE, GONE, 0), *((GOOD, Answer(status, 0), 1) for status in (403, 404, 500))],
)
def test_a_style_with_a_new_name_must_be_there_if_the_old_one_was(old_style, new_style, count):
    old = {"/": replace(GOOD, assets=["shop.test/static/1.css"]), "/static/1.css": old_style}
    new = {"/": replace(GOOD, assets=["shop.test/static/2.css"]), "/static/1.css": GONE, "/static/2.css": new_style}
    assert len(harms(new, old)) == count


def test_a_page_is_cleared_by_one_good_answer_or_by_the_old_release_doing_the_same():
    for harm, bad in ((Harm.FAILS, Answer(500, 0)), (Harm.SLOW, Answer(200, 1)), (Harm.VANISHED, GONE)):
        assert is_still_worse(harm, bad, GOOD, GOOD)
        assert is_still_worse(harm, bad, None, GOOD)
        assert not is_still_worse(harm, GOOD, GOOD, GOOD)
        assert not is_still_worse(harm, bad, bad, GOOD)


@pytest.mark.parametrize(
    ("before", "target"),
    [(["1.css", "lost.js"], ""), ([], ""), (["1.css"], "shop.test/create")],
    ids=["no time to fetch it", "a page from the log", "a new redirect"],
)
def test_an_asset_that_may_always_have_been_missing_blocks_nothing(before, target):
    def page(*names, target=""):
        return replace(GOOD, assets=[f"shop.test/static/{name}" for name in names], target=target)

    both = {"/": page("1.css"), "/static/1.css": GOOD}
    new = both | {"/a": page("1.css", "lost.js", target=target), "/static/lost.js": GONE}
    assert harms(new, both | {"/a": page(*before)}) == {}


def test_a_finding_has_no_query():
    old = {"/": replace(GOOD, assets=["shop.test/a.js?key=1"]), "/a.js?key=1": GOOD}
    assert harms(old | {"/a.js?key=1": GONE}, old) == {"GET /a.js": Harm.VANISHED}


@pytest.mark.parametrize(
    ("bad", "is_refused"), [(Answer(500, 0), True), (Answer(503, 0), False), (Answer(200, 1), False)]
)
def test_a_page_may_be_slow_or_unavailable_while_it_warms_up(bad, is_refused, monkeypatch):
    async def replay(*_, **__):
        return {HOME: next(answers, GOOD)}

    monkeypatch.setattr(replayer, "ROUND_PAUSE_S", 0)
    monkeypatch.setattr(Replayer, "replay", replay)
    suspects = find_worse_pages({HOME: bad}, {HOME: GOOD}, HOME)
    for warm_up_s, expected in ((600, is_refused), (0, True)):
        answers = iter([bad] * 2 * ROUNDS)
        monkeypatch.setattr(replayer, "WARM_UP_S", warm_up_s)
        assert bool(asyncio.run(Replayer(HOME, {}).confirm(None, suspects, "a", "", {HOME: GOOD}))) is expected


class Site(BaseHTTPRequestHandler):
    PAGE = b"""<base href="/app/"><a href="away#top"><a href="never"><script src="main.js?v=1"></script>
        <script src="//cdn.test/x.js"></script><link rel=stylesheet href="/app/blog/x.css"><a href="http://[">"""
    REDIRECTS = (
        ("/app/ping", "http://shop.test/app/pong"),
        ("/app/pong", "ping"),
        ("/app/away", "https://other.test/app/"),
    )

    def do_GET(self):
        self.server.seen.append((self.headers["Host"], self.path, self.headers["Cookie"]))
        location = dict(self.REDIRECTS).get(self.path)
        if self.path == "/app/greet" and not self.headers["Cookie"]:
            location = self.path
        has_headers = all(self.headers[name] for name in ("X-Forwarded-For", "X-Real-IP", "X-Request-ID"))
        self.send_response(302 if location else 200 if has_headers else 500)
        self.send_header("Location", location or "")
        self.send_header("Set-Cookie", "seen=1; Path=/")
        self.send_header("Content-Type", "text/html")
        self.end_headers()
        self.wfile.write(self.PAGE if self.path in ("/app/", "/app/lost.css") else b"")

    def log_message(self, *_):
        pass


def test_the_replay_stays_within_the_application():
    with HTTPServer(("127.0.0.1", 0), Site) as server:
        server.seen = []
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        site = {"address": "127.0.0.1", "port": server.server_port, "domains": [], "prefix": "/app"}
        try:
            pages = [f"shop.test/app/{name}" for name in ("", "ping", "away", "greet", "lost.css")]
            answers = collect(pages, 60, other_prefixes=["/app/blog"], **site)["answers"]
        finally:
            server.shutdown()
    assert (answers[pages[0]]["links"], answers[pages[0]]["assets"]) == ([pages[2]], ["shop.test/app/main.js?v=1"])
    outcomes = [(answers[page]["status"], answers[page]["is_loop"]) for page in pages]
    assert outcomes == [(200, False), (302, True), (302, False), (200, False), (404, False)]
    assert {host for host, _, _ in server.seen} == {"shop.test"}
    paths = {path.removeprefix("/app/") for _, path, _ in server.seen}
    assert paths == {"", "main.js?v=1", "ping", "pong", "away", "greet", "lost.css"}
    assert {path for _, path, cookie in server.seen if cookie} == {"/app/ping", "/app/pong", "/app/greet"}
    assert collect(pages[:1], 60, other_prefixes=[], **site)["answers"][pages[0]]["status"] == 0


@pytest.mark.slow
def test_no_page_hop_or_asset_passes_the_rules_of_the_edge():
    with guarded_site() as site:
        options = {**Replayer.of(site.design, "app").options, "address": "127.0.0.1", "port": site.port}
        answers = collect([f"shop.test{path}" for path in site.entrances], 60, **options)["answers"]
    assert site.seen == {*OPEN_PATHS, "/open.js"}
    assert all(Answer(**fields).is_served for fields in answers.values())


def test_the_log_fills_gaps_and_corrects_a_slow_answer_of_the_same_host():
    log = [replace(VISIT, server="b", duration_s=0.001), VISIT, replace(VISIT, path="/cart")]
    completed = complete_from_log({HOME: Answer(200, 0.9)}, log, [HOME, "shop.test/cart"], "a")
    assert completed == {HOME: GOOD, "shop.test/cart": GOOD}


@pytest.mark.slow
def test_both_collectors_run_as_they_are_sent_to_a_server(tmp_path):
    (tmp_path / "log").touch()
    site = {"address": "127.0.0.1", "port": 1, "domains": [], "prefix": "", "other_prefixes": []}
    log = {"path": str(tmp_path / "log"), "hosts_by_address": {}, "application": "app", "position": ()}
    calls = {
        "replay": (Call(f"{collect.__module__}:collect", {"pages": [], "limit_s": 5, **site}), 60),
        "requests": (Call("holdfast.engines.edge.nginx.service.requests:collect", log), 60),
    }
    answers, gaps = asyncio.run(run_collectors(Fleet({"a": LocalWire()}, {}), {"a": calls}))
    assert (answers["a"]["replay"], answers["a"]["requests"]["requests"], gaps) == ({"answers": {}}, [], [])

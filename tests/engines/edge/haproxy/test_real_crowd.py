"""Real nginx and HAProxy before gunicorn and Node, whose work is imitated by waiting: 60 pages a second."""

import asyncio
import os
import re
import signal
import time

import pytest

from holdfast.core.contract.member import Member
from holdfast.engines.edge.haproxy.web import drain_host
from tests.support.crowd_rig import design_with, running_site, visit

pytestmark = [pytest.mark.long, pytest.mark.skipif(os.geteuid() != 0, reason="a rig needs root")]

CAPACITY, PAGE = 60, "?s=0.2"
BROWSER = {"Accept": "text/html,*/*"}
ADMIN = """
import socket, sys
connection = socket.socket(socket.AF_UNIX)
connection.connect("/run/haproxy/admin.sock")
connection.sendall(sys.argv[1].encode() + b"\\n")
print(connection.makefile().read())
"""


def pass_of(result):
    """Return the pass among a response's cookies, which comes last."""
    return result.headers.get("Set-Cookie", "").partition(";")[0]


def share_served(results, within_s=10):
    return sum(result.status == 200 and result.took_s <= within_s for result in results) / len(results)


def from_fifth_second(results):
    return [result for result in results if result.began_s >= results[0].began_s + 5]


def pages(visitors, load, seconds):
    return visitors.arrive(load * CAPACITY, seconds, lambda number: visitors.ask(f"/page/{number}{PAGE}", **BROWSER))


async def buyers(visitors, seconds):
    cookie = pass_of(await visitors.ask("/login"))
    return await visitors.arrive(2, seconds, lambda _: visitors.ask(f"/page/checkout{PAGE}", "POST", Cookie=cookie))


@pytest.fixture
def site(request, tmp_path):
    with running_site(tmp_path, *request.param) as rig:
        yield rig
    assert "Lua" not in (tmp_path / "rig.log").read_text()


def on(*sites):
    return pytest.mark.parametrize("site", sites, indirect=True, ids=lambda site: site[0])


@on(("blocking",), ("event loop",))
def test_a_crowd_is_served_at_full_capacity_and_buyers_first(site):
    async def story(visitors):
        assert share_served(await pages(visitors, 0.5, 8)) == 1
        crowd, orders = await asyncio.gather(pages(visitors, 3, 20), buyers(visitors, 20))
        crowd, orders = from_fifth_second(crowd), from_fifth_second(orders)
        served = 3 * share_served(crowd, 3) + 2 / CAPACITY
        print(f"{served:.0%} of capacity; the slowest order took {max(order.took_s for order in orders):.2f} s")
        assert served >= 0.9
        assert (share_served(orders), share_served(orders, 1.2) >= 0.95) == (1, True)
        assert {result.status for result in crowd} == {200, 503}
        refusal = next(result for result in crowd if result.status == 503)
        assert (refusal.headers["Retry-After"], refusal.headers["Cache-Control"]) == ("5", "no-store")
        assert 4 <= int(refusal.headers["Refresh"]) <= 7
        assert pass_of(refusal).startswith("holdfast_pass=turn.")
        assert share_served(await pages(visitors, 0.5, 3), 1) == 1

    visit(site, story)


@on(("blocking",))
def test_a_slow_page_leaves_room_and_a_refused_request_never_begins(site):
    async def story(visitors):
        await pages(visitors, 0.4, 5)
        slow = visitors.arrive(2, 30, lambda number: visitors.ask(f"/report/{number}?s=8", patience_s=30))
        reports, others = await asyncio.gather(slow, pages(visitors, 0.4, 30))
        print(f"{share_served(others):.0%} of the pages, {share_served(reports, 30):.0%} of the reports")
        assert share_served(from_fifth_second(others)) >= 0.95
        begun = [path for path in site.read("/web/begun").split() if path.startswith("/report")]
        assert sorted(begun) == sorted(f"/report/{n}" for n, report in enumerate(reports) if report.status != 503)
        assert 0 < len(begun) < len(reports)

    visit(site, story)


@on(("event loop",))
def test_a_thousand_slow_requests_are_served_at_once(site):
    async def story(visitors):
        results = await asyncio.gather(*(visitors.ask("/wait?s=3", patience_s=20) for _ in range(1000)))
        print(f"the slowest took {max(result.took_s for result in results):.1f} s")
        assert share_served(results, 20) == 1

    visit(site, story)


@on(("event loop", "concurrency: 1"))
def test_streams_and_failures_hold_no_place(site):
    async def story(visitors):
        streams = [await visitors.session.get("/stream") for _ in range(10)]
        assert [(await visitors.ask("/crash", "POST")).status for _ in range(10)] == [502] * 10
        await asyncio.gather(*(visitors.ask("/wait?s=0.5", patience_s=0.1) for _ in range(10)))
        took_s = sorted(result.took_s for result in await asyncio.gather(*(visitors.ask("/?s=2") for _ in range(4))))
        assert took_s[2] < 4 <= took_s[3], "three instances have one place each"
        for stream in streams:
            assert not stream.closed
            stream.close()

    visit(site, story)


@on(("blocking", "concurrency: 1"))
def test_the_order_of_those_who_wait(site):
    async def story(visitors):
        session = pass_of(await visitors.ask("/login"))
        assert session.startswith("holdfast_pass=session.")
        cart = pass_of(await visitors.ask("/add", "POST", Cookie=f"session=1; {session}"))
        assert cart.startswith("holdfast_pass=write.")
        assert not pass_of(await visitors.ask("/add", "POST")), "a site without cookies gets none"
        assert not pass_of(await visitors.ask("/login", Cookie=cart)).startswith("holdfast")
        asks = [visitors.ask(f"/taken?s={seconds}") for seconds in (2, 4, 4)]
        asks += (
            visitors.ask("/crawler", **{"User-Agent": "GPTBot"}),
            visitors.ask("/left", patience_s=1),
            visitors.ask("/forged", Cookie=session.replace("session", "write")),
            visitors.ask("/notice", "POST"),
            visitors.ask("/session", Cookie=session),
            visitors.ask("/cart", Cookie=cart),
        )
        await visitors.arrive(10, len(asks) / 10 + 0.01, lambda number: asks[number])
        assert site.read("/web/begun").split()[-6:] == [
            "/taken",
            "/cart",
            "/session",
            "/notice",
            "/forged",
            "/crawler",
        ]

    visit(site, story)


@on(("blocking", "concurrency: 30"))
def test_a_busy_instance_stays_in_use_and_a_frozen_one_does_not(site):
    def is_out(host):
        return re.search(
            f"^web_app,{host},.*,MAINT,", site.run("python3", "-c", ADMIN, "show stat").stdout, re.MULTILINE
        )

    async def story(visitors):
        # So many requests make every health check wait for 1.5 s.
        crowd = asyncio.ensure_future(pages(visitors, 1.3, 8))
        while not crowd.done():
            assert not await asyncio.to_thread(is_out, "[abc]")
        await asyncio.sleep(3)
        os.killpg(site.processes["app b"].pid, signal.SIGSTOP)
        await pages(visitors, 0.2, 3)
        assert is_out("b")

    visit(site, story)


@on(("event loop",))
def test_a_drained_host_finishes_its_requests_although_it_refuses_checks(site):
    design = design_with("")
    commands = drain_host(design.contexts[Member("haproxy", "a")]).drain_argv[-1]

    async def story(visitors):
        requests = asyncio.gather(*(visitors.ask("/?s=15", "POST", 20, Cookie="a=1") for _ in range(9)))
        await asyncio.sleep(2)
        assert re.search("^web_app,a,0,0,[1-9]", site.run("python3", "-c", ADMIN, "show stat").stdout, re.MULTILINE)
        site.run("python3", "-c", ADMIN, commands)
        site.processes["app a"].terminate()
        assert share_served(await requests, 20) == 1

    visit(site, story)


@on(("http.server",))
def test_health_checks_end_without_a_reset(site, tmp_path):
    time.sleep(10)
    log = (tmp_path / "rig.log").read_text()
    assert log.count("GET /healthz") > 50
    assert "Traceback" not in log

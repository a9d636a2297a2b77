"""The edge serves real browsers and real applications: silent streams, long transfers, large heads."""

import asyncio
import json
import shutil
import ssl
import time
from collections.abc import AsyncIterator, Awaitable, Iterator
from contextlib import AsyncExitStack, asynccontextmanager
from io import BytesIO
from pathlib import Path

import pytest
from aiohttp import ClientSession, ClientTimeout, TCPConnector

from tests.support.lab.cluster import IGNORED, LabCluster, lab_cluster
from tests.support.lab.measurements import Measured

pytestmark = pytest.mark.lab

NAME, NETWORK = "shop.example.org", "10.90.3"
# c stands for a load balancer: only its word on visitors counts.
SPEC = f"""
name: visitors
hosts: {{a: {NETWORK}.11, b: {NETWORK}.12, c: {NETWORK}.13}}
layers:
  edge: {{hosts: [a, b, c], vip: {NETWORK}.100, server_name: {NAME}, trusted_proxies: [{NETWORK}.13]}}
  app: {{hosts: [a, b, c], source: odd, command: python3 odd.py, environment: {{ONLY_HOST: {NAME}}}}}
"""
# Longer than any limit of nginx that is not meant for streams.
SILENCE_S = 75
TOO_LARGE = "This is larger than the 64m that this site accepts.\n"
OLD_WORKERS = "ps -C nginx -o args= | grep -c 'is shutting down$' || true"


OLD_RELOADS = 4
WORKERS = "ps -C nginx -o args= | grep -c 'worker process$'; ps -C nginx -o args= | grep -c 'shutting down$' || true"


@asynccontextmanager
async def browser(cluster: LabCluster, host: str = NAME) -> AsyncIterator[ClientSession]:
    """A visitor who comes to the floating address and asks for the site's name."""
    trust = ssl.create_default_context(cafile=cluster.authority)
    trust.check_hostname = False
    async with ClientSession(
        f"https://{cluster.vip}",
        connector=TCPConnector(ssl=trust),
        headers={"Host": host},
        timeout=ClientTimeout(total=300),
        max_field_size=65536,
    ) as session:
        yield session


def inside(cluster: LabCluster, host: str, *argv: str) -> Awaitable[str]:
    """Run a command in a machine while visitors go on."""
    return asyncio.to_thread(cluster.inside, host, *argv)


@pytest.mark.long
def test_a_stream_outlives_a_reload(cluster: LabCluster) -> None:
    """Ten seconds after it the edge used to end what was still open."""

    async def story() -> None:
        host = cluster.leader("keepalived")
        async with browser(cluster, cluster.vip) as visitor, visitor.get("/api/feed") as feed:
            assert await feed.content.readline()
            await inside(cluster, host, "systemctl", "reload", "nginx")
            until_s = time.monotonic() + 12
            while time.monotonic() < until_s:
                assert await asyncio.wait_for(feed.content.readline(), 15), "the stream was ended"

    with cluster.customers():
        asyncio.run(story())


def test_strangers_and_releases_spoil_no_page(cluster: LabCluster) -> None:
    """The edge of a host once more, before servers that write all that they are told into their files."""
    program = (Path(__file__).parents[1] / "data/front.py").read_text()
    found = json.loads(cluster.inside("a", "python3", "-", stdin=program, timeout_s=60))
    assert found["poisoned"] == []
    assert found["before"] == ["200 old.css", "200 old.4f2a.js", "200 old.png"]
    # One of three servers has the new release: each of them is asked for a file, and in such a time for a page, too.
    assert found["files"] == {"200 old.js": 9, "200 new.js": 9}
    assert found["ordinary"] == ["200 new", "404 none"], "else each 404 would cost three answers at all times"
    assert found["pages"] == ["200 new"]
    assert found["posts"] == ["200", "404"], "nobody knows what a second one would do"
    assert found["nowhere"] == ["404"]
    # Tabs that are open keep their scripts; a picture may have been removed on purpose.
    assert found["after"] == ["200 old.css", "200 old.4f2a.js", "404 none"]
    # Each worker of nginx writes its own buffer, in any order.
    assert sorted(found["logged"]) == ["/***", "/reset"]


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    """A cluster whose application answers to its own name only: that it becomes healthy is a case by itself."""
    folder = tmp_path_factory.mktemp("visitors")
    shutil.copytree(Path(__file__).parents[1] / "data/odd", folder / "odd", ignore=IGNORED)
    with lab_cluster(folder, SPEC) as made:
        made.holdfast("apply", "-y", timeout_s=400)
        made.ready()
        yield made


@pytest.mark.long
def test_silent_streams_and_slow_transfers_outlive_a_reload(site: LabCluster, measured: Measured) -> None:
    async def events(visitor: ClientSession) -> None:
        begun, came = time.monotonic(), []
        async with visitor.get("/events?0,25,25") as answer:
            async for _ in answer.content.iter_any():
                came.append(time.monotonic() - begun)
        measured("lines of a stream that says nothing about itself (s)", " ".join(f"{at:.1f}" for at in came))
        assert len(came) == 3, "each at once, and by itself"

    async def chat(visitor: ClientSession) -> None:
        async with visitor.ws_connect("/chat") as line:
            for word in ("before", "after"):
                await line.send_str(word)
                assert await line.receive_str(timeout=5) == word
                await asyncio.sleep(SILENCE_S if word == "before" else 0)

    async def declared(visitor: ClientSession) -> None:
        async with visitor.get(f"/events?0,{SILENCE_S}", headers={"Accept": "text/event-stream"}) as answer:
            assert await answer.read() == b"ping\nping\n"

    async def download(visitor: ClientSession) -> None:
        async with visitor.get("/big?60") as answer:
            size = 0
            while part := await answer.content.read(2**20):
                size += len(part)
                await asyncio.sleep(0.3)
        assert size == 60 * 2**20

    async def upload(visitor: ClientSession) -> None:
        async def slowly() -> AsyncIterator[bytes]:
            for _ in range(30):
                yield bytes(500_000)
                await asyncio.sleep(0.7)

        async with visitor.post("/", data=slowly(), headers={"Content-Length": "15000000"}) as answer:
            assert await answer.read() == b"15000000"

    async def story() -> None:
        host = site.leader("keepalived")
        async with browser(site) as visitor, asyncio.TaskGroup() as group:
            for each in (events, chat, declared, download, upload):
                group.create_task(each(visitor))
            await asyncio.sleep(3)
            await inside(site, host, "systemctl", "reload", "nginx")

    asyncio.run(story())


@pytest.mark.long
def test_many_reloads_do_not_pile_up_workers(site: LabCluster, measured: Measured) -> None:
    async def story() -> None:
        host = site.leader("keepalived")
        async with browser(site) as visitor, AsyncExitStack() as stack:
            for _ in range(OLD_RELOADS + 2):
                line = await stack.enter_async_context(visitor.ws_connect("/chat"))
                await inside(site, host, "systemctl", "reload", "nginx")
            serving, old = (await inside(site, host, "sh", "-c", WORKERS)).split()
            measured("workers that serve, and old ones after six reloads", f"{serving}, {old}")
            assert 0 < int(old) <= OLD_RELOADS * int(serving)
            await line.send_str("still here")
            assert await line.receive_str(timeout=5) == "still here"

    asyncio.run(story())


@pytest.mark.long
def test_what_waits_at_a_hanging_application_is_answered_by_another(site: LabCluster, measured: Measured) -> None:
    async def late(visitor: ClientSession) -> float:
        begun = time.monotonic()
        async with visitor.get("/late?8") as answer:
            assert await answer.read() == b"late\n"
        return time.monotonic() - begun

    async def story() -> None:
        async with browser(site) as visitor, asyncio.TaskGroup() as group:
            waiting = [group.create_task(late(visitor)) for _ in range(12)]
            await inside(site, "b", "systemctl", "kill", "--signal=STOP", "app")
        measured("the slowest of twelve answers (s)", max(each.result() for each in waiting))

    try:
        asyncio.run(story())
    finally:
        site.inside("b", "systemctl", "kill", "--signal=CONT", "app")


@pytest.mark.long
def test_large_heads_pass(site: LabCluster) -> None:
    async def story() -> None:
        async with browser(site) as visitor:
            async with visitor.get("/login?16000") as answer:
                assert answer.status == 200
                assert len(answer.headers["Set-Cookie"]) > 16000
            async with visitor.get("/", headers={"Cookie": "a=" + 32768 * "x"}) as answer:
                assert answer.status == 200
            async with visitor.post("/", data=BytesIO(bytes(65 * 2**20))) as answer:
                assert (answer.status, await answer.text()) == (413, TOO_LARGE)

    asyncio.run(story())


@pytest.mark.long
def test_files_of_pages_are_kept_and_nothing_personal_is(site: LabCluster) -> None:
    async def story() -> None:
        async with browser(site) as visitor:

            async def asked_twice(address: str, kind: str) -> bool:
                """Whether the application was asked for each of two visits."""
                texts = []
                for cookie in ("a=1", "a=2"):
                    headers = {"Sec-Fetch-Dest": kind, "Cookie": cookie}
                    async with visitor.get(address, headers=headers) as answer:
                        texts.append(await answer.text())
                return texts[0] != texts[1]

            assert not await asked_twice("/files?public,max-age=600", "style")
            assert await asked_twice("/files?max-age=600", "image")
            assert await asked_twice("/files?private,max-age=600", "script")
            assert await asked_twice("/files?public,max-age=601", "document")
            assert await asked_twice("/files?public,max-age=0", "font")
            await asyncio.gather(*(inside(site, host, "systemctl", "stop", "app") for host in site.hosts))
            # It is served without the application, too.
            assert not await asked_twice("/files?public,max-age=600", "style")

    try:
        asyncio.run(story())
    finally:
        for host in site.hosts:
            site.inside(host, "systemctl", "start", "app")
        site.ready()


@pytest.mark.long
def test_a_load_balancer_is_believed_and_nobody_else(site: LabCluster) -> None:
    claims = {"X-Forwarded-For": "203.0.113.7", "X-Forwarded-Proto": "https", "Forwarded": "for=203.0.113.7"}

    def told(host: str, url: str, **headers: str) -> str:
        words = [word for name, text in headers.items() for word in ("--header", f"{name}: {text}")]
        return site.inside(host, "curl", "-sk", "-w", "%{redirect_url}", "--header", f"Host: {NAME}", *words, url)

    heard = json.loads(told("c", f"http://{NETWORK}.11/who", **claims))
    assert (heard["X-Forwarded-For"], heard["X-Forwarded-Proto"]) == ("203.0.113.7", "https")
    assert "Forwarded" not in heard
    assert told("c", f"http://{NETWORK}.11/who", **claims | {"X-Forwarded-Proto": "http"}).endswith(
        f"https://{NAME}/who"
    )
    assert told("b", f"http://{NETWORK}.11/who", **claims).endswith(f"https://{NAME}/who")
    heard = json.loads(told("b", f"https://{NETWORK}.11/who", **claims | {"X-Forwarded-Proto": "http"}))
    assert (heard["X-Forwarded-For"], heard["X-Forwarded-Proto"]) == (f"{NETWORK}.12", "https")
    assert "Forwarded" not in heard

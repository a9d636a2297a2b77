"""A real edge in a rig, in front of three instances of an application, each with its own host's HAProxy."""

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import aiohttp

from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import Certificate
from holdfast.core.design.design import Design, make_design
from holdfast.host.waiting import holds_within
from holdfast.state import authority
from tests.support.cluster_files import build_spec
from tests.support.edge_rig import PACKAGES
from tests.support.rig import Rig, make_values, running_rig

ADDRESSES = {"a": "10.5.0.1", "b": "10.5.0.2", "c": "10.5.0.3"}
SPEC = """\
name: shop
hosts: {a: 10.5.0.1, b: 10.5.0.2, c: 10.5.0.3}
layers:
  edge: {hosts: [a], app_tls: false, plain_http: serve, trusted_proxies: [10.5.0.1]}
  app: {source: web, command: x, OPTIONS}
"""
PATIENCE_S = 10
# Both take `s` seconds, write each path to /web/begun, and set a cookie at /login.
BLOCKING = """
import time, urllib.parse
def application(environ, start_response):
    path, query = environ["PATH_INFO"], dict(urllib.parse.parse_qsl(environ["QUERY_STRING"]))
    if path != "/healthz":
        with open("/web/begun", "a") as log:
            log.write(path + "\\n")
    time.sleep(float(query.get("s", 0)))
    cookies = [("Set-Cookie", "session=1")] if path == "/login" else []
    start_response("200 OK", [("Content-Type", "text/html"), ("Content-Length", "2"), *cookies])
    return [b"ok"]
"""
# /page waits for one of four connections to an imitated database. /stream never ends. /crash closes the connection.
EVENT_LOOP = """
const waiting = [];
let free = 4;
const next = () => { while (free && waiting.length) { free--; waiting.shift()(); } };
const server = require("http").createServer((request, response) => {
    const url = new URL(request.url, "http://site"), ms = 1000 * url.searchParams.get("s");
    if (url.pathname == "/stream") return response.write("begun");
    if (url.pathname == "/crash") return request.socket.destroy();
    if (url.pathname == "/login") response.setHeader("Set-Cookie", "session=1");
    if (!url.pathname.startsWith("/page")) return setTimeout(() => response.end("ok"), ms);
    waiting.push(() => setTimeout(() => { response.end("ok"); free++; next(); }, ms));
    next();
}).listen(8000, process.argv[2], 4096);
process.on("SIGTERM", () => server.close());
"""
COMMANDS = {
    "blocking": ("gunicorn", "--workers=4", "--chdir=/web", "--bind=ADDRESS:8000", "blocking"),
    "event loop": ("node", "/web/event_loop.js", "ADDRESS"),
    "http.server": ("python3", "-m", "http.server", "--directory=/web", "--bind=ADDRESS", "8000"),
}


@dataclass(frozen=True)
class Result:
    """``status`` is 0 if the visitor has left."""

    began_s: float
    took_s: float
    status: int
    headers: Mapping[str, str]


class Visitors:
    def __init__(self, session: aiohttp.ClientSession) -> None:
        self.session, self._start_s = session, time.monotonic()

    async def ask(self, path: str, method: str = "GET", patience_s: float = PATIENCE_S, **headers: str) -> Result:
        began_s, status, answer = time.monotonic(), 0, {}
        try:
            async with asyncio.timeout(patience_s), self.session.request(method, path, headers=headers) as response:
                await response.read()
                status, answer = response.status, {name.title(): value for name, value in response.headers.items()}
        except TimeoutError:
            pass
        return Result(began_s - self._start_s, time.monotonic() - began_s, status, answer)

    async def arrive(self, rate: float, seconds: float, visit: Callable[[int], Awaitable[Result]]) -> list[Result]:
        """Start visits at a fixed rate, whatever becomes of the earlier ones."""
        start_s, tasks = time.monotonic(), []
        for number in range(int(rate * seconds)):
            await asyncio.sleep(start_s + number / rate - time.monotonic())
            tasks.append(asyncio.ensure_future(visit(number)))
        return await asyncio.gather(*tasks)


def visit(rig: Rig, story: Callable[[Visitors], Awaitable[None]]) -> None:
    async def run() -> None:
        connector, jar = aiohttp.TCPConnector(limit=0), aiohttp.DummyCookieJar()
        async with aiohttp.ClientSession(f"http://{ADDRESSES['a']}", connector=connector, cookie_jar=jar) as session:
            await story(Visitors(session))

    with rig.network():
        asyncio.run(run())


def _is_up(rig: Rig, address: str, port: int) -> bool:
    async def connect() -> None:
        (await asyncio.open_connection(address, port))[1].close()

    try:
        with rig.network():
            asyncio.run(connect())
    except OSError:
        return False
    return True


def design_with(options: str) -> Design:
    return make_design(build_spec(SPEC.replace("OPTIONS", options)))


@contextmanager
def running_site(folder: Path, application: str, options: str = "") -> Iterator[Rig]:
    """Yield a rig whose application is one of `COMMANDS`."""
    design, root = design_with(options), authority.new_authority("shop", authority.now())
    values = make_values(
        design, root, authority.issue_certificate(root, Certificate("a", "a", dns=("a",)), authority.now())
    )
    with running_rig(folder / "rig", design, PACKAGES) as rig:
        rig.start("addresses", "ip", "route", "add", "local", "10.5.0.0/24", "dev", "lo", outside=True)
        rig.run("mkdir", "-p", "/run/haproxy", "/var/lib/haproxy/edge", "/etc/nginx/tls")
        rig.run("ln", "-s", "/var/lib/haproxy/edge", "/run/holdfast-edge")
        for path, text in (("blocking.py", BLOCKING), ("event_loop.js", EVENT_LOOP), ("healthz", "ok")):
            rig.write(f"/web/{path}", text)
        for host, address in ADDRESSES.items():
            rig.start(f"app {host}", *(word.replace("ADDRESS", address) for word in COMMANDS[application]))
        # The hosts share their files here, so each HAProxy reads its own before the next one's are written.
        for host, address in reversed(ADDRESSES.items()):
            assert holds_within(lambda address=address: _is_up(rig, address, 8000), 60)
            rig.install(design, Member("haproxy", host), values)
            rig.run("haproxy", "-c", "-f", "/etc/haproxy/haproxy.cfg")
            rig.start(f"haproxy {host}", "haproxy", "-db", "-f", "/etc/haproxy/haproxy.cfg")
            assert holds_within(lambda address=address: _is_up(rig, address, 7902), 60)
        rig.install(design, Member("nginx", "a"), values)
        rig.start("nginx", "/usr/sbin/nginx", "-g", "daemon off;")
        assert holds_within(lambda: _is_up(rig, ADDRESSES["a"], 80), 60)
        yield rig

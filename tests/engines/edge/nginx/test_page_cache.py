"""The page cache in a real nginx on the loopback interface, in front of an application that the test controls."""

import http.client
import itertools
import re
import shutil
import socket
import subprocess
import tempfile
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import File
from tests.support.cluster_files import build_design, cluster_file

# nginx counts in whole seconds. The limits on stale copies are shortened, so that the tests can wait for them.
LIFETIME_S, EXPIRED_S, REFRESH_S, STALE_S = 1, 2.1, 2, 6
OFFICE = "127.0.0.7"
NUMBERS = itertools.count()


@dataclass
class Page:
    """The application's answer for a path. A page ``for_office`` is refused to all other addresses."""

    status: int = 200
    headers: dict[str, str] = field(default_factory=dict)
    delay_s: float = 0
    for_office: bool = False


PAGES: dict[str, Page] = {}


class Application(BaseHTTPRequestHandler):
    """Answers with a serial number and the headers of the request."""

    def do_GET(self) -> None:
        page = PAGES.get(self.path, Page())
        time.sleep(page.delay_s)
        if page.for_office and self.headers["X-Forwarded-For"] != OFFICE:
            page = Page(403)
        body = f"{next(NUMBERS)}\n{self.headers}".encode()
        self.send_response(page.status)
        headers = {"Content-Type": "text/html", "Content-Length": str(len(body)), "X-Holdfast-Server": "a"}
        for name, text in (headers | page.headers).items():
            self.send_header(name, text)
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        pass


@dataclass
class Answer:
    """What a visitor gets. Two answers are equal if the application made them for the same request."""

    status: int
    body: str
    headers: http.client.HTTPMessage = field(compare=False)


@dataclass
class Edge:
    """A running nginx."""

    port: int

    def get(self, path: str, headers: dict[str, str] | None = None, source: str = "127.0.0.1") -> Answer:
        with closing(http.client.HTTPConnection("127.0.0.1", self.port, 10, (source, 0))) as connection:
            connection.request("GET", path, headers={"Host": "shop.example", "Accept": "text/html"} | (headers or {}))
            response = connection.getresponse()
            return Answer(response.status, response.read().decode(), response.headers)


def find_nginx() -> str:
    """Return an nginx that is as new as that of Debian 13, or skip the test."""
    if program := shutil.which("nginx"):
        version = subprocess.run((program, "-v"), capture_output=True, text=True, check=True).stderr
        if tuple(map(int, re.findall(r"\d+", version)[:2])) >= (1, 26):
            return program
    pytest.skip("needs nginx 1.26 or later")


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return listener.getsockname()[1]


def local_settings(folder: Path, port: int, application_port: int) -> str:
    """Return the edge's settings without TLS, with other ports and folders, and with the application as balancer."""
    layers = f"edge: {{plain_http: serve}}, app: {{page_cache_s: {LIFETIME_S}, source: web, command: x}}"
    parts = build_design(cluster_file(layers, name="test")).parts[Member("nginx", "a")]
    text = next(part.content for part in parts if isinstance(part, File) and part.path == "/etc/nginx/nginx.conf")
    temp_paths = "".join(
        f"{name}_temp_path {folder}/{name};" for name in ("client_body", "proxy", "fastcgi", "scgi", "uwsgi")
    )
    for pattern, replacement in (
        (r"(?m)^ *(user|include|ssl_certificate\w*|proxy_ssl_\w+|listen 443)\b.*", ""),
        (r"worker_processes auto", "worker_processes 1"),
        (r"worker_connections \d+", "worker_connections 256"),
        (r"listen 80\b", f"listen 127.0.0.1:{port}"),
        (r"listen 7911 ssl", f"listen 127.0.0.1:{free_port()}"),
        (r":7903\b", f":{free_port()}"),
        (r":7910\b", f":{free_port()}"),
        (r"server (unix:\S+|10\.[\d.:]+)(?=[ ;])", f"server 127.0.0.1:{application_port}"),
        (r"syslog:\S+", f"{folder}/error.log"),
        (r"(?<= )/(var/cache|var/lib|var/log/nginx|run)/", f"{folder}/"),
        (r"min_free=\w+", ""),
        (r"server_tokens off;", temp_paths),
        (
            r"stale-while-revalidate=5, stale-if-error=3600",
            f"stale-while-revalidate={REFRESH_S}, stale-if-error={STALE_S}",
        ),
    ):
        text = re.sub(pattern, replacement, text)
    return text


@pytest.fixture(scope="module")
def edge() -> Iterator[Edge]:
    program, port = find_nginx(), free_port()
    # Not pytest's folder, which the unprivileged workers of an nginx started by root cannot enter.
    with tempfile.TemporaryDirectory() as name, ThreadingHTTPServer(("127.0.0.1", 0), Application) as application:
        folder = Path(name)
        folder.chmod(0o755)
        (folder / "nginx.conf").write_text(local_settings(folder, port, application.server_port))
        threading.Thread(target=application.serve_forever, daemon=True).start()
        with subprocess.Popen((program, "-e", "stderr", "-c", folder / "nginx.conf", "-g", "daemon off;")) as nginx:
            try:
                while not (folder / "nginx.pid").exists():
                    assert nginx.poll() is None
                    time.sleep(0.05)
                yield Edge(port)
            finally:
                nginx.terminate()
                application.shutdown()


def test_a_page_is_shared_and_keeps_its_own_headers(edge: Edge) -> None:
    PAGES["/shared"] = Page(headers={"Cache-Control": "max-age=3600"}, delay_s=0.2)
    with ThreadPoolExecutor(4) as pool:
        answers = list(pool.map(edge.get, ["/shared"] * 4))
    for answer in answers:
        assert answer == answers[0]
        assert answer.headers.get_all("Cache-Control") == ["max-age=3600"]
        assert not re.search("X-Holdfast|X-Accel", str(answer.headers))
    time.sleep(EXPIRED_S)
    assert edge.get("/shared") != answers[0]


WITHDRAWALS = [
    *(Page(status) for status in (204, 400, 401, 403, 404, 410, 451)),
    Page(307, {"Location": "/login"}),
    Page(404, {"Set-Cookie": "session=1"}),
    Page(headers={"Set-Cookie": "session=1"}),
    Page(headers={"Cache-Control": "private, stale-if-error=9999"}),
    Page(headers={"Cache-Control": "no-store", "X-Accel-Buffering": "no"}),
    Page(headers={"Cache-Control": "private", "X-Accel-Expires": "60"}),
    Page(headers={"Vary": "*"}),
    Page(headers={"Content-Type": "application/json"}),
    Page(for_office=True),
]


def test_any_answer_but_a_server_error_ends_a_page_and_is_not_shared_itself(edge: Edge) -> None:
    pages = {f"/withdrawn-{index}": page for index, page in enumerate(WITHDRAWALS)}
    for path in pages:
        assert edge.get(path).status == 200
    time.sleep(EXPIRED_S)
    for path, page in pages.items():
        PAGES[path] = page
        answer = edge.get(path, source=OFFICE)
        assert answer.status == page.status, page
        assert answer.headers["Set-Cookie"] == page.headers.get("Set-Cookie"), page
        PAGES[path] = Page(503)
        assert edge.get(path).status == 503, page
        PAGES[path] = Page()
        assert edge.get(path).status == 200, page


def test_overlapping_requests_get_no_page_that_expired_a_while_ago(edge: Edge) -> None:
    edge.get("/overlap")
    PAGES["/overlap"] = Page(403, delay_s=0.2)
    time.sleep(EXPIRED_S + REFRESH_S)
    with ThreadPoolExecutor(4) as pool:
        assert {answer.status for answer in pool.map(edge.get, ["/overlap"] * 4)} == {403}


def test_a_copy_outlasts_an_outage_for_a_limited_time(edge: Edge) -> None:
    copy = edge.get("/outage")
    time.sleep(EXPIRED_S)
    for status in (500, 502, 503, 504):
        PAGES["/outage"] = Page(status)
        assert edge.get("/outage") == copy
    time.sleep(STALE_S)
    answer = edge.get("/outage")
    assert answer.status == 504
    assert "shop.example" in answer.body, "the application's own error page"


@pytest.mark.parametrize(
    "name", ["User-Agent", "Accept", "Accept-Language", "Sec-Fetch-Mode", "Sec-Fetch-Site", "X-Holdfast-Page"]
)
def test_nothing_about_one_visitor_reaches_the_next(edge: Edge, name: str) -> None:
    edge.get(f"/{name}", {name: "text/html, marker"}, source=OFFICE)
    assert not re.search(f"marker|{OFFICE}", edge.get(f"/{name}").body)


def test_phones_get_pages_of_their_own(edge: Edge) -> None:
    assert "Mobile" in edge.get("/device", {"User-Agent": "Mozilla/5.0 (iPhone) Mobile/15E148"}).body
    assert "Mobile" not in edge.get("/device").body


@pytest.mark.parametrize("headers", [{"X-Accel-Expires": "0"}, {"X-Accel-Redirect": "/file"}])
def test_a_page_for_one_address_reaches_only_that_address(edge: Edge, headers: dict[str, str]) -> None:
    path = f"/office-{next(NUMBERS)}"
    PAGES[path] = Page(headers=headers, for_office=True)
    for _ in range(2):
        assert edge.get(path, source=OFFICE).status == 200
        assert edge.get(path).status == 403


@pytest.mark.parametrize(
    "name", ["_gatherly_session", "_gat_session", "_ga_session", "_gcl_login", "_pk_token", "sbjs_login"]
)
def test_a_cookie_that_resembles_one_for_analytics_is_passed_on(edge: Edge, name: str) -> None:
    assert f"{name}=marker" in edge.get("/cookies", {"Cookie": f"_ga=1; {name}=marker"}).body


def test_analytics_cookies_are_removed(edge: Edge) -> None:
    google = ("_ga", "_ga_1AB2", "_gid", "_gat", "_gat_UA-12-1", "_gat_gtag_UA_12_1", "_gcl_au")
    names = (*google, "_fbp", "_pk_id.1.1fff", "sbjs_first_add")
    assert "marker" not in edge.get("/analytics", {"Cookie": "; ".join(f"{name}=marker" for name in names)}).body

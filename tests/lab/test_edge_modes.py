"""The modes of an application at the edge: the maintenance page, forwarding to an old site, and holding requests.

The live import is imitated: these tests install the files of its design on one host and call the hook themselves.
"""

import json
import socket
import ssl
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass, replace
from hashlib import sha256
from http.client import HTTPConnection, HTTPMessage
from typing import Any

import pytest

from holdfast.core.contract.hooks.live_import import LiveImport, hooks_folder, opened_file
from holdfast.core.contract.hooks.modes import MAX_PAGE_BYTES
from holdfast.core.design.design import make_design
from holdfast.core.design.render import render_design
from holdfast.engines.edge.haproxy import modes
from tests.support.lab.cluster import LabCluster
from tests.support.lab.edges import NAME, machines, seconds_until
from tests.support.project import ROOT

pytestmark = [pytest.mark.lab, pytest.mark.long]

NETWORK, BLOG = "10.104.0", "blog.example.org"
A, B, C = (f"{NETWORK}.{number}" for number in (11, 12, 13))
SPEC = f"""
name: modes
hosts: {{a: {A}, b: {B}, c: {C}}}
layers:
  edge: {{hosts: [a, b], max_body_size: 100m}}
  app:
    source: mirror
    command: python3 mirror.py
    domains: [{NAME}]
    page_cache_s: 600
    workers: {{mark: {{command: "sh -c 'touch /var/lib/app/worked; exec sleep infinity'"}}}}
  blog: {{kind: app, source: mirror, command: python3 mirror.py, domains: [{BLOG}]}}
"""
LIVE_IMPORT = LiveImport("app", "0123abcd", "127.0.0.1", "https://127.0.0.1:9443")
HOOK, WORKER = f"{hooks_folder('app')}/edge", "app-worker-mark.service"
PAGE, SCRIPT = {"Accept": "text/html"}, {"Sec-Fetch-Dest": "script"}
UPGRADE = {"Upgrade": "websocket", "Connection": "upgrade", "Sec-WebSocket-Key": "dGhlIHNhbXBsZSBub25jZQ=="}


@dataclass(frozen=True)
class Response:
    status: int
    headers: HTTPMessage
    body: bytes

    @property
    def seen(self) -> dict[str, Any]:
        """What the site says about the request."""
        assert self.status == 200, self.body
        return dict(json.loads(self.body))


def send(address: str, path: str, headers: dict[str, str], body: bytes | None = None) -> HTTPConnection:
    context = ssl.create_default_context()
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    connection = HTTPConnection(address)
    connection.sock = context.wrap_socket(socket.create_connection((address, 443), 40))
    connection.request("GET" if body is None else "POST", path, body, {"Host": NAME} | headers)
    return connection


def request(address: str, path: str = "/", body: bytes | None = None, /, **headers: str) -> Response:
    with closing(send(address, path, headers, body)) as connection, connection.getresponse() as response:
        return Response(response.status, response.headers, response.read())


def write(edges: LabCluster, path: str, text: str) -> None:
    edges.inside("a", "sh", "-c", 'mkdir -p "${0%/*}" && cat > "$0"', path, stdin=text)


def begin_import(edges: LabCluster, **changes: Any) -> None:
    """Give host a the files of a design with a live import."""
    design = make_design(replace(edges.design.spec, live_imports={"app": replace(LIVE_IMPORT, **changes)}))
    files = render_design(design)
    for path in ("/etc/haproxy/haproxy.cfg", modes.SETTINGS, HOOK, f"/etc/systemd/system/{WORKER}"):
        write(edges, path, files[f"a{path}"])
    edges.inside("a", "rm", "-f", opened_file(LIVE_IMPORT))
    edges.inside("a", "chmod", "+x", HOOK)
    edges.inside("a", "systemctl", "daemon-reload")
    edges.inside("a", "systemctl", "reload", "haproxy")
    edges.inside("a", HOOK, "forward")
    time.sleep(0.5)


def commit(edges: LabCluster) -> None:
    write(edges, opened_file(LIVE_IMPORT), "")
    edges.inside("a", HOOK, "open")


def start_old_site(edges: LabCluster) -> None:
    """Start a site on a's loopback address, with a certificate that a trusts."""
    write(edges, "/srv/old/site.py", (ROOT / "tests/data/old_site.py").read_text())
    certify = f"""cd /srv/old; openssl req -x509 -newkey rsa:2048 -noenc -keyout key -out crt -subj /CN={NAME} &&
        cat crt >> /etc/ssl/certs/ca-certificates.crt"""
    edges.inside("a", "sh", "-c", certify)
    edges.inside("a", "systemd-run", "python3", "/srv/old/site.py", "/srv/old/crt", "/srv/old/key")
    seconds_until(lambda: edges.inside("a", "ss", "-Hltn", "sport", "9080"), within_s=20)


@pytest.fixture(scope="module")
def edges(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    with machines(tmp_path_factory.mktemp("modes"), SPEC) as cluster:
        cluster.holdfast("apply", "-y", timeout_s=400)
        cluster.healthy()
        start_old_site(cluster)
        yield cluster


def test_forwarding_keeps_the_request_and_bypasses_the_caches(edges: LabCluster) -> None:
    request(A, "/cached", **PAGE)
    begin_import(edges)
    seen = request(A, "/cached", Referer="https://example.org/", **PAGE).seen
    assert (seen["server"], seen["host"], seen["x-forwarded-proto"]) == ("old", NAME, "https")
    assert (seen["x-forwarded-for"], seen["referer"]) == (f"{NETWORK}.1", "https://example.org/")
    assert request(A, "/a%2Fb?c").seen["path"] == "/a%2Fb?c"
    assert len({request(A, "/a.js", **SCRIPT).seen["x-request-id"] for _ in range(2)}) == 2
    upload = b"0123456789" * 5_000_000
    assert request(A, "/", upload).seen["sha256"] == sha256(upload).hexdigest()
    assert request(A, Host=BLOG).seen["server"] != "old"


def test_the_old_site_may_have_plain_http_but_no_wrong_certificate(edges: LabCluster) -> None:
    begin_import(edges, site_url="http://127.0.0.1:9080")
    assert request(A).seen["server"] == "old"
    # The edge's own certificate is not publicly trusted.
    begin_import(edges, site_url=f"https://{A}:443")
    assert request(A).status == 503


def test_an_old_address_that_leads_back_is_no_loop(edges: LabCluster) -> None:
    begin_import(edges, site_url=f"https://{A}:443", verifies_site=False)
    assert request(A).status == 508


def test_a_hold_waits_only_for_forwarded_requests_without_a_response(edges: LabCluster) -> None:
    begin_import(edges)
    with closing(send(A, "/download", {})), closing(send(A, "/", UPGRADE)), closing(send(A, "/slow/8", {})) as slow:
        time.sleep(0.3)
        assert "has not answered" in edges.inside("a", HOOK, "hold")
        assert slow.getresponse().status == 200
        assert edges.inside("a", HOOK, "hold") == ""


@pytest.mark.parametrize("is_committed", [False, True])
def test_held_requests_go_to_the_side_that_opens(edges: LabCluster, is_committed: bool) -> None:
    begin_import(edges)
    edges.inside("a", HOOK, "hold")
    with ThreadPoolExecutor(4) as pool:
        held = [pool.submit(request, A, "/order", body) for body in (None, b"x", b"x" * 70_000, b"x" * 20_000_000)]
        time.sleep(12)
        assert request(A, Host=BLOG).status == 200
        assert not any(future.done() for future in held)
        if is_committed:
            commit(edges)
        else:
            edges.inside("a", HOOK, "forward")
        seconds_until(held[0].done, within_s=2)
    seen = [future.result().seen for future in held]
    assert {answer["server"] != "old" for answer in seen} == {is_committed}
    assert seen[-1]["content-length"] == "20000000"


def test_a_websocket_is_forwarded_until_the_cutover(edges: LabCluster) -> None:
    begin_import(edges)
    with closing(send(A, "/", UPGRADE)) as connection:
        assert connection.sock.recv(4096)[:12] == b"HTTP/1.1 101"
        connection.sock.sendall(b"ping\n")
        assert connection.sock.recv(4096) == b"ping\n"
        commit(edges)
        assert connection.sock.recv(4096) == b""


def test_a_power_cut_ends_a_hold_but_opens_nothing_until_the_cutover(edges: LabCluster) -> None:
    begin_import(edges, site_url="http://127.0.0.1:9080")
    edges.inside("a", HOOK, "hold")
    edges.inside("a", "sh", "-c", "rm /var/lib/app/worked; sync")
    edges.power("off", "a")
    edges.power("on", "a")
    start_old_site(edges)
    edges.inside("a", "systemctl", "start", "nginx", "haproxy", WORKER)
    assert request(A).seen["server"] == "old"
    assert "worked" not in edges.inside("a", "ls", "/var/lib/app")
    commit(edges)
    seconds_until(lambda: "worked" in edges.inside("a", "ls", "/var/lib/app"), within_s=5)
    seconds_until(lambda: request(A).status == 200, within_s=10)
    assert request(A).seen["server"] != "old"


def test_the_maintenance_page_is_for_one_application_and_is_no_fault(edges: LabCluster) -> None:
    request(B, "/cached", **PAGE)
    edges.holdfast("app", "maintenance", "on", "--app", "app", "--message", "Back at <14:00>")
    for response in (request(A), request(B, "/cached", **PAGE), request(B, "/", b"x"), request(A, "/a.js", **SCRIPT)):
        assert (response.status, response.headers["Cache-Control"]) == (503, "no-store")
        assert response.headers["Retry-After"]
        assert b"Back at &lt;14:00&gt;" in response.body
    assert request(A, Host=BLOG).status == 200
    edges.healthy()
    assert "maintenance page" in edges.holdfast("status").stdout
    edges.holdfast("app", "maintenance", "off", "--app", "app")
    assert (request(A).status, request(B).status) == (200, 200)


def test_an_edge_that_was_down_or_cut_off_follows(edges: LabCluster) -> None:
    edges.power("off", "b")
    assert "b did not answer" in edges.holdfast("app", "maintenance", "on", "--app", "app").stderr
    edges.power("on", "b")
    edges.inside("b", "systemctl", "start", "nginx", "haproxy")
    assert request(B).headers["X-Holdfast-Mode"] == "maintenance"
    with edges.cut_between(["a"], ["b"]):
        edges.holdfast("app", "maintenance", "off", "--app", "app")
        assert request(B).status == 503
    print(f"b followed after {seconds_until(lambda: request(B).status == 200, within_s=15):.1f} s")


def test_an_apply_keeps_the_page_and_a_new_edge_gets_it(edges: LabCluster) -> None:
    page = edges.file.with_name("page.html")
    page.write_bytes("%[src] ü\n".encode().ljust(MAX_PAGE_BYTES, b"."))
    edges.holdfast("app", "maintenance", "on", "--app", "app", "--page", str(page))
    edges.edit("hosts: [a, b]", "hosts: [a, b, c]")
    edges.holdfast("apply", "-y", timeout_s=400)
    assert {request(address).body for address in (A, B, C)} == {page.read_bytes()}

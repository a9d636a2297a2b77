"""Clients that stall cannot take all of real nginx's memory, or all of its room for uploads."""

import http.client
import os
import subprocess
import time
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path

import pytest

from holdfast.engines.edge.nginx.build import DISK_CHECK_PROGRAM, DISK_TIGHT_FLAG, LOCAL_NAME
from holdfast.host.waiting import holds_within
from tests.support.nginx_rig import running_nginx

pytestmark = [pytest.mark.lab, pytest.mark.skipif(os.geteuid() != 0, reason="a rig needs root")]

# On a host with 2 GB, nginx may use 600 MB. Unfinished uploads get 200 MB of them.
UPLOADS_MB, STREAMS_MB = 200, 400
MB = 10**6
OPTIONS = "redirects: {/old: /new}, requests_per_minute: {/old: 1}"
HEADERS, RST_STREAM, SETTINGS = 1, 3, 4
END_STREAM, END_HEADERS = 1, 4
PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
SCRIPT = {"Content-Type": "text/javascript", "Cache-Control": "public, max-age=600", "X-Holdfast-Vetted": "1"}


def mount(nginx, path, size_mb):
    nginx.rig.run("mkdir", "-p", path)
    pid, folder = nginx.rig.root.parts[2], Path("/", *nginx.rig.root.parts[4:])
    argv = ("mount", "-t", "tmpfs", "-o", f"size={size_mb}m", "tmpfs", f"{folder}{path}")
    subprocess.run(("nsenter", f"--target={pid}", "--mount", *argv), check=True)


@contextmanager
def small_host(folder, options):
    with running_nginx(folder, options) as nginx:
        mount(nginx, "/var/lib/nginx/body", UPLOADS_MB)
        yield nginx


@pytest.fixture(scope="module")
def nginx(tmp_path_factory):
    with small_host(tmp_path_factory.mktemp("nginx"), OPTIONS) as made:
        yield made


def address(number):
    return f"127.1.{number // 250}.{number % 250 + 1}"


def frame(kind, flags, stream, payload):
    return len(payload).to_bytes(3) + bytes((kind, flags)) + stream.to_bytes(4) + payload


def encode(fields):
    """Return headers in HPACK, which enter no table."""
    return b"".join(b"\0" + b"".join(bytes((len(text),)) + text.encode() for text in pair) for pair in fields.items())


def head(method="GET", path="/", host="shop.test", **fields):
    return encode({":method": method, ":scheme": "https", ":path": path, ":authority": host, **fields})


def statuses(nginx, request, count, source="127.0.0.1"):
    """Send requests at once on a new HTTP/2 connection. Return the first byte of each response; None for a reset."""
    heads = (frame(HEADERS, END_STREAM | END_HEADERS, 2 * number + 1, request) for number in range(count))
    found = []
    with nginx.connect(source, "h2") as link, link.makefile("rb") as reader:
        link.sendall(PREFACE + frame(SETTINGS, 0, 0, b"") + b"".join(heads))
        while len(found) < count:
            start = reader.read(9)
            payload = reader.read(int.from_bytes(start[:3]))
            if start[3] in (HEADERS, RST_STREAM):
                found.append(status_in(payload) if start[3] == HEADERS else None)
    return found


def status_in(payload):
    # nginx writes a status as an index of HPACK's table, or else as its three digits.
    return {0x88: 200, 0x8C: 400, 0x8D: 404}.get(payload[0]) or int(payload[2:5])


def memory_mb(nginx):
    master = nginx.rig.processes["nginx"].pid
    workers = Path(f"/proc/{master}/task/{master}/children").read_text().split()
    pages = sum(int(Path(f"/proc/{pid}/statm").read_text().split()[1]) for pid in workers)
    return pages * os.sysconf("SC_PAGE_SIZE") // 2**20


def requests_in_flight(nginx):
    with nginx.rig.network(), closing(http.client.HTTPConnection("127.0.0.1")) as connection:
        connection.request("GET", "/status", headers={"Host": LOCAL_NAME})
        words = connection.getresponse().read().split()
    return int(words[-5]) + int(words[-3]) - 1


@contextmanager
def held_connections(nginx):
    with ExitStack() as links:
        yield links
    assert holds_within(lambda: not requests_in_flight(nginx), 60)


def test_a_new_connection_may_send_a_hundred_requests_at_once(nginx):
    assert statuses(nginx, head(), 100) == [200] * 100


STALLS = {
    "hidden file": head(path="/.env"),
    "redirect": head(path="/old"),
    "method": head("TRACE"),
    "too large": head("POST", **{"content-length": "999999999"}),
    "no path": encode({":method": "GET"}),
    "other server": head(host=LOCAL_NAME),
    "asset": head(path="/app.4f2a.js", **{"sec-fetch-dest": "script"}),
    "upload": head("POST"),
}


@pytest.mark.long
@pytest.mark.parametrize(
    ("stall", "addresses"), [*((stall, 300) for stall in STALLS), ("hidden file", 1), ("upload", 1)]
)
def test_streams_with_large_headers_hold_limited_memory(nginx, stall, addresses):
    nginx.replies["/app.4f2a.js"] = (200, SCRIPT)
    nginx.ask("/app.4f2a.js", {"Sec-Fetch-Dest": "script"})
    # The first request enters 4 kB into HPACK's table, and the others repeat that nine times.
    entry, no_window = b"\x40\x01x\x7f\xa1\x1e" + 4000 * b"x", frame(SETTINGS, 0, 0, bytes((0, 4, 0, 0, 0, 0)))
    flags = END_HEADERS | (0 if stall in ("upload", "too large") else END_STREAM)
    heads = (frame(HEADERS, flags, n, STALLS[stall] + (entry if n == 1 else b"\xbe" * 9)) for n in range(1, 200, 2))
    burst = PREFACE + no_window + b"".join(heads)
    with held_connections(nginx) as links:
        for number in range(300):
            links.enter_context(nginx.connect(address(number % addresses), "h2")).sendall(burst)
        assert statuses(nginx, head(), 6) == [200] * 6
        assert statuses(nginx, head(path="/old"), 6) == [308] * 6
        assert addresses > 1 or statuses(nginx, head(), 100) == [200] * 100
        print(f"{requests_in_flight(nginx)} requests hold {memory_mb(nginx)} MB")
        assert memory_mb(nginx) < STREAMS_MB


def test_many_requests_on_connections_of_their_own_are_no_crowd(nginx):
    with held_connections(nginx) as links, nginx.rig.network():
        for number in range(4100):
            connection = links.enter_context(
                closing(http.client.HTTPConnection("127.0.0.1", 80, 60, (address(number), 0)))
            )
            connection.connect()
            connection.send(b"GET / HTTP/1.1\r\n")
        assert holds_within(lambda: requests_in_flight(nginx) >= 4100, 10)
        assert statuses(nginx, head(), 100) == [200] * 100


def test_own_answers_keep_their_status(nginx):
    assert nginx.ask("/old?a").headers["Location"] == "https://shop.test/new?a"
    for request, status in (
        (b"POST /.env HTTP/1.1\r\nHost: a", 404),
        (b"GET /.holdfast-own-answer HTTP/1.1\r\nHost: a", 404),
        (b"TRACE / HTTP/1.1\r\nHost: a", 405),
        (b"GET /%00 HTTP/1.1\r\nHost: a", 400),
        (b"nonsense / HTTP/1.1", 400),
        (b"GET / HTTP/1.1\r\nHost: a\r\nCookie: " + b"x" * 42_000, 400),
        (b"GET /" + b"x" * 42_000, 414),
        (b"PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: 99999999", 413),
    ):
        with nginx.connect() as link, http.client.HTTPResponse(link) as response:
            link.sendall(request + b"\r\n\r\n")
            response.begin()
            assert (response.status, response.headers["Content-Type"]) == (status, "text/plain"), request[:40]
            assert response.read().startswith(b"This is larger" if status == 413 else b"%d " % status)
    assert ("POST", "404") in [(entry["method"], entry["status"]) for entry in nginx.logged("/.env")]


def begin_upload(nginx, source, size, sent):
    """Return a connection that has sent a part of an upload. A size of None makes it chunked."""
    link = nginx.connect(source)
    length = f"Content-Length: {size}\r\n\r\n" if size else f"Transfer-Encoding: chunked\r\n\r\n{sent:x}\r\n"
    with suppress(OSError):
        link.sendall(f"POST /upload HTTP/1.1\r\nHost: a\r\n{length}".encode() + bytes(sent))
    return link


def upload(nginx, size, is_chunked=False):
    with begin_upload(nginx, "127.0.0.1", None if is_chunked else size, size) as link:
        with suppress(OSError):
            link.sendall(b"\r\n0\r\n\r\n" if is_chunked else b"")
        return int(link.recv(100).split()[1])


def free_memory_for_uploads(nginx):
    status = os.statvfs(f"{nginx.rig.root}/var/lib/nginx/body")
    return status.f_bavail * status.f_frsize


def test_a_few_clients_cannot_take_the_room_for_uploads(nginx):
    with held_connections(nginx) as links:
        for number in range(4):
            for size in (None, 60 * MB, 9 * MB) * 10:
                links.enter_context(begin_upload(nginx, address(number), size, 1))
        # They fill the memory with ever smaller uploads, because one that does not fit gives its space back.
        while (free := free_memory_for_uploads(nginx)) > 200_000:
            links.enter_context(begin_upload(nginx, address(0), 60 * MB, min(free * 3 // 4, 50 * MB)))
            time.sleep(0.1)
        assert [upload(nginx, size) for size in (90_000, 500_000, 5 * MB, 60 * MB)] == [200] * 4
        assert upload(nginx, 5 * MB, is_chunked=True) == 200


def test_one_address_may_upload_more_than_its_reserved_places_hold(nginx):
    with held_connections(nginx) as links:
        office = [links.enter_context(begin_upload(nginx, "127.0.0.1", MB, MB - 1)) for _ in range(60)]
        for link in office:
            link.sendall(b"x")
            assert link.recv(100).startswith(b"HTTP/1.1 200")


def test_uploads_leave_a_tight_disk_alone(tmp_path):
    with small_host(tmp_path, "") as nginx:
        nginx.rig.run(DISK_CHECK_PROGRAM)
        assert nginx.rig.run("test", "-e", DISK_TIGHT_FLAG, check=False).returncode
        mount(nginx, "/var/lib", 2000)
        mount(nginx, "/var/lib/nginx/body", UPLOADS_MB)
        nginx.rig.run(DISK_CHECK_PROGRAM)
        # The folder on the disk is hidden now, so an upload that used it would fail.
        assert upload(nginx, 5 * MB) == 200


def test_stalled_chunked_requests_block_no_others(tmp_path):
    with small_host(tmp_path, "max_body_size: 1g") as nginx, ExitStack() as links:
        for number in range(16):
            links.enter_context(begin_upload(nginx, address(number % 2), None, 1))
        assert [upload(nginx, size, is_chunked=True) for size in (10, 5 * MB)] == [200, 200]
        with begin_upload(nginx, "127.0.0.1", 500 * MB, 1) as link:
            assert link.recv(100).startswith(b"HTTP/1.1 429"), "it would not fit into memory"

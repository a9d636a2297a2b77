"""The database always has room: what visitors and backups make grow gives up first; a full disk stops one host."""

import os
import re
import secrets
import socket
import ssl
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from http.client import HTTPException

import pytest

from holdfast.core.contract.thresholds import (
    BACKUPS_REFUSED_PERCENT,
    DISK_NEARLY_FULL_PERCENT,
    UPLOADS_REFUSED_PERCENT,
)
from holdfast.engines.edge.nginx.build import ACCESS_LOG, LOG_FILE_MB, LOGS_MB
from tests.support.lab.cluster import LabCluster, describe
from tests.support.lab.disk_space import disks_filled, inodes_used, used_percent
from tests.support.lab.edges import seconds_until
from tests.support.lab.hosting import SHOP, Orders, ask, connection, hosted, order
from tests.support.lab.measurements import Measured

pytestmark = [pytest.mark.lab, pytest.mark.long]

LARGE = os.urandom(20_000_000)
STRANGER_S = 600


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    with hosted(tmp_path_factory) as made:
        yield made


@contextmanager
def fullest(site: LabCluster) -> Iterator[list[float]]:
    """Yield a list that gets the use of the fullest disk (%), every second while the block runs."""
    seen, over = list[float](), threading.Event()

    def look() -> None:
        while not over.wait(1):
            seen.append(max(used_percent(site, host) for host in "abc"))

    with ThreadPoolExecutor(1) as pool:
        looking = pool.submit(look)
        try:
            yield seen
        finally:
            over.set()
        looking.result()


def long_requests(site: LabCluster) -> None:
    with connection(site) as link:
        for _ in range(50):
            link.request("GET", "/.env/" + "x-" * 9000, headers={"Host": SHOP, "User-Agent": '"' * 20_000})
            link.getresponse().read()


def test_a_stranger_cannot_fill_the_disk_with_the_access_log(site: LabCluster, measured: Measured) -> None:
    holder, log = site.healthy()["vip_holder"], ACCESS_LOG.path
    long_requests(site)
    seconds_until(lambda: site.inside(holder, "cat", log).count("x-x-...") == 50)
    longest = max(len(line) for line in site.inside(holder, "cat", log).splitlines())
    measured("the longest line of the access log (bytes)", longest)
    assert longest < 2000

    site.inside(holder, "fallocate", "--length", f"{LOGS_MB}M", f"{log}.9.gz")
    site.inside(holder, "fallocate", "--length", f"{LOG_FILE_MB + 1}M", log)
    seconds_until(lambda: int(site.inside(holder, "du", "-sm", "/var/log/nginx").split()[0]) <= LOGS_MB)
    ask(site, "/after-the-rotation")
    seconds_until(lambda: "/after-the-rotation" in site.inside(holder, "tail", "-c", "10000", log))
    assert int(site.inside(holder, "stat", "--format=%s", log)) < 2**20


def test_uploads_are_refused_while_the_database_still_has_room(site: LabCluster, measured: Measured) -> None:
    with disks_filled(site, UPLOADS_REFUSED_PERCENT - 1):
        # Far more than there is room for.
        taken = next(each for each in range(200) if ask(site, f"/put?name=flood/{each}", LARGE).status != 200)
        most = max(used_percent(site, host) for host in site.hosts)
        measured("uploads of 20 MB until one was refused", taken)
        measured("the fullest disk then (%)", most)
        assert most < DISK_NEARLY_FULL_PERCENT
        assert order(site)
        assert ask(site, "/uploads/flood/0").body == LARGE
        assert "refuses uploads" in site.holdfast("status", expect=None).stdout
        site.inside("a", "sh", "-c", "rm -r /var/lib/app/uploads/flood")
        seconds_until(lambda: ask(site, "/put?name=again", b"x").status == 200)
    site.ready()


def test_the_edge_refuses_uploads_to_folders_that_are_not_shared(site: LabCluster) -> None:
    def status() -> int:
        return ask(site, "/put?folder=scratch&name=upload", LARGE[:200_000]).status

    with disks_filled(site, UPLOADS_REFUSED_PERCENT + 1):
        seconds_until(lambda: status() == 507)
        with connection(site) as link:
            link.request("GET", "/", LARGE[:200_000], {"Host": SHOP})
            assert link.getresponse().status == 507
        assert ask(site, "/").body == b"home"
        assert order(site)
        assert "takes no uploads" in site.holdfast("status", expect=None).stdout
    seconds_until(lambda: status() == 200)


@pytest.mark.parametrize("scarce", ["space", "inodes"])
def test_small_uploads_are_refused_before_they_fill_a_disk(site: LabCluster, scarce: str) -> None:
    def status() -> int:
        return ask(site, "/put?folder=scratch&name=small", b"x", Content_Type="image/png").status

    holder = site.healthy()["vip_holder"]
    with (disks_filled if scarce == "space" else inodes_used)(site, DISK_NEARLY_FULL_PERCENT + 1, holder):
        seconds_until(lambda: status() == 507)
        assert order(site)
    seconds_until(lambda: status() == 200)
    site.ready(180)


def test_a_backup_gives_up_before_it_fills_a_disk(site: LabCluster, measured: Measured) -> None:
    """Host a sends its files to the repositories on b and c; b also has files of its own."""
    large = "/var/lib/app/scratch/large"
    try:
        for host in "ab":
            site.inside(host, "sh", "-c", f"head -c 600M /dev/urandom > {large}")
        with disks_filled(site, BACKUPS_REFUSED_PERCENT - 1, "bc"), fullest(site) as seen:
            done = site.holdfast("backup", "run", "-y", expect=None, timeout_s=600)
            assert done.returncode
            assert "the rest is kept for databases" in done.stdout + done.stderr
            assert order(site)
            assert site.status()["health"] == "degraded"
            for host in "ab":
                site.inside(host, "rm", large)
            seconds_until(lambda: used_percent(site, "c") < BACKUPS_REFUSED_PERCENT)
    finally:
        for host in "ab":
            site.inside(host, "rm", "-f", large)
    measured("the fullest disk (%)", max(seen))
    assert max(seen) < DISK_NEARLY_FULL_PERCENT
    site.holdfast("backup", "run", "-y", timeout_s=600)
    site.ready()


@pytest.mark.parametrize("role", ["replica", "writer"])
def test_one_disk_full_to_the_last_byte_stops_no_orders(site: LabCluster, measured: Measured, role: str) -> None:
    writer = site.leader("galera")
    host = writer if role == "writer" else next(each for each in "abc" if each != writer)
    with Orders(site) as orders:
        try:
            site.inside(host, "sh", "-c", "fallocate -l 1T /var/ballast; cat /dev/zero >> /var/ballast", check=False)
            time.sleep(25)
            said = describe(site.status())
            # The killed server frees some room, so the host's own check may find nothing.
            assert re.search(f"galera@{host}: down .*waits for free disk space: its disk is full", said), said
            assert "is not started" not in said
        finally:
            site.inside(host, "rm", "/var/ballast")
        measured("healthy by itself after there was room (s)", site.ready(180))
    measured("longest time without an order (s)", orders.longest_gap_s)
    measured("orders that failed", f"{orders.failed} of {orders.failed + len(orders.taken)}")
    assert orders.lost == set()
    with measured.in_time():
        assert orders.longest_gap_s < 10


def uploads(site: LabCluster) -> None:
    # Each is new to the backups.
    ask(site, f"/put?name=flood/{secrets.token_hex(8)}", os.urandom(len(LARGE)))


def unshared_uploads(site: LabCluster) -> None:
    ask(site, f"/put?folder=scratch&name=flood/{secrets.token_hex(8)}", LARGE)


def unfinished_uploads(site: LabCluster) -> None:
    with ExitStack() as links:
        for method in ("POST", "GET") * 25:
            link = links.enter_context(connection(site))
            with suppress(OSError):
                link.request(method, "/", LARGE, {"Host": SHOP, "Content-Length": "60000000"})
        time.sleep(20)


def unread_downloads(site: LabCluster) -> None:
    with ExitStack() as links:
        for kind in ("document", "image", "script") * 20:
            path = f"/uploads/large.js?{secrets.token_hex(8)}"
            links.enter_context(connection(site)).request("GET", path, None, {"Host": SHOP, "Sec-Fetch-Dest": kind})
        time.sleep(20)


def frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
    """One frame of HTTP/2 (RFC 9113)."""
    return len(payload).to_bytes(3) + bytes((kind, flags)) + stream.to_bytes(4) + payload


@contextmanager
def stalled_streams(site: LabCluster, connections: int, copies: int) -> Iterator[None]:
    """Hold streams whose heads repeat 4 kB by one byte of HPACK each, and whose answers cannot be sent."""
    context = ssl.create_default_context(cafile=site.authority)
    context.set_alpn_protocols(["h2"])
    request = b"\x82\x87\x04\x05/.env\x01" + bytes((len(SHOP),)) + SHOP.encode()
    indexed, no_window = b"\x40\x01x\x7f\xa1\x1e" + 4000 * b"x", frame(4, 0, 0, bytes((0, 4, 0, 0, 0, 0)))
    heads = [frame(1, 5, n, request + (indexed if n == 1 else b"\xbe" * copies)) for n in range(1, 256, 2)]
    with ExitStack() as links:
        for _ in range(connections):
            plain = socket.create_connection((site.vip, 443), 60)
            link = links.enter_context(context.wrap_socket(plain, server_hostname=SHOP))
            link.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + no_window + b"".join(heads))
        yield


@pytest.mark.parametrize("copies", [9, 62])
def test_a_few_bytes_of_http2_hold_little_memory(site: LabCluster, measured: Measured, copies: int) -> None:
    holder = site.healthy()["vip_holder"]

    def used_mb() -> float:
        return sum(map(int, site.inside(holder, "ps", "-C", "nginx", "-o", "rss=").split())) / 1024

    before_mb = used_mb()
    with stalled_streams(site, 50, copies):
        time.sleep(3)
        each_mb = (used_mb() - before_mb) / 50
    measured("memory that one connection holds (MB)", each_mb)
    assert each_mb < 6
    assert site.inside(holder, "systemctl", "show", "--value", "--property=MemoryMax", "nginx").strip().isdigit()


def unanswerable_streams(site: LabCluster) -> None:
    with stalled_streams(site, 200, 9):
        time.sleep(20)


def long_names(site: LabCluster) -> None:
    with connection(site) as link:
        for _ in range(50):
            link.request("GET", f"/uploads/{secrets.token_hex(500)}", headers={"Host": SHOP})
            link.getresponse().read()


def test_names_that_are_too_long_leave_nothing_in_the_logs_of_bricks(site: LabCluster) -> None:
    long_names(site)
    found = (site.inside(host, "grep", "-rl", "name too long", "/var/log/glusterfs", check=False) for host in "abc")
    assert set(found) == {""}


def new_sessions(site: LabCluster) -> None:
    ask(site, "/cart?add=" + "x" * 30_000)


def test_ten_minutes_of_a_strangers_worst(site: LabCluster, measured: Measured) -> None:
    seconds_until(lambda: ask(site, "/put?name=large.js", LARGE).status == 200)
    until_s = time.monotonic() + STRANGER_S

    def keep_at(attack: Callable[[LabCluster], None]) -> None:
        while time.monotonic() < until_s:
            with suppress(OSError, HTTPException):
                attack(site)

    attacks: tuple[Callable[[LabCluster], None], ...]
    attacks = (long_requests, uploads, unshared_uploads, unfinished_uploads, unread_downloads, new_sessions)
    attacks += (unanswerable_streams, long_names)
    try:
        with disks_filled(site, 60), fullest(site) as seen, Orders(site) as orders, ThreadPoolExecutor(9) as pool:
            running = [pool.submit(keep_at, each) for each in attacks]
            time.sleep(STRANGER_S / 2)
            # As the hourly timer would.
            site.inside("a", "systemctl", "start", "--no-block", "restic-upkeep.service")
            site.holdfast("backup", "run", "-y", expect=None, timeout_s=STRANGER_S)
            for each in running:
                each.result()
    finally:
        for host in site.hosts:
            site.inside(host, "sh", "-c", "rm -rf /var/lib/app/*/flood", timeout_s=300)
    measured("the fullest disk (%)", max(seen))
    measured("longest time without an order (s)", orders.longest_gap_s)
    measured("orders that failed", f"{orders.failed} of {orders.failed + len(orders.taken)}")
    assert UPLOADS_REFUSED_PERCENT <= max(seen) <= DISK_NEARLY_FULL_PERCENT
    assert orders.lost == set()
    with measured.in_time():
        assert orders.longest_gap_s < 10

"""Requests cross the network encrypted, and the edge still hides the failures that it hid without encryption."""

import asyncio
import json
import shutil
import ssl
import threading
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from http.client import HTTPException, HTTPSConnection

import pytest
from aiohttp import ClientSession

from tests.support.lab.cluster import IGNORED, LabCluster
from tests.support.lab.edges import NAME, count_packets_with, machines
from tests.support.lab.installed import install_last_release, run
from tests.support.lab.measurements import Measured
from tests.support.project import ROOT

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.sequential]

NETWORK, SINGLE, COOKIE = "10.90.7", "single.example.org", "session=for-nobody-else"
# The host a has no application, so all its requests cross the network.
SPEC = f"""
name: encrypted
hosts: {{a: {NETWORK}.11, b: {NETWORK}.12, c: {NETWORK}.13}}
layers:
  edge: {{hosts: [a, b]}}
  app: {{hosts: [b, c], source: odd, command: python3 odd.py, domains: [{NAME}], environment: {{ONLY_HOST: {NAME}}}}}
  solo: {{kind: app, hosts: [b, c], source: mirror, command: python3 mirror.py, domains: [{SINGLE}], single: true}}
"""
# The large body does not fit into a buffer of the balancer, which therefore cannot send it again.
BODIES = {"read": None, "order": b"order", "upload": bytes(300_000)}


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    """A cluster that the last release has built."""
    folder = tmp_path_factory.mktemp("encrypted")
    shutil.copytree(ROOT / "tests/data/odd", folder / "odd", ignore=IGNORED)
    with machines(folder, SPEC) as cluster:
        run(folder, install_last_release(tmp_path_factory.mktemp("installed") / "old"), "apply", "-y")
        yield cluster


def request(name: str, body: bytes | None = None, path: str = "/") -> tuple[int, bytes]:
    """Send one request to the edge on a."""
    context = ssl.create_default_context()
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    connection = HTTPSConnection(f"{NETWORK}.11", timeout=50, context=context)
    try:
        connection.request("POST" if body else "GET", path, body, {"Host": name, "Cookie": COOKIE})
        response = connection.getresponse()
        return response.status, response.read()
    finally:
        connection.close()


@contextmanager
def without_failures(measured: Measured, *names: str) -> Iterator[None]:
    """Send requests of every kind while the block runs, and never repeat one. All of them must succeed."""
    results, is_over = Counter[tuple[str, str, object]](), threading.Event()

    def visit(name: str, kind: str) -> None:
        while not is_over.wait(0.05):
            try:
                results[name, kind, request(name, BODIES[kind])[0]] += 1
            except (OSError, HTTPException) as error:
                results[name, kind, repr(error)] += 1

    with ThreadPoolExecutor(len(names) * len(BODIES)) as pool:
        visitors = [pool.submit(visit, name, kind) for name in names for kind in BODIES]
        try:
            yield
        finally:
            is_over.set()
    assert [visitor.exception() for visitor in visitors] == [None] * len(visitors)
    measured("requests", results.total())
    assert results
    assert {key: count for key, count in results.items() if key[2] != 200} == {}


def readable_cookies(site: LabCluster) -> int:
    """Return how many packets on the network card of a show the visitors' cookie."""
    return count_packets_with(site, "a", COOKIE)


def test_an_update_encrypts_without_a_failed_request(site: LabCluster, measured: Measured) -> None:
    with without_failures(measured, NAME, SINGLE):
        before = readable_cookies(site)
        print(site.holdfast("apply", "-y", timeout_s=600).stderr)
        after = readable_cookies(site)
    measured("packets with a readable cookie, before and after", f"{before}, {after}")
    assert after == 0
    site.ready()


def test_websockets_and_the_visitors_address_pass(site: LabCluster) -> None:
    async def chat() -> None:
        context = ssl.create_default_context(cafile=site.authority)
        async with (
            ClientSession(headers={"Host": NAME}) as visitor,
            visitor.ws_connect(f"https://{NETWORK}.11/chat", ssl=context) as line,
        ):
            for host in ("b", "c"):
                await asyncio.to_thread(site.inside, host, "systemctl", "reload", "tlsproxy")
            await line.send_str("hello")
            assert await line.receive_str(timeout=5) == "hello"
        # asyncio closes a TLS connection only some time after it was asked to.
        await asyncio.sleep(0.25)

    asyncio.run(chat())
    assert json.loads(request(NAME, path="/who")[1])["X-Forwarded-For"] == f"{NETWORK}.1"


@pytest.mark.parametrize("unit", ["app", "tlsproxy"])
def test_no_request_fails_before_the_edge_notices_a_stop(site: LabCluster, measured: Measured, unit: str) -> None:
    with ThreadPoolExecutor(8) as pool:
        # These leave idle connections behind.
        assert {status for status, _ in pool.map(request, [NAME] * 40)} == {200}
    site.inside("c", "systemctl", "stop", unit)
    try:
        with without_failures(measured, NAME):
            time.sleep(1.5)
    finally:
        site.inside("c", "systemctl", "start", unit)
    site.ready()


def test_the_way_to_another_hosts_balancer_is_encrypted(site: LabCluster, measured: Measured) -> None:
    try:
        with without_failures(measured, NAME):
            site.inside("a", "systemctl", "stop", "haproxy")
            assert readable_cookies(site) == 0
    finally:
        site.inside("a", "systemctl", "start", "haproxy")
    site.ready()


def test_a_host_with_another_hosts_certificate_gets_no_request(site: LabCluster) -> None:
    path = "/etc/tlsproxy/host.pem"
    certificates = {host: site.inside(host, "cat", path) for host in ("b", "c")}

    def install(pems: dict[str, str]) -> None:
        for host, pem in pems.items():
            site.inside(host, "sh", "-c", f"cat > {path} && systemctl restart tlsproxy", stdin=pem)

    install({"b": certificates["c"], "c": certificates["b"]})
    try:
        assert request(NAME, b"order")[0] == 502
    finally:
        install(certificates)
    site.ready()


def test_a_release_and_a_switchover_fail_no_request(site: LabCluster, measured: Measured) -> None:
    (site.folder / "odd/new.txt").write_text("new")
    with without_failures(measured, NAME, SINGLE):
        started_s = time.monotonic()
        print(site.holdfast("release", "--app", "app", "-y").stderr)
        measured("release (s)", time.monotonic() - started_s)
        site.holdfast("switchover", "--layer", "solo", "-y")


def test_a_rotation_fails_no_request(site: LabCluster, measured: Measured) -> None:
    with without_failures(measured, NAME, SINGLE):
        site.holdfast("secret", "rotate", "-y", timeout_s=600)


def test_a_line_in_the_file_gives_encryption_up(site: LabCluster, measured: Measured) -> None:
    site.edit("hosts: [a, b]}", "hosts: [a, b], app_tls: false}")
    with without_failures(measured, NAME, SINGLE):
        site.holdfast("apply", "-y")
        assert readable_cookies(site) > 0

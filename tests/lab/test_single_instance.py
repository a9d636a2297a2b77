"""An application with `single: true` moves without losing a request, and never writes from two hosts at once."""

import http.client
import re
import ssl
import subprocess
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from itertools import pairwise
from threading import Event

import pytest

from holdfast.testing.lab.hypervisor import LabHypervisor
from tests.support.lab.cluster import LabCluster, own_cluster
from tests.support.lab.measurements import Measured

pytestmark = [pytest.mark.lab, pytest.mark.long]

SPEC = """\
name: single
hosts: {a: 10.86.41.11, b: 10.86.41.12, c: 10.86.41.13}
layers:
  edge: {vip: 10.86.41.100}
  app: {source: diary, command: python3 diary.py, files: [pages], single: true}
  uploads: {kind: files}
"""
PAGES = "/var/lib/app/pages"
TAKEOVER_S = 15.0
CLIENT_COUNT = 4
# Longer than a shared folder's client needs to reconnect, so that a surviving writer would show.
AFTERMATH_S = 8.0


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    with own_cluster(tmp_path_factory, "single", SPEC, "diary") as cluster:
        cluster.holdfast("apply", "-y", timeout_s=500)
        yield cluster


def post(site: LabCluster) -> str:
    """Send a request that the edge must not repeat. Returns the body, or what went wrong."""
    context = ssl.create_default_context(cafile=site.authority)
    try:
        with closing(http.client.HTTPSConnection(site.vip, context=context, timeout=60)) as connection:
            connection.request("POST", "/", b"order")
            response = connection.getresponse()
            return response.read().decode() if response.status == 200 else f"status {response.status}"
    except (OSError, http.client.HTTPException) as error:
        return repr(error)


@contextmanager
def posting(site: LabCluster, measured: Measured) -> Iterator[Counter[str]]:
    """Send requests while the block runs, and count the responses."""
    responses, durations_s, stop = Counter[str](), list[float](), Event()

    def keep_posting() -> None:
        while not stop.is_set():
            started_s = time.monotonic()
            responses.update([post(site)])
            durations_s.append(time.monotonic() - started_s)

    with ThreadPoolExecutor(CLIENT_COUNT) as pool:
        clients = [pool.submit(keep_posting) for _ in range(CLIENT_COUNT)]
        try:
            time.sleep(1)
            yield responses
            time.sleep(1)
        finally:
            stop.set()
    for client in clients:
        client.result()
    measured("responses", dict(responses))
    measured("longest request (s)", max(durations_s))


def find_instance(site: LabCluster) -> tuple[str, list[str]]:
    """Return the host that runs the instance, and the other hosts, once the cluster is healthy."""
    host = site.leader("app", seen=site.healthy(120))
    return host, [other for other in site.hosts if other != host]


def read_files(site: LabCluster, host: str) -> list[str]:
    """Return the file of each instance, oldest instance first."""
    return site.inside(host, "sh", "-c", f"for file in {PAGES}/*; do cat $file; echo /; done").split("/\n")[:-1]


def read_diaries(site: LabCluster, host: str) -> list[list[float]]:
    """Return the Unix times of each instance's stored writes, oldest instance first. All hosts share one clock."""
    texts = read_files(site, host)
    return [[float(line) for line in re.findall(r"\d{10}\.\d{3}", text)] for text in texts]


def wait_for_successor(site: LabCluster, hosts: list[str]) -> tuple[str, float]:
    """Return the host that runs the next instance, and the Unix time at which that was noticed."""
    deadline_s = time.monotonic() + 60
    while time.monotonic() < deadline_s:
        for host in hosts:
            if site.inside(host, "systemctl", "is-active", "app-instance", check=False) == "active\n":
                return host, time.time()
        time.sleep(0.2)
    pytest.fail("no host has taken over")


def assert_no_overlap(diaries: list[list[float]]) -> None:
    assert len(diaries) > 1
    for earlier, later in pairwise(diaries):
        assert max(earlier) < min(later)


def test_a_switchover_holds_requests(site: LabCluster, measured: Measured) -> None:
    first, (_, target) = find_instance(site)
    with posting(site, measured) as responses:
        site.holdfast("switchover", "--layer", "app", "--to", target, "-y")
    assert responses.keys() == {f"{first} one", f"{target} one"}
    assert find_instance(site)[0] == target
    assert_no_overlap(read_diaries(site, target))


def test_a_release_starts_the_new_version_once(site: LabCluster, measured: Measured) -> None:
    first, _ = find_instance(site)
    program = site.folder / "diary/diary.py"
    program.write_text(program.read_text().replace('"one"', '"two"'))
    with posting(site, measured) as responses:
        site.holdfast("release", "-y")
    assert responses.keys() == {f"{first} one", f"{find_instance(site)[0]} two"}


def test_a_release_that_breaks_a_page_is_taken_back(site: LabCluster) -> None:
    find_instance(site)
    program, context = site.folder / "diary/diary.py", ssl.create_default_context(cafile=site.authority)
    working_text, version = program.read_text(), post(site).split()[1]
    with closing(http.client.HTTPSConnection(site.vip, context=context, timeout=60)) as connection:
        connection.request("GET", "/page")
        assert connection.getresponse().status == 200
    program.write_text(working_text.replace("(200)", '(500 if self.path == "/page" else 200)'))
    try:
        result = site.holdfast("release", "-y", expect=1, timeout_s=400)
    finally:
        program.write_text(working_text)
    assert "GET /page fails" in result.stderr
    assert (post(site).split()[1], site.drained()) == (version, "")


def test_a_release_that_cannot_start_returns_to_the_old_host(site: LabCluster, measured: Measured) -> None:
    find_instance(site)
    program = site.folder / "diary/diary.py"
    working_text, expected_response = program.read_text(), post(site)
    program.write_text("raise SystemExit('this version is broken')\n")
    try:
        with posting(site, measured) as responses:
            result = site.holdfast("release", "-y", "--timeout", "45", expect=None, timeout_s=400)
    finally:
        program.write_text(working_text)
    assert result.returncode
    assert "this version is broken" in result.stderr
    assert responses.keys() == {expected_response}


def test_another_host_starts_the_instance_after_a_power_cut(site: LabCluster, measured: Measured) -> None:
    first, others = find_instance(site)
    site.power("off", first)
    successor, started_at = wait_for_successor(site, others)
    assert post(site).startswith(successor)
    site.power("on", first)
    assert find_instance(site)[0] == successor
    diaries = read_diaries(site, successor)
    assert_no_overlap(diaries)
    takeover_s = started_at - max(diaries[-2])
    measured("from the last write to the start on another host (s)", takeover_s)
    measured("from the last write to the next one (s)", min(diaries[-1]) - max(diaries[-2]))
    with measured.in_time():
        assert takeover_s < TAKEOVER_S


@pytest.mark.parametrize("fault", ["partition", "freeze", "freeze-processes", "stopped-guard"])
def test_the_old_instance_writes_nothing_after_a_takeover(site: LabCluster, fault: str, measured: Measured) -> None:
    first, others = find_instance(site)
    with inject(site, fault, first, others):
        successor, _ = wait_for_successor(site, others)
        time.sleep(AFTERMATH_S)
        old_file = read_files(site, successor)[-2]
    time.sleep(AFTERMATH_S)
    assert find_instance(site)[0] == successor
    diaries = read_diaries(site, first)
    assert_no_overlap(diaries)
    # A write that was issued before the fault must not arrive after it either.
    assert old_file.endswith("closed\n")
    assert read_files(site, first)[-2] == old_file
    measured("from the last write to the next one (s)", min(diaries[-1]) - max(diaries[-2]))
    assert "holdfast_fence" not in site.inside(first, "nft", "list", "tables")


@contextmanager
def inject(site: LabCluster, fault: str, host: str, others: list[str]) -> Iterator[None]:
    """Keep a fault in force on the instance's host while the block runs."""
    if fault == "partition":
        with site.cut_between([host], others):
            yield
    elif fault == "stopped-guard":
        # Nobody is left to kill the instance, which keeps running and can reach all other hosts.
        site.inside(host, "systemctl", "service-watchdogs", "no")
        site.inside(host, "systemctl", "kill", "--signal=STOP", "app-single")
        try:
            yield
        finally:
            site.inside(host, "systemctl", "kill", "--signal=CONT", "app-single")
            site.inside(host, "systemctl", "service-watchdogs", "yes")
    else:
        freeze = LabHypervisor(site.lab.plan).freeze(host)
        # Without the first command the kernel keeps answering, as on a host that is stuck in swapping.
        for argv in freeze.inject if fault == "freeze" else freeze.inject[1:]:
            subprocess.run(argv, check=True)
        try:
            yield
        finally:
            for argv in freeze.heal:
                subprocess.run(argv, check=True)

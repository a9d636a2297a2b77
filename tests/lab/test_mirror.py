"""Shared files follow to a second site, and a planned switch loses none."""

import json
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from http.client import HTTPConnection
from itertools import pairwise
from uuid import uuid4

import pytest

from holdfast.engines.files.rsync.build import CACHED_ROOT, MIRROR, PORT, SERVER
from holdfast.engines.files.rsync.service.__main__ import PAUSE_S
from holdfast.testing.lab import partitions
from holdfast.testing.lab.computer import run
from tests.support.lab.cluster import LabCluster
from tests.support.lab.edges import machines, seconds_until
from tests.support.lab.measurements import Measured

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.sequential]

NORTH, ROOT = "10.93.0.11", "/srv/files/uploads"
SPEC = f"""
name: mirror
sites: {{north: {{}}, south: {{standby: true}}}}
hosts: {{a: {NORTH}, z: {{address: 10.94.0.11, site: south}}}}
layers:
  edge: {{plain_http: serve}}
  app: {{source: mirror, command: python3 mirror.py, files: [uploads]}}
  uploads: {{kind: files}}
  backup: {{}}
"""
# Arguments: FOLDER SECONDS. Prints whether a program opens the folder in that time, then checks that it would notice.
WATCH_FOLDER = """
import ctypes, os, select, sys
IN_OPEN, libc = 0x20, ctypes.CDLL(None)
inotify_fd = libc.inotify_init()
libc.inotify_add_watch(inotify_fd, sys.argv[1].encode(), IN_OPEN)
print("opened" if select.select([inotify_fd], [], [], float(sys.argv[2]))[0] else "untouched")
os.listdir(sys.argv[1])
assert select.select([inotify_fd], [], [], 1)[0]
"""


@pytest.fixture(scope="module")
def sites(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    with machines(tmp_path_factory.mktemp("mirror"), SPEC) as made:
        made.holdfast("apply", "-y", timeout_s=600)
        made.healthy()
        yield made


def as_app(sites: LabCluster, host: str, script: str) -> str:
    return sites.inside(host, "runuser", "-u", "app", "--", "sh", "-ec", f"cd {ROOT}/app; {script}", check=False)


def listing(sites: LabCluster, host: str) -> set[str]:
    return set(sites.inside(host, "find", f"{ROOT}/app", "-printf", "%P %y %m %u %l\n", check=False).splitlines())


def replaced(sites: LabCluster, host: str) -> set[str]:
    return set(sites.inside(host, "find", f"{ROOT}/.replaced", "-type", "f", "-printf", "%f\n").split())


@contextmanager
def uploading() -> Iterator[dict[str, float]]:
    """Upload files that hold their own name; yields when each was acknowledged."""
    acknowledged, over = dict[str, float](), threading.Event()

    def upload() -> None:
        while not over.wait(0.2):
            name, line = uuid4().hex, HTTPConnection(NORTH, timeout=10)
            with suppress(OSError):
                line.request("PUT", f"/{name}", name)
                if line.getresponse().status == 204:
                    acknowledged[name] = time.monotonic()
            line.close()

    thread = threading.Thread(target=upload)
    thread.start()
    try:
        yield acknowledged
    finally:
        over.set()
        thread.join()


def test_the_standby_has_the_same_files_and_lets_no_application_in(sites: LabCluster) -> None:
    as_app(sites, "a", "mkdir -m 700 sub; echo 1 > 'sub/a b'; echo 2 > old; ln -s /etc link")
    assert len(listing(sites, "a")) == 5
    seconds_until(lambda: listing(sites, "z") == listing(sites, "a"))
    # A sparse file holds up no pass. Made beside the folder, so that none sees it empty.
    sites.inside("a", "sh", "-ec", f"cd {ROOT}; truncate -s 15T holes; mv holes app/")
    as_app(sites, "a", "rm old")
    seconds_until(lambda: not any(each.startswith("old ") for each in listing(sites, "z")))
    as_app(sites, "a", "rm -f holes")
    seconds_until(lambda: listing(sites, "z") == listing(sites, "a"))
    assert replaced(sites, "z") == {"old"}
    assert as_app(sites, "z", "echo inside") == ""
    sites.inside("z", "systemctl", "restart", "app")
    assert "uploads" in sites.healthy()["sites"]["behind_s"]
    assert sites.let_in("a", PORT) == {"mirror"}
    sites.holdfast("plan")


def test_a_large_folder_is_not_walked_through_the_mounts(sites: LabCluster) -> None:
    def read(name: str) -> str:
        return sites.inside("z", "cat", f"{ROOT}/app/large/{name}", check=False)

    # The pass that copies them is slow enough for quick ones to follow.
    fill = "seq 10 | xargs -P5 -n1 sh -c 'mkdir $0; cd $0; seq 100 | split -l1'"
    sites.inside("a", "sh", "-ec", f"cd {ROOT}; mkdir large; cd large; {fill}; chown -R app .; mv ../large ../app")
    seconds_until(lambda: read("9/xdv") == "100\n", 120)
    time.sleep(4 * PAUSE_S)
    with ThreadPoolExecutor() as pool:
        watches = [
            pool.submit(sites.inside, host, "python3", "-c", WATCH_FOLDER, f"{root}/app/large/9", str(4 * PAUSE_S))
            for host in "az"
            for root in (ROOT, CACHED_ROOT)
        ]
        as_app(sites, "a", "cd large; echo new > '1/#new'")
        seconds_until(lambda: read("1/#new") == "new\n")
    assert [watch.result() for watch in watches] == ["untouched\n"] * 4
    # Not watched: before a deletion, the mirror lists the first files at both sites, to recognise an emptied source.
    as_app(sites, "a", "cd large; mv 2/xaa 3/moved")
    seconds_until(lambda: (read("2/xaa"), read("3/moved")) == ("", "1\n"))
    as_app(sites, "a", "rm -r large")
    seconds_until(lambda: not sites.inside("z", "find", f"{ROOT}/app", "-maxdepth", "1", "-name", "large"), 120)


def test_a_planned_switch_loses_no_upload(sites: LabCluster, measured: Measured) -> None:
    with uploading() as acknowledged:
        for site in ("south", "north"):
            sites.healthy()
            sites.holdfast("site", "switch", site, "-y")
            before = len(acknowledged)
            seconds_until(lambda: len(acknowledged) > before + 20)  # noqa: B023
    pause_s = max(after - before for before, after in pairwise(acknowledged.values()))
    measured("uploads in two switches", f"{len(acknowledged)} acknowledged, longest pause {pause_s:.1f} s")
    assert {f"{name}:{name}" for name in acknowledged} <= set(as_app(sites, "a", "grep -r .").split())


def test_what_only_a_lost_site_had_is_put_aside_when_it_returns(sites: LabCluster) -> None:
    sites.healthy()
    run(partitions.cut_links(sites.lab.plan, (("a", "z"), ("z", "a"))).inject)
    as_app(sites, "a", "echo 1 > last; sync last")
    sites.lab.power_off("a")
    sites.lab.heal()
    sites.holdfast("site", "switch", "south", "--lost", "north", "-y")
    seconds_until(lambda: as_app(sites, "z", "echo 2 | tee new"), 5)
    sites.lab.power_on("a")
    sites.healthy()
    assert listing(sites, "a") == listing(sites, "z")
    assert as_app(sites, "z", "cat new") == "2\n"
    assert "last" in replaced(sites, "a")
    assert "copy back what you need" in json.dumps(sites.status())
    sites.inside("a", "sh", "-c", f"rm -r {ROOT}/.replaced/lost-*")
    assert "copy back what you need" not in json.dumps(sites.status())


def test_the_standby_keeps_its_files_when_the_site_in_charge_has_lost_them(sites: LabCluster) -> None:
    sites.holdfast("site", "switch", "south", "-y")
    as_app(sites, "z", "echo 3 > precious")
    seconds_until(lambda: listing(sites, "a") == listing(sites, "z"))
    before = listing(sites, "a")
    # What a new volume has: neither the mirror's state nor any upload.
    sites.inside("z", "systemctl", "stop", MIRROR, SERVER)
    sites.inside("z", "find", f"{ROOT}/.mirror.json", f"{ROOT}/app", "-not", "-path", f"{ROOT}/app", "-delete")
    sites.inside("z", "systemctl", "start", MIRROR)
    seconds_until(lambda: sites.inside("z", "cat", f"{ROOT}/.mirror.json", check=False))
    # The old folder's last report must be gone, as it is after a reinstallation.
    time.sleep(PAUSE_S)
    sites.inside("z", "systemctl", "start", SERVER)
    seconds_until(lambda: "files are left unchanged" in json.dumps(sites.status()))
    time.sleep(2 * PAUSE_S)
    assert listing(sites, "a") == before != listing(sites, "z")
    sites.inside("a", "rm", f"{ROOT}/.mirror.json")
    seconds_until(lambda: listing(sites, "a") == listing(sites, "z"))
    assert "precious" in replaced(sites, "a")
    sites.healthy()


def test_the_standby_keeps_its_files_when_the_source_is_emptied_or_reverted(sites: LabCluster) -> None:
    def read_generation(host: str) -> list[int]:
        text = sites.inside(host, "cat", f"{ROOT}/.mirror.json", check=False)
        return list(json.loads(text)["generation"]) if text else []

    def assert_refused(reason: str) -> None:
        seconds_until(lambda: reason in json.dumps(sites.status()), 90)
        time.sleep(2 * PAUSE_S)
        assert listing(sites, "a") == before != listing(sites, "z")

    sites.holdfast("site", "switch", "south", "-y")
    as_app(sites, "z", "mkdir many; cd many; touch $(seq 20)")
    before = listing(sites, "z")
    seconds_until(lambda: listing(sites, "a") == before)
    # No pass may see the folder half empty.
    sites.inside(
        "z", "sh", "-ec", f"systemctl stop {SERVER}; find {ROOT}/app ! -type d -delete; systemctl start {SERVER}"
    )
    assert_refused("folder app is empty")

    as_app(sites, "z", "echo 1 > early")
    sites.lab.snapshot("z")
    sites.lab.power_on("z")
    sites.healthy()
    as_app(sites, "z", "echo 2 > late")
    before, generation = listing(sites, "z"), read_generation("z")
    seconds_until(lambda: listing(sites, "a") == before and read_generation("a") > generation)
    sites.lab.revert("z")
    sites.lab.power_on("z")
    assert_refused("rolled back to an earlier state")
    sites.inside("a", "rm", f"{ROOT}/.mirror.json")
    seconds_until(lambda: listing(sites, "a") == listing(sites, "z"))
    assert "late" in replaced(sites, "a")

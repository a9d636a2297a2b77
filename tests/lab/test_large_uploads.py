"""Large uploads and imports take the fast paths, and a write that fails still fails the upload."""

import hashlib
import os
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from holdfast.host.waiting import wait_until
from holdfast.moving.uploads import INCOMING
from lab.cluster import LabCluster, own_cluster
from lab.disks import contents

pytestmark = [pytest.mark.lab, pytest.mark.long]

FOLDER = "/var/lib/app/uploads"
SPEC = """\
name: large
hosts: {a: 10.149.0.11, b: 10.149.0.12, c: 10.149.0.13}
layers:
  edge: {vip: 10.149.0.100, max_body_size: 64m}
  app: {source: upload_site, php: ., files: [uploads]}
  uploads: {kind: files}
"""


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    with own_cluster(tmp_path_factory, "large", SPEC, "upload_site") as cluster:
        cluster.holdfast("apply", "-y", timeout_s=400)
        yield cluster


def upload(site: LabCluster, path: Path) -> str:
    """Return the HTTP status of an upload."""
    argv = ("curl", "-sko", "/dev/null", "-w", "%{http_code}", "-F", f"file=@{path}", f"https://{site.vip}/")
    return subprocess.run(argv, capture_output=True, text=True, check=True).stdout


def digest(path: Path) -> str:
    return hashlib.sha256(path.read_bytes()).hexdigest()


def test_an_upload_of_50_mb_survives_a_power_cut_of_all_servers(site: LabCluster, tmp_path: Path) -> None:
    (video := tmp_path / "video.mp4").write_bytes(os.urandom(50_000_000))
    assert upload(site, video) == "201"
    site.lab.power_off(*site.hosts)
    site.lab.power_on(*site.hosts)
    site.ready()
    assert contents(site, "b", FOLDER)[video.name] == digest(video)


def test_a_failed_write_fails_the_upload(site: LabCluster, tmp_path: Path) -> None:
    (photo := tmp_path / "refused.jpg").write_bytes(os.urandom(3_000_000))
    # It opens, and every write fails as on a full disk.
    site.inside("a", "ln", "-s", "/dev/full", f"{FOLDER}/{photo.name}")
    assert upload(site, photo) == "500"
    assert photo.name not in site.inside("a", "ls", f"{FOLDER}/")


def test_an_interrupted_import_continues(site: LabCluster, tmp_path: Path) -> None:
    for number in range(600):
        (tmp_path / f"{number}.jpg").write_bytes(os.urandom(2000))
    site.inside("a", "touch", f"{FOLDER}/present")
    command = ("import", "--files", str(tmp_path), "--replace", "-y")

    def staged() -> set[str]:
        find = ("find", f"{FOLDER}/{INCOMING}", "-type", "f", "-size", "2000c", "-printf", "%i\\n")
        return set(site.inside("a", *find, check=False).split())

    # A test run in the background ignores SIGINT, and the command would inherit that.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    with site.running(*command) as process:
        wait_until("some files to arrive", lambda: len(staged()) > 100, 120)
        process.send_signal(signal.SIGINT)
        assert "run the same command to continue" in process.communicate(timeout=30)[1]
    assert "present" in site.inside("b", "ls", f"{FOLDER}/")
    inodes = staged()

    site.holdfast(*command)
    assert contents(site, "b", FOLDER) == {path.name: digest(path) for path in tmp_path.iterdir()}
    assert inodes <= set(site.inside("a", "find", f"{FOLDER}/", "-printf", "%i\\n").split())
    assert "0 of 600 files" in site.holdfast(*command).stderr

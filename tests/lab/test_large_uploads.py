"""Large uploads and imports take the fast paths, and a write that fails still fails the upload."""

import hashlib
import os
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from holdfast.host.waiting import wait_until
from tests.support.lab.cluster import LabCluster, own_cluster
from tests.support.lab.disks import contents

pytestmark = [pytest.mark.lab, pytest.mark.long]

FOLDER, BRICK = "/var/lib/app/uploads", "/var/lib/files/uploads/app"
WORKSPACE = "/var/lib/files/uploads/.glusterfs/holdfast-load"
SPEC = """\
name: large
hosts: {a: 10.149.0.11, b: 10.149.0.12, c: 10.149.0.13}
layers:
  edge: {vip: 10.149.0.100, max_body_size: 64m}
  app: {source: upload_site, php: ., files: [uploads]}
  uploads: {kind: files}
  backup: {to: [{hosts: [c]}]}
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


def digests(root: Path) -> dict[str, str]:
    return {str(path.relative_to(root)): digest(path) for path in root.rglob("*") if path.is_file()}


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
    for number in range(1500):
        (folder := tmp_path / f"{number % 3}/{number % 7}").mkdir(parents=True, exist_ok=True)
        (folder / f"{number}.jpg").write_bytes(os.urandom(2000))
    site.inside("a", "touch", f"{FOLDER}/present")
    command = ("app", "import", "--files", str(tmp_path), "--replace", "-y")

    # A test run in the background ignores SIGINT, and the command would inherit that.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    with site.running(*command) as process:
        wait_until("the bulk load to begin", lambda: "tree" in site.inside("b", "ls", WORKSPACE, check=False), 120, 0)
        process.send_signal(signal.SIGINT)
        assert "run the same command to continue" in process.communicate(timeout=30)[1]
    assert "present" in site.inside("b", "ls", f"{FOLDER}/")
    wait_until("the bulk load to end", lambda: not site.inside("a", "pgrep", "-f", "gluster-brick", check=False), 60)

    assert "one by one" not in site.holdfast(*command).stderr
    assert contents(site, "b", FOLDER) == digests(tmp_path)
    assert "0 of 1500 files" in site.holdfast(*command).stderr
    assert not site.inside("a", "ls", "/var/lib/holdfast-import")


def test_loaded_files_are_durable_and_heal_like_any_other(site: LabCluster, tmp_path: Path) -> None:
    for number in range(200):
        (folder := tmp_path / f"new/{number % 5}").mkdir(parents=True, exist_ok=True)
        (folder / str(number)).write_bytes(os.urandom(20_000))
    assert "one by one" not in site.holdfast("app", "import", "--files", str(tmp_path), "--replace", "-y").stderr
    site.lab.power_off(*site.hosts)
    site.lab.power_on("a", "b")
    changes = "echo more >> new/0/0; mv new/1 moved; rm -r new/2; echo added > new/3/added; chmod 600 new/4/4"
    subprocess.run(("sh", "-ec", changes), cwd=tmp_path, check=True)
    wait_until("the folder", lambda: "new" in site.inside("b", "ls", f"{FOLDER}/", check=False), 180)
    site.inside("b", "sh", "-ec", f"cd {FOLDER}; {changes}")
    site.lab.power_on("c")
    site.ready()

    expected = digests(tmp_path)
    wait_until("self-heal", lambda: all(contents(site, host, BRICK) == expected for host in site.hosts), 120)
    assert "S" in site.inside("c", "lsattr", f"{BRICK}/new/3/3").split()[0]
    assert contents(site, "c", FOLDER) == expected


def test_a_restore_loads_what_is_missing_and_removes_what_is_new(site: LabCluster) -> None:
    site.holdfast("backup", "run", "-y")
    before = contents(site, "b", FOLDER)
    site.inside("b", "sh", "-ec", f"cd {FOLDER}; rm -r new/0 new/3/3; echo spoiled > new/4/9; touch unwanted")
    site.holdfast("restore", "--layer", "app", "--latest", "-y")
    assert all(contents(site, host, BRICK) == before for host in site.hosts)
    # The engine records the parent of each file that it creates itself.
    names = site.inside("b", "python3", "-c", f"import os; print(os.listxattr('{BRICK}/new/0/5'))")
    assert "gfid2path" not in names


def test_without_one_brick_an_import_goes_through_the_mount(site: LabCluster, tmp_path: Path) -> None:
    (tmp_path / "photo.jpg").write_bytes(os.urandom(2000))
    site.inside("c", "systemctl", "stop", "holdfast-files-witness.socket")
    stderr = site.holdfast("app", "import", "--files", str(tmp_path), "--replace", "-y").stderr
    assert "one by one" in stderr
    assert "host c" in stderr
    assert contents(site, "b", FOLDER) == digests(tmp_path)

"""A PHP site reaches its shared folder through a mount, which a closed folder does not stop."""

from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import pytest

from tests.support.lab.cluster import LabCluster, lab_cluster
from tests.support.lab.edges import seconds_until

pytestmark = [pytest.mark.lab, pytest.mark.long]

SPEC = """
name: mirrorphp
sites: {north: {}, south: {standby: true}}
hosts: {a: 10.93.1.11, z: {address: 10.94.1.11, site: south}}
layers:
  edge: {}
  app: {source: site, php: ., files: [uploads]}
  uploads: {kind: files}
"""
UPLOADS = "/srv/files/uploads/app"
UPLOAD = """<?php
if ($name = $_POST['name'] ?? '') {
    touch("uploads/$name");
    while (!file_exists('/var/lib/app/go')) usleep(100000);
    file_put_contents("uploads/$name", 'whole');
}
if ($name === 'redirect') header('Location: /'); else echo 'ok';
"""


def upload(sites: LabCluster, host: str, name: str) -> str:
    """Return the status of a request that has passed the edge."""
    curl = ("curl", "-s", "--noproxy", "*", "-o", "/dev/null", "-w", "%{http_code}", "-H", "X-Request-ID: 1")
    return sites.inside(host, *curl, "-d", f"name={name}", f"http://{sites.design.spec.host(host).address}:8000/")


def test_no_upload_into_a_closed_folder_is_acknowledged(tmp_path: Path) -> None:
    (tmp_path / "site/uploads").mkdir(parents=True)
    (tmp_path / "site/index.php").write_text(UPLOAD)
    with lab_cluster(tmp_path, SPEC) as sites, ThreadPoolExecutor() as threads:
        sites.holdfast("apply", "-y", timeout_s=600)
        sites.healthy()
        sites.inside("z", "touch", "/var/lib/app/go")
        assert upload(sites, "z", "early") == "503"
        slow = threads.map(partial(upload, sites, "a"), ("page", "redirect"))
        seconds_until(lambda: sites.inside("a", "ls", UPLOADS).split() == ["page", "redirect"])
        sites.holdfast("site", "switch", "south", "-y")
        sites.inside("a", "touch", "/var/lib/app/go")
        assert list(slow) == ["500", "500"]
        assert [upload(sites, host, "late") for host in "az"] == ["503", "200"]

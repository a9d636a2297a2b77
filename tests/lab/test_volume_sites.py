"""A container's volume follows a planned switch of sites. An image of BusyBox imitates a product."""

import subprocess

import pytest

from tests.support.lab.cluster import LabCluster, own_cluster

pytestmark = [pytest.mark.lab, pytest.mark.long]

SPEC = """\
name: volumesites
sites: {north: {}, south: {standby: true}}
hosts: {a: 10.173.0.11, z: {address: 10.174.0.11, site: south}}
layers:
  edge: {}
  app: {source: volume-log, image: Containerfile, port: 80, single: true, volumes: {/data: shared}}
  tools: {kind: app, package: busybox-static, command: busybox httpd -f -p 8100 -h /etc, port: 8100,
          health: /hostname, clients: [app]}
  uploads: {kind: files}
"""


def read_log(sites: LabCluster, host: str) -> list[str]:
    """Return the owner and the lines of the log as the host's container sees them; [] if none runs."""
    argv = ("podman", "exec", "app-instance", "sh", "-c", "stat -c %u /data/log; cat /data/log")
    return sites.inside(host, *argv, check=False).split()


def test_the_next_site_starts_only_with_the_last_write(tmp_path_factory: pytest.TempPathFactory) -> None:
    with own_cluster(tmp_path_factory, "volumesites", SPEC, "volume-log") as sites:
        image = sites.folder / "volume-log"
        (image / "busybox").write_bytes(subprocess.check_output(sites.lab.shell_argv("a", ("cat", "/bin/busybox"))))
        (image / "busybox").chmod(0o755)
        sites.holdfast("apply", "-y", timeout_s=600)
        expected = ["1000", "started"]
        for old_host, new_host, site in (("a", "z", "south"), ("z", "a", "north")):
            sites.healthy(120)
            assert (read_log(sites, old_host), read_log(sites, new_host)) == (expected, [])
            sites.holdfast("site", "switch", site, "-y")
            expected += ["stopped", "started"]
        sites.healthy(120)
        assert read_log(sites, "a") == expected

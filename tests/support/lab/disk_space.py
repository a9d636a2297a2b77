"""The disks of lab machines: how full they are, and filling them."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from tests.support.lab.cluster import LabCluster


def used_percent(site: LabCluster, host: str) -> float:
    blocks, free = map(int, site.inside(host, "stat", "--file-system", "--format=%b %a", "/").split())
    return 100 * (1 - free / blocks)


@contextmanager
def disks_filled(site: LabCluster, percent: float, hosts: Sequence[str] = "abc") -> Iterator[None]:
    try:
        for host in hosts:
            blocks, size = map(int, site.inside(host, "stat", "--file-system", "--format=%b %S", "/").split())
            length = int(blocks * size * (percent - used_percent(site, host)) / 100)
            site.inside(host, "fallocate", "--length", str(length), "/var/ballast")
        yield
    finally:
        for host in hosts:
            site.inside(host, "rm", "-f", "/var/ballast")


@contextmanager
def inodes_used(site: LabCluster, percent: float, host: str) -> Iterator[None]:
    inodes, free = map(int, site.inside(host, "stat", "--file-system", "--format=%c %d", "/").split())
    # Not on the overlay, which takes several times as long.
    folder, files = "/var/lib/containers/ballast", int(free - inodes * (100 - percent) / 100)
    try:
        site.inside(host, "sh", "-c", f"mkdir {folder}; cd {folder}; seq {files} | xargs touch", timeout_s=300)
        yield
    finally:
        site.inside(host, "rm", "-rf", folder, timeout_s=300)

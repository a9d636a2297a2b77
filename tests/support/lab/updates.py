"""Updates for a lab whose packages are the newest: Debian's own, packed anew and served as its security archive."""

from collections.abc import Iterable

from scripts.soak.updates import PUBLISH_UPDATE_SCRIPT
from tests.support.lab.cluster import LabCluster

KERNEL = "mkdir -p boot; date > boot/vmlinuz-lab"


def after_install(command: str) -> str:
    """Return the change by which a package runs a command when it is set up."""
    return f"printf '#!/bin/sh\\n{command}\\n' > DEBIAN/postinst; chmod 755 DEBIAN/postinst"


def publish(cluster: LabCluster, package: str, suffix: str, change: str = "", hosts: Iterable[str] = ()) -> None:
    """Offer a newer version of a package to some hosts or all, in the place of the last one."""
    for host in hosts or cluster.hosts:
        cluster.inside(host, "sh", "-ec", PUBLISH_UPDATE_SCRIPT, "publish", package, suffix, change, timeout_s=300)


def having(cluster: LabCluster, package: str, suffix: str) -> list[str]:
    """Return the hosts on which such a version is unpacked."""
    ask = ("dpkg-query", "-W", "-f", "${Version}", package)
    return [host for host in cluster.hosts if cluster.inside(host, *ask).endswith(suffix)]

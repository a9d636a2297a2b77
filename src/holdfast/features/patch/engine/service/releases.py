"""Read this host's live releases, and decide whether other hosts have superseded them."""

from collections.abc import Collection, Mapping
from pathlib import Path
from typing import NamedTuple

from holdfast.host.ledger import read_ledger


class LiveRelease(NamedTuple):
    """An application's active release: its `current` symlink, the link's target, and the link's mtime."""

    link: str
    folder: str
    since_s: float


def read_live_releases() -> dict[str, LiveRelease]:
    """Return this host's live releases by component, without those that `release_check.py` has disabled."""
    releases = {}
    for path, entry in read_ledger()["files"].items():
        link = Path(path)
        # The link of a disabled release points to /dev/null, which is not a directory.
        if link.match("/opt/holdfast/*/current") and link.is_symlink() and link.is_dir():
            component = entry["member"].partition("@")[0]
            releases[component] = LiveRelease(path, str(link.readlink()), link.lstat().st_mtime)
    return releases


def is_outvoted(
    local_release: LiveRelease, peer_releases: Mapping[str, LiveRelease], serving_hosts: Collection[str]
) -> bool:
    """Return whether the peers that serve a later release outnumber the peers that have this host's release.

    A later release counts only on ``serving_hosts``, where the application works: a broken release must not displace
    the last good one.
    """
    agreeing_hosts = [host for host, release in peer_releases.items() if release.folder == local_release.folder]
    newer_hosts = [
        host
        for host, release in peer_releases.items()
        if host not in agreeing_hosts and release.since_s > local_release.since_s
    ]
    return sum(host in serving_hosts for host in newer_hosts) > len(agreeing_hosts)

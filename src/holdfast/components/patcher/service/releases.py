"""Read this host's live releases, and decide whether other hosts have superseded them."""

from collections.abc import Collection, Mapping
from pathlib import Path
from typing import NamedTuple

from holdfast.host.ledger import read_ledger


class LiveRelease(NamedTuple):
    """The link that makes a release live, the release's folder, and when the link was set (Unix time)."""

    link: str
    folder: str
    since_s: float


def read_live_releases() -> dict[str, LiveRelease]:
    """Return this host's releases by component, without those that were disabled."""
    return {
        entry["member"].partition("@")[0]: LiveRelease(path, str(link.readlink()), link.lstat().st_mtime)
        for path, entry in read_ledger()["files"].items()
        if (link := Path(path)).match("/opt/holdfast/*/current") and link.is_symlink() and link.is_dir()
    }


def is_outvoted(local: LiveRelease, others: Mapping[str, LiveRelease], serving: Collection[str]) -> bool:
    """Return whether, of the other hosts, more serve a later release than have the ``local`` one.

    ``serving``: hosts where the application works. A broken release must not displace the last good one.
    """
    agreeing = [host for host, release in others.items() if release.folder == local.folder]
    later = [host for host, release in others.items() if host not in agreeing and release.since_s > local.since_s]
    return sum(host in serving for host in later) > len(agreeing)

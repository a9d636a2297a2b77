"""The status of the shared folder on this host."""

import os
from contextlib import suppress
from pathlib import Path

from . import durability, scrubbing
from .facts import HELD_BACK_FILE, facts
from .healing import is_paused, pending_heals
from .volume import brick_reachability, has_brick


def status() -> dict[str, object]:
    """Return whether the folder is mounted, which bricks its client reaches, and the state of this server's brick.

    The engine is not queried: all its servers together answer only one query at a time. And to list split-brain files
    it opens every file with a pending heal, which nearly stopped the healing.
    """
    cluster = facts()
    with suppress(FileNotFoundError):
        return {"mounted": False, "held_back": HELD_BACK_FILE.read_text()}
    # Do not stat the folder: even that fails while too few bricks are reachable.
    if cluster.mounted not in [line.split()[1] for line in Path("/proc/mounts").read_text().splitlines()]:
        return {"mounted": False}
    bricks, brick = brick_reachability(), Path(cluster.copy)
    waiting = pending_heals(brick) if cluster.own in bricks else 0
    report: dict[str, object] = {"mounted": True, "copies": bricks, "waiting": waiting, "paused": is_paused()}
    if has_brick():
        report |= {
            "file_system": durability.file_system_type(brick),
            "synchronous": not durability.needs_attribute(brick),
        }
        report |= {"scrub": scrubbing.summarize_scrubs(), "used_percent": used_percent(brick)}
    return report


def has_free_space() -> bool:
    """Return whether this server's brick has enough free space to accept uploads."""
    cluster = facts()
    return used_percent(Path(cluster.copy)) < 100 - int(cluster.options["storage.reserve"])


def used_percent(brick: Path) -> float:
    """Return how full a brick's disk is. As for ``storage.reserve``, blocks reserved for root count as free."""
    usage = os.statvfs(brick)
    return 100 * (1 - usage.f_bfree / usage.f_blocks)

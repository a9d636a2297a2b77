"""The status of the shared folder on this host."""

import os
from contextlib import suppress
from pathlib import Path

from . import durability, scrubbing
from .facts import HELD_BACK_FILE, read_settings
from .file_locks import read_lasting_locks
from .healing import is_paused, pending_heals
from .volume import has_brick, read_brick_reachability


def read_status() -> dict[str, object]:
    """Return whether the folder is mounted, which bricks its client reaches, and the state of this server's brick.

    The `gluster` command is not used, because the whole cluster answers only one query at a time. Also, its query for
    split-brain files opens every file with a pending heal, which slows healing almost to a stop.
    """
    settings = read_settings()
    with suppress(FileNotFoundError):
        return {"mounted": False, "held_back": HELD_BACK_FILE.read_text()}
    # Read /proc/mounts, because even a stat() of the folder fails while too few bricks are reachable.
    if settings.mount_point not in [line.split()[1] for line in Path("/proc/mounts").read_text().splitlines()]:
        return {"mounted": False}
    reachability, brick = read_brick_reachability(), settings.brick_path
    heal_count = pending_heals(brick) if settings.local_host in reachability else 0
    report: dict[str, object] = {
        "mounted": True,
        "copies": reachability,
        "waiting": heal_count,
        "paused": is_paused(),
    }
    with suppress(OSError):
        locks = [lock for lock in read_lasting_locks().values() if not lock.is_lost]
        report |= {"locks": len(locks), "locks_at_risk": sum(lock.is_at_risk for lock in locks)}
    if has_brick():
        report |= {
            "file_system": durability.file_system_type(brick),
            "synchronous": not durability.needs_attribute(brick),
        }
        report |= {"scrub": scrubbing.summarize_scrubs(), "used_percent": used_percent(brick)}
        usage = os.statvfs(brick)
        report["lacks_inodes"] = usage.f_files > 0 and usage.f_favail <= 10
    return report


def has_free_space() -> bool:
    """Return whether this server's brick has enough free space to accept uploads."""
    settings = read_settings()
    return used_percent(settings.brick_path) < 100 - int(settings.options["storage.reserve"])


def used_percent(brick: Path) -> float:
    """Return how full a brick's disk is. Blocks reserved for root count as free, as in ``storage.reserve``."""
    usage = os.statvfs(brick)
    return 100 * (1 - usage.f_bfree / usage.f_blocks)

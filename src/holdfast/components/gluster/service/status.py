"""How the folder is on this host."""

import os
from contextlib import suppress
from pathlib import Path

from . import durability, scrubbing
from .facts import HELD_BACK, facts
from .healing import is_paused, pending_heals
from .volume import has_brick, reached


def status() -> dict[str, object]:
    """Return whether the folder is mounted, which bricks its client reaches, and how this server's brick is.

    The engine itself is not asked. Its servers answer one question at a time, all together. And to name files with
    two versions it opens each one that waits: healing hardly went on meanwhile.
    """
    known = facts()
    with suppress(FileNotFoundError):
        return {"mounted": False, "held_back": HELD_BACK.read_text()}
    # Not by the folder itself: it does not even say that it is one while too few bricks are in reach.
    if known.mounted not in [line.split()[1] for line in Path("/proc/mounts").read_text().splitlines()]:
        return {"mounted": False}
    bricks, brick = reached(), Path(known.copy)
    waiting = pending_heals(brick) if known.own in bricks else 0
    found: dict[str, object] = {"mounted": True, "copies": bricks, "waiting": waiting, "paused": is_paused()}
    if has_brick():
        found |= {"file_system": durability.file_system(brick), "synchronous": not durability.needs_attribute(brick)}
        found |= {"scrub": scrubbing.progress(), "used_percent": used_percent(brick)}
    return found


def has_room() -> bool:
    """Tell whether this server's brick takes uploads."""
    known = facts()
    return used_percent(Path(known.copy)) < 100 - int(known.options["storage.reserve"])


def used_percent(brick: Path) -> float:
    """Return how full a brick's disk is, as ``storage.reserve`` counts: what only root may use is free."""
    room = os.statvfs(brick)
    return 100 * (1 - room.f_bfree / room.f_blocks)

"""How the folder is on this host."""

from pathlib import Path

from . import durability, scrubbing
from .facts import facts
from .healing import is_paused, noted
from .volume import has_place, reached


def status() -> dict[str, object]:
    """Return whether the folder is mounted, which copies its client reaches, and how this server's copy is.

    The engine itself is not asked. Its servers answer one question at a time, all together. And to name files with
    two versions it opens each one that waits: healing hardly went on meanwhile.
    """
    known = facts()
    # Not by the folder itself: it does not even say that it is one while too few copies are in reach.
    if known.mounted not in [line.split()[1] for line in Path("/proc/mounts").read_text().splitlines()]:
        return {"mounted": False}
    copies, copy = reached(), Path(known.copy)
    waiting = noted(copy) if known.own in copies else 0
    found: dict[str, object] = {"mounted": True, "copies": copies, "waiting": waiting, "paused": is_paused()}
    if has_place():
        found |= {"file_system": durability.file_system(copy), "synchronous": not durability.needs_attribute(copy)}
        found |= {"scrub": scrubbing.progress()}
    return found

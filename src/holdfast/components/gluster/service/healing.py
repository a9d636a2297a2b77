"""How a copy gets what it lacks.

The other copies mark each such file with an attribute, and list it in an index. The healer reads the index only.
"""

import os
from pathlib import Path

from .facts import facts, gluster, volume_info

OPTION = "cluster.self-heal-daemon"
INDEX = ".glusterfs/indices/xattrop"
# Every file of a copy has a second name there: its id.
BY_ID = ".glusterfs/[0-9a-f][0-9a-f]/[0-9a-f][0-9a-f]/*"


def pause() -> None:
    """Stop the healers until `resume`: they drop the notes about a copy that they do not know. Raises Failed.

    A new copy would stay empty (glusterfs#1240).
    """
    gluster("volume", "heal", facts().volume, "disable")


def resume() -> None:
    """Start the healers. Raises Failed."""
    gluster("volume", "heal", facts().volume, "enable")


def is_paused() -> bool:
    """Tell whether the healers are stopped."""
    return volume_info().get(OPTION) == "disable"


def noted(copy: Path) -> int:
    """Return how many entries a copy has noted that others lack. One name there is the engine's own."""
    return sum(not each.name.startswith("xattrop") for each in (copy / INDEX).iterdir())


def reindex(copy: Path) -> None:
    """List every marked file in the index.

    When a copy leaves, what it lacked goes out of the index, but stays marked. The next copy may get the same number.
    The engine then takes those files for listed (`afr_new_entry_mark_status`), and they would stay empty there.
    """
    for file in copy.glob(BY_ID):
        entry = copy / INDEX / file.name
        # In this order: the healer may finish a listed file at any moment, and would never drop it a second time.
        if not entry.exists() and is_marked(file):
            entry.touch(mode=0)


def is_marked(file: Path) -> bool:
    """Tell whether another copy lacks some of a file. A mark has counters, which healing sets to zero."""
    try:
        names = os.listxattr(file, follow_symlinks=False)
        marks = (name for name in names if name.startswith("trusted.afr.") and "-client-" in name)
        return any(any(os.getxattr(file, name, follow_symlinks=False)) for name in marks)
    except FileNotFoundError:
        return False

"""How a copy gets what it lacks.

The other copies mark each such file with an attribute, and list it in an index. The healer reads the index only.
"""

import os
from collections.abc import Collection
from pathlib import Path

from holdfast.host import files

from .facts import STATE, copy_notes, facts, gluster, settings, volume_info

OPTION = "cluster.self-heal-daemon"
INDEX = ".glusterfs/indices/xattrop"
# Every file of a copy has a second name there: its id.
BY_ID = ".glusterfs/[0-9a-f][0-9a-f]/[0-9a-f][0-9a-f]/*"
# There from just before a copy is added until `reindex` has ended: so long the index may be too short.
REINDEX_DUE = STATE / "reindex-due"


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
    """Return how many entries a copy has noted that others lack; at least one while it may not know them all."""
    # Asked first, as `reindex` may end meanwhile. One name in the index is the engine's own.
    at_least = int(REINDEX_DUE.exists())
    return max(at_least, sum(not each.name.startswith("xattrop") for each in copy.glob(f"{INDEX}/*")))


def reindex() -> None:
    """Bring the index of this server's copy up to date, after the volume has got a new copy."""
    index_marked(Path(facts().copy), current_marks())
    files.flush(Path(facts().copy))
    files.remove(REINDEX_DUE)


def index_marked(copy: Path, marks: Collection[str]) -> None:
    """List every file in the index that has one of these marks.

    When a copy leaves, what it lacked goes out of the index, but stays marked. The next copy may get the same number.
    The engine then takes those files for listed (`afr_new_entry_mark_status`), and they would stay empty there.

    No other file must be listed: what the engine has dropped once, it never drops again (`_index_action`).
    """
    for file in copy.glob(BY_ID):
        entry = copy / INDEX / file.name
        if not entry.exists() and is_marked(file, marks):
            entry.touch(mode=0)
            # The healer of another server may just have finished it.
            if not is_marked(file, marks):
                entry.unlink(missing_ok=True)


def current_marks() -> set[str]:
    """Return the names of the attributes that mark a file for the copies that the volume has now."""
    return {mark_of(settings(note)["brick-id"]) for note in copy_notes()}


def mark_of(copy: str) -> str:
    """Return the name of the attribute that marks a file as one that a copy lacks, by the engine's name of that."""
    return f"trusted.afr.{copy}"


def is_marked(file: Path, marks: Collection[str]) -> bool:
    """Tell whether a file has one of these marks. A mark has counters, which healing sets to zero."""
    try:
        names = (name for name in os.listxattr(file, follow_symlinks=False) if name in marks)
        return any(any(os.getxattr(file, name, follow_symlinks=False)) for name in names)
    except FileNotFoundError:
        return False

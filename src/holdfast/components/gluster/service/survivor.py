"""Continue from the only brick that is left. It becomes a new volume, which the lost bricks can never join."""

import os
import stat
from datetime import UTC, datetime
from pathlib import Path

from holdfast.host import files
from holdfast.host.errors import Failed

from .entries import walk
from .facts import STATE, facts
from .healing import INDEX, MARK_PREFIX, REINDEX_DUE
from .volume import has_brick


def assess() -> None:
    """Print how far this brick reaches. Raises Failed if there is none."""
    brick = Path(facts().copy).resolve()
    if not has_brick():
        raise Failed(f"{brick} is no copy of the shared files: is its disk mounted?")
    # Folders only: applications often set the times of files.
    statuses = (os.lstat(path) for path, _ in walk(brick))
    changed = max(status.st_mtime for status in statuses if stat.S_ISDIR(status.st_mode))
    until = f"{datetime.fromtimestamp(changed, UTC):%Y-%m-%d %H:%M:%S} UTC"
    print(f"{facts().own} has the files up to {until}; any later changes may be lost")
    print("so may earlier ones, if it was still catching up after an absence: only the lost hosts knew that")
    print("files that only the backups have come back with holdfast restore --layer APP --missing --to TIME")


def detach() -> None:
    """Forget the volume and what its other bricks lacked, while glusterd is stopped. The files stay."""
    brick = Path(facts().copy).resolve()
    # Bricks are numbered again, so an old mark could accuse this very brick, and let an empty one win.
    for path, _ in walk(brick):
        for name in os.listxattr(path, follow_symlinks=False):
            if name.startswith(MARK_PREFIX):
                os.removexattr(path, name, follow_symlinks=False)
    files.flush(brick)
    for state in ((brick / INDEX).parent, REINDEX_DUE, STATE / "vols" / facts().volume):
        files.remove(state)

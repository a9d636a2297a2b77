"""Continue from the only brick that is left. It becomes a new volume, which the lost bricks can never join."""

import os
import stat
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

from holdfast.host import files
from holdfast.host.errors import Failed

from .facts import INTERNAL, STATE, facts
from .healing import INDEX, REINDEX_DUE, mark_of
from .volume import has_brick


def walk_brick(brick: Path) -> Iterator[Path]:
    """Yield what applications have stored in a brick. No link is followed."""
    for folder, subfolders, names in os.walk(brick):
        if folder == str(brick):
            subfolders[:] = [name for name in subfolders if not name.startswith(INTERNAL)]
        yield from (Path(folder, name) for name in (*subfolders, *names))


def assess() -> None:
    """Print how far this brick reaches. Raises Failed if there is none."""
    brick = Path(facts().copy).resolve()
    if not has_brick():
        raise Failed(f"{brick} is no copy of the shared files: is its disk mounted?")
    # Folders only: applications often set the times of files.
    statuses = map(os.lstat, (brick, *walk_brick(brick)))
    changed = max(status.st_mtime for status in statuses if stat.S_ISDIR(status.st_mode))
    until = f"{datetime.fromtimestamp(changed, UTC):%Y-%m-%d %H:%M:%S} UTC"
    print(f"{facts().own} has the files up to {until}; any later changes may be lost")
    print("so may earlier ones, if it was still catching up after an absence: only the lost hosts knew that")
    print("files that only the backups have come back with holdfast restore --layer APP --missing --to TIME")


def detach() -> None:
    """Forget the volume and what its other bricks lacked, while glusterd is stopped. The files stay."""
    brick = Path(facts().copy).resolve()
    # Bricks are numbered again, so an old mark could accuse this very brick, and let an empty one win.
    for path in (brick, *walk_brick(brick)):
        for name in os.listxattr(path, follow_symlinks=False):
            if name.startswith(mark_of("")):
                os.removexattr(path, name, follow_symlinks=False)
    files.flush(brick)
    for path in ((brick / INDEX).parent, REINDEX_DUE, STATE / "vols" / facts().volume):
        files.remove(path)

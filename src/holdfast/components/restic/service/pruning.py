"""Pruning that a client cannot turn against the data.

A client may only add files. But it can add packs of garbage, and an index that says they hold blobs that exist
already. Of such duplicates restic keeps any one, unread, and deletes the others. So the packs of a repository on this
host keep a second name until it is certain that none of them was needed.
"""

import shutil
from contextlib import suppress
from pathlib import Path

from holdfast.host import files
from holdfast.host.errors import Failed

from .repository import LONG_LOCK_WAIT, RETENTION_LOCK_WAIT, LockedError, check_data, restic
from .settings import Repository


def prune(repository: Repository, *options: str) -> None:
    """Free the room of data that no snapshot needs. Raises Failed, also when it has put the data back."""
    words = (RETENTION_LOCK_WAIT, "prune", "--verbose", *options)
    if not repository.here:
        restic(repository, *words)
        return
    packs, held = Path(repository.repository, "data"), Path(f"{repository.repository}.pruned")
    was_interrupted = held.exists()
    link_all(packs, held)
    try:
        said = restic(repository, *words)
    except LockedError:
        # It has deleted nothing, so it gives the next one no cause to read all data.
        if not was_interrupted:
            shutil.rmtree(held)
        raise
    if has_duplicates(said) or was_interrupted:
        try:
            check_data(repository)
        except Failed as error:
            link_all(held, packs)
            restic(repository, LONG_LOCK_WAIT, "repair", "index")
            raise Failed(f"{repository.place} is damaged, and nothing is pruned: {error}") from None
    shutil.rmtree(held)


def has_duplicates(said: str) -> bool:
    """Tell from what ``prune --verbose`` has printed whether it had duplicates to choose from."""
    return "duplicates:" in said or "used:" not in said


def link_all(source: Path, target: Path) -> None:
    """Give the packs of one folder a hard link in another, unless that has them. Raises OSError."""
    target.mkdir(mode=0o700, exist_ok=True)
    for pack in source.glob(f"*/{64 * '[0-9a-f]'}"):
        link = target / pack.relative_to(source)
        link.parent.mkdir(mode=0o700, exist_ok=True)
        with suppress(FileExistsError):
            link.hardlink_to(pack)
    files.flush(target)

"""Pruning that a client cannot turn against the data.

A client may only add files. But it can add packs of garbage, and an index that says they hold blobs that exist
already. Of such duplicates restic keeps any one, unread, and deletes the others. So the packs of a repository on this
host keep a second hard link until it is certain that none of them was needed.
"""

import shutil
from contextlib import suppress
from pathlib import Path

from holdfast.host import files
from holdfast.host.errors import HostError

from .repository import LONG_LOCK_WAIT, RETENTION_LOCK_WAIT, LockedError, check_data, restic
from .settings import Repository


def prune(repository: Repository, *options: str) -> None:
    """Delete data that no snapshot needs. Raises HostError, also after restoring packs because of damage."""
    arguments = (RETENTION_LOCK_WAIT, "prune", "--verbose", *options)
    if not repository.here:
        restic(repository, *arguments)
        return
    packs, held_packs = Path(repository.repository, "data"), Path(f"{repository.repository}.pruned")
    was_interrupted = held_packs.exists()
    link_all(packs, held_packs)
    try:
        stdout = restic(repository, *arguments)
    except LockedError:
        # Nothing was deleted, so the next prune need not verify all data.
        if not was_interrupted:
            shutil.rmtree(held_packs)
        raise
    if has_duplicates(stdout) or was_interrupted:
        try:
            check_data(repository)
        except HostError as error:
            link_all(held_packs, packs)
            restic(repository, LONG_LOCK_WAIT, "repair", "index")
            raise HostError(f"{repository.place} is damaged, and nothing is pruned: {error}") from None
    shutil.rmtree(held_packs)


def has_duplicates(stdout: str) -> bool:
    """Return whether the output of ``prune --verbose`` shows duplicates, or does not rule them out."""
    return "duplicates:" in stdout or "used:" not in stdout


def link_all(source: Path, target: Path) -> None:
    """Hard-link all packs of ``source`` into ``target``, skipping existing ones. Raises OSError."""
    target.mkdir(mode=0o700, exist_ok=True)
    for pack in source.glob(f"*/{64 * '[0-9a-f]'}"):
        link = target / pack.relative_to(source)
        link.parent.mkdir(mode=0o700, exist_ok=True)
        with suppress(FileExistsError):
            link.hardlink_to(pack)
    files.flush(target)

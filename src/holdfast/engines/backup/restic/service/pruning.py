"""Prune a repository without letting a malicious client cause a loss of data.

Clients can only add files to a repository. But a client can add pack files full of garbage, with an index that
claims they are duplicates of existing data. When restic prunes, it keeps an arbitrary duplicate without reading it,
and deletes the others. It may thus keep the garbage and delete the real data.

So before a local repository is pruned, each of its packs gets a second hard link, from which the pack can be put
back. The links are removed only when it is certain that no deleted pack was needed.
"""

import shutil
from contextlib import suppress
from pathlib import Path

from holdfast.host import files
from holdfast.host.errors import HostError

from .repository import LONG_LOCK_WAIT, RETENTION_LOCK_WAIT, LockedError, check_data, restic
from .settings import Repository


def prune(repository: Repository, *options: str) -> None:
    """Delete data that no snapshot needs.

    Raises HostError. If the prune has damaged the repository, the deleted packs are put back first.
    """
    arguments = (RETENTION_LOCK_WAIT, "prune", "--verbose", *options)
    if not repository.is_local:
        restic(repository, *arguments)
        return
    packs, spare_packs = Path(repository.location, "data"), Path(f"{repository.location}.pruned")
    was_interrupted = spare_packs.exists()
    link_all(packs, spare_packs)
    try:
        stdout = restic(repository, *arguments)
    except LockedError:
        # Nothing was deleted. Remove the links, or the next prune would assume an interruption and verify all data.
        if not was_interrupted:
            shutil.rmtree(spare_packs)
        raise
    if has_duplicates(stdout) or was_interrupted:
        try:
            check_data(repository)
        except HostError as error:
            link_all(spare_packs, packs)
            restic(repository, LONG_LOCK_WAIT, "repair", "index")
            raise HostError(f"{repository.label} is damaged, so the prune was undone: {error}") from None
    shutil.rmtree(spare_packs)


def has_duplicates(stdout: str) -> bool:
    """Return whether the output of ``prune --verbose`` shows duplicates; True if it lacks the usual statistics."""
    return "duplicates:" in stdout or "used:" not in stdout


def link_all(source: Path, target: Path) -> None:
    """Hard-link all packs of ``source`` into ``target``, skipping existing ones. Raises OSError."""
    target.mkdir(mode=0o700, exist_ok=True)
    # A pack is named after its SHA-256, which has 64 hexadecimal digits.
    for pack in source.glob(f"*/{64 * '[0-9a-f]'}"):
        link = target / pack.relative_to(source)
        link.parent.mkdir(mode=0o700, exist_ok=True)
        with suppress(FileExistsError):
            link.hardlink_to(pack)
    files.flush(target)

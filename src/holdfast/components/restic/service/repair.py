"""Repair of what a power cut or a killed process leaves behind in the repository on this host."""

import hashlib
import re
import shutil
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from holdfast.host import files, quarantine
from holdfast.host.errors import Failed
from holdfast.model.backup_schedule import WEEK_S

from .progress import ROOT
from .repository import CACHE, SHORT_LOCK_WAIT, remove_stale_locks, restic
from .settings import Repository, settings

# Damaged files; a mark that the index must be rebuilt for them; a copy of the config and keys, which all else needs.
DAMAGED, OWED, SPARE = ROOT / "damaged", ROOT / "index-owed", ROOT / "spare"
# All but its config are called by the SHA-256 of what is in them. Small ones are read whole; of the data only those
# that are empty are noticed here, the others when all is read once a week.
SMALL, LARGE = ("keys", "locks", "snapshots", "index"), "data"
INDEXED = ("index", LARGE)
NAME = re.compile("[0-9a-f]{64}")


def repair(folder: str = "") -> None:
    """Put aside what is damaged in the repositories kept here, or in one; and remove locks of dead processes."""
    for repository in (*settings().places, *settings().stores):
        root = Path(repository.repository)
        if repository.here and folder in ("", repository.repository) and root.is_dir() and any(root.iterdir()):
            try:
                repair_one(repository, root)
            except Failed as error:
                # The next backup fails for the same reason, and reports it.
                print(error)


def remove_unused_caches() -> None:
    """Remove the caches of repositories that have moved, and of earlier versions. restic touches one at each use."""
    for cache in (*Path(CACHE).glob("*/*"), *Path(CACHE).glob("*")):
        if NAME.fullmatch(cache.name) and time.time() - cache.stat().st_mtime > WEEK_S:
            shutil.rmtree(cache, ignore_errors=True)


def repair_one(repository: Repository, root: Path) -> None:
    """Repair one repository. Raises Failed."""
    owed, spare = (
        each.with_name(f"{each.name}-databases") if repository.is_store else each for each in (OWED, SPARE)
    )
    entry = None
    for file in damaged(root):
        if file.parent.name == "locks":
            file.unlink(missing_ok=True)
            continue
        print(f"{file} is damaged: put aside in {DAMAGED}")
        if file.relative_to(root).parts[0] in INDEXED:
            files.replace(owed, "")
        entry = entry or quarantine.add_entry(DAMAGED)
        with suppress(FileNotFoundError):
            files.move(file.resolve(), entry / f"{file.parent.name}-{file.name}")
    if entry:
        quarantine.trim(DAMAGED)
    if not keep_spare(root, spare):
        return
    if any((root / "locks").glob("*")):
        remove_stale_locks(repository)
    if owed.exists():
        # Else new backups would count on data that are gone, and old ones could not be removed.
        restic(repository, SHORT_LOCK_WAIT, "repair", "index")
        restic(repository, SHORT_LOCK_WAIT, "repair", "snapshots", "--forget")
        owed.unlink(missing_ok=True)


def keep_spare(root: Path, spare: Path) -> bool:
    """Have a second copy of the config and the keys, or use it; return whether the repository has them."""
    config, keys = root / "config", root / "keys"
    whole = config.exists() and config.stat().st_size > 0 and any(keys.glob("*"))
    if whole and not spare.exists():
        fresh = spare.with_suffix(".new")
        shutil.rmtree(fresh, ignore_errors=True)
        shutil.copytree(keys, fresh / "keys")
        shutil.copy2(config, fresh)
        files.move(fresh, spare)
    elif not whole and spare.exists():
        print(f"{config} or its keys were damaged: they are back from {spare}")
        shutil.copytree(spare, root, dirs_exist_ok=True)
        files.flush(root)
        return True
    elif not whole and not any((root / "snapshots").glob("*")):
        # It was just being made, and is recreated.
        shutil.rmtree(keys, ignore_errors=True)
        config.unlink(missing_ok=True)
    return whole


def damaged(root: Path) -> Iterator[Path]:
    """Yield the files that are not what they were written as."""
    named = (file for name in (*SMALL, LARGE) for file in (root / name).rglob("*") if NAME.fullmatch(file.name))
    for file in named:
        try:
            if not file.stat().st_size or is_wrong(file, root):
                yield file
        except FileNotFoundError:
            # A lock that its owner has just removed.
            continue


def is_wrong(file: Path, root: Path) -> bool:
    """Return whether a small file has other content than its name says."""
    if file.relative_to(root).parts[0] == LARGE:
        return False
    with file.open("rb") as content:
        return hashlib.file_digest(content, "sha256").hexdigest() != file.name

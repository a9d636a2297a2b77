"""Repair the repositories on this host after a power cut or a killed process."""

import hashlib
import re
import shutil
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from holdfast.engines.backup.schedule import WEEK_S
from holdfast.host import files, quarantine
from holdfast.host.errors import HostError

from .progress import ROOT
from .repository import CACHE, SHORT_LOCK_WAIT, remove_stale_locks, restic
from .settings import Repository, read_settings

# The folder to which damaged files are moved.
QUARANTINE = ROOT / "damaged"
# Exists while the repository's index must be rebuilt.
REINDEX_MARKER = ROOT / "index-owed"
# A spare copy of the repository's config and keys, without which none of its data can be read.
SPARE_KEYS = ROOT / "spare"
# A repository's files, except its config, are named by the SHA-256 of their content. Metadata files are small,
# so they are verified here. Data files are only checked for being empty; the weekly verification finds other damage.
METADATA_FOLDERS, DATA_FOLDER = ("keys", "locks", "snapshots", "index"), "data"
INDEXED_FOLDERS = ("index", DATA_FOLDER)
SHA256_NAME = re.compile("[0-9a-f]{64}")


def repair(folder: str = "") -> None:
    """Quarantine damaged files and remove stale locks in all local repositories, or only in those in ``folder``."""
    for repository in read_settings().all_repositories:
        root = Path(repository.location)
        if repository.is_local and root.is_relative_to(folder or "/") and root.is_dir() and any(root.iterdir()):
            try:
                repair_one(repository, root)
            except HostError as error:
                # Only print the error. The next backup will fail for the same reason, and report it to the operator.
                print(error)


def remove_unused_caches() -> None:
    """Remove the caches that restic has not used for a week, such as those of repositories that have moved."""
    for cache in (*Path(CACHE).glob("*/*"), *Path(CACHE).glob("*")):
        if SHA256_NAME.fullmatch(cache.name) and time.time() - cache.stat().st_mtime > WEEK_S:
            shutil.rmtree(cache, ignore_errors=True)


def repair_one(repository: Repository, root: Path) -> None:
    """Repair one repository. Raises HostError."""
    # Each repository on this host has its own marker and its own spare keys.
    suffix = f"-{repository.key_name}" if repository.key_name else ""
    reindex_marker, spare = Path(f"{REINDEX_MARKER}{suffix}"), Path(f"{SPARE_KEYS}{suffix}")
    quarantine_entry = None
    for file in find_damaged_files(root):
        if file.parent.name == "locks":
            file.unlink(missing_ok=True)
            continue
        print(f"{file} is damaged: moved to {QUARANTINE}")
        if file.relative_to(root).parts[0] in INDEXED_FOLDERS:
            files.replace(reindex_marker, "")
        quarantine_entry = quarantine_entry or quarantine.add_entry(QUARANTINE)
        with suppress(FileNotFoundError):
            files.move(file.resolve(), quarantine_entry / f"{file.parent.name}-{file.name}")
    if quarantine_entry:
        quarantine.trim(QUARANTINE)
    if not sync_spare_keys(root, spare):
        return
    if any((root / "locks").glob("*")):
        remove_stale_locks(repository)
    if reindex_marker.exists():
        # Without this repair, new backups would refer to lost data, and old backups could not be removed.
        restic(repository, SHORT_LOCK_WAIT, "repair", "index")
        restic(repository, SHORT_LOCK_WAIT, "repair", "snapshots", "--forget")
        reindex_marker.unlink(missing_ok=True)


def sync_spare_keys(root: Path, spare: Path) -> bool:
    """Copy the repository's config and keys to ``spare``, or restore them from there if they are damaged.

    Returns whether the repository has its config and keys afterwards.
    """
    config, keys = root / "config", root / "keys"
    is_intact = config.exists() and config.stat().st_size > 0 and any(keys.glob("*"))
    if is_intact and not spare.exists():
        new_spare = spare.with_suffix(".new")
        shutil.rmtree(new_spare, ignore_errors=True)
        shutil.copytree(keys, new_spare / "keys")
        shutil.copy2(config, new_spare)
        files.move(new_spare, spare)
    elif not is_intact and spare.exists():
        print(f"{config} or its keys were damaged: restored from {spare}")
        shutil.copytree(spare, root, dirs_exist_ok=True)
        files.flush(root)
        return True
    elif not is_intact and not any((root / "snapshots").glob("*")):
        # The initialisation was interrupted, so the repository will be created again.
        shutil.rmtree(keys, ignore_errors=True)
        config.unlink(missing_ok=True)
    return is_intact


def find_damaged_files(root: Path) -> Iterator[Path]:
    """Yield the files that are empty or fail their checksum."""
    for name in (*METADATA_FOLDERS, DATA_FOLDER):
        for file in (root / name).rglob("*"):
            # A lock may be removed by its owner at any moment.
            with suppress(FileNotFoundError):
                if SHA256_NAME.fullmatch(file.name) and (not file.stat().st_size or has_wrong_checksum(file, root)):
                    yield file


def has_wrong_checksum(file: Path, root: Path) -> bool:
    """Return whether a file's SHA-256 differs from its name. Data files are not read, and always pass."""
    if file.relative_to(root).parts[0] == DATA_FOLDER:
        return False
    with file.open("rb") as content:
        return hashlib.file_digest(content, "sha256").hexdigest() != file.name

"""Streams of databases that make their own backups: a full backup, or a binlog file, each as one snapshot."""

from collections.abc import Iterable
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from holdfast.host import records
from holdfast.host.errors import Failed

from .progress import LOCK, ROOT, exclusive
from .repository import (
    LONG_LOCK_WAIT,
    SHORT_LOCK_WAIT,
    STORE_KEY,
    Listing,
    NoRepositoryError,
    checked,
    listings,
    prepare,
    restic,
    run,
)
from .settings import Repository, in_folder, settings

FULL = "full"
# Before the id of a stream that an earlier version has put beside the files.
EARLIER, EARLIER_IDS = "files:", ROOT / "earlier-streams.json"


def upload(place: str, owner: str, what: str, name: str, words: Iterable[str], command: Iterable[str]) -> None:
    """Store what a command prints, unless it fails. ``words``: KEY=VALUE that are listed with it. Raises Failed."""
    repository = repository_called(place)
    tags = ",".join((f"of={owner}", f"what={what}", *words))
    source = ("--stdin-filename", name, "--stdin-from-command", "--", *command)
    # A binlog that meets a lock is archived by the next run.
    wait = LONG_LOCK_WAIT if what == FULL else SHORT_LOCK_WAIT
    backup = ("backup", "--quiet", "--host", settings().host, "--tag", tags, *source)
    try:
        restic(repository, wait, *backup)
    except NoRepositoryError:
        # Two that initialise a repository at once leave it with a key that does not fit.
        with exclusive():
            prepare(repository)
        restic(repository, wait, *backup)


def download(place: str, snapshot: str, name: str, folder: str = "") -> None:
    """Print a stream. Raises Failed."""
    repository = repository_called(place, folder)
    if snapshot.startswith(EARLIER):
        repository = next(each for each in settings().places if each.place == place)
    words = ("dump", "--quiet", "--no-lock", snapshot.removeprefix(EARLIER), f"/{name}")
    checked(repository, run(repository, *words, stdout=None))


def list_streams(owner: str, folder: str = "") -> list[dict[str, object]]:
    """Return the streams of a database in every place."""
    found = list[dict[str, object]]()
    for store in listings(in_folder(settings().stores, folder)):
        earlier = Listing(store.repository) if store.error or folder else earlier_streams(store)
        kept = [each for each in (*earlier.snapshots, *store.snapshots) if each.of == owner]
        # A binlog that a repair has shortened counts as missing, and is archived again.
        kept = [stream for stream in kept if stream.what == FULL or not stream.fault]
        found.append({"place": store.repository.place, "kept": kept, "error": store.error or earlier.error})
    return found


def earlier_streams(store: Listing) -> Listing:
    """Return the streams that an earlier version has put beside the files, in the place of a store.

    Any host with files could add one there. So only those count that this host saw at its first look, and only if it
    has run that version.
    """
    place, noted = store.repository.place, records.read_or(dict[str, list[str]], EARLIER_IDS, {})
    if not noted.get(place, is_upgraded()):
        return Listing(store.repository)
    (files,) = listings([each for each in settings().places if each.place == place])
    streams = [each for each in files.snapshots if each.of and each.id in noted.get(place, [each.id])]
    if not files.error and (ids := [each.id for each in streams]) != noted.get(place):
        with suppress(OSError):
            records.write(EARLIER_IDS, noted | {place: ids})
    return replace(files, snapshots=[replace(each, id=EARLIER + each.id) for each in streams])


def is_upgraded() -> bool:
    """Tell whether this host made backups before it had a store."""
    return LOCK.exists() and LOCK.stat().st_mtime < Path(STORE_KEY).stat().st_mtime


def repository_called(name: str, folder: str = "") -> Repository:
    """Return a repository by its name. Raises Failed."""
    for repository in in_folder(settings().stores, folder):
        if repository.place == name:
            return repository
    raise Failed(f"there is no repository {name}")

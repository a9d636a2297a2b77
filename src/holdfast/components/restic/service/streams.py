"""Streams of databases that make their own backups: a full backup, or a binlog file, each as one snapshot."""

from collections.abc import Iterable
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from holdfast.host import records
from holdfast.host.errors import Failed

from .progress import LOCK, ROOT, host_lock
from .repository import (
    LONG_LOCK_WAIT,
    SHORT_LOCK_WAIT,
    STORE_KEY,
    Listing,
    NoRepositoryError,
    check_result,
    list_repositories,
    prepare,
    restic,
    run,
)
from .settings import Repository, read_settings, repositories_in_folder

FULL = "full"
# The id prefix of streams that an earlier version stored with the files, and the list of the trusted ones.
LEGACY_PREFIX, LEGACY_IDS_FILE = "files:", ROOT / "earlier-streams.json"


def upload(place: str, owner: str, kind: str, name: str, extra_tags: Iterable[str], command: Iterable[str]) -> None:
    """Store a command's output, unless the command fails. ``extra_tags`` are KEY=VALUE pairs. Raises Failed."""
    repository = find_store(place)
    tags = ",".join((f"of={owner}", f"what={kind}", *extra_tags))
    source = ("--stdin-filename", name, "--stdin-from-command", "--", *command)
    # If the repository is locked, the next run archives the binlog.
    wait = LONG_LOCK_WAIT if kind == FULL else SHORT_LOCK_WAIT
    backup = ("backup", "--quiet", "--host", read_settings().host, "--tag", tags, *source)
    try:
        restic(repository, wait, *backup)
    except NoRepositoryError:
        # Two concurrent initialisations would leave the repository with a mismatched key.
        with host_lock():
            prepare(repository)
        restic(repository, wait, *backup)


def download(place: str, snapshot: str, name: str, folder: str = "") -> None:
    """Print a stream. Raises Failed."""
    repository = find_store(place, folder)
    if snapshot.startswith(LEGACY_PREFIX):
        repository = next(candidate for candidate in read_settings().places if candidate.place == place)
    arguments = ("dump", "--quiet", "--no-lock", snapshot.removeprefix(LEGACY_PREFIX), f"/{name}")
    check_result(repository, run(repository, *arguments, stdout=None))


def list_streams(owner: str, folder: str = "") -> list[dict[str, object]]:
    """Return the streams of a database in every place."""
    places = list[dict[str, object]]()
    for store in list_repositories(repositories_in_folder(read_settings().stores, folder)):
        earlier = Listing(store.repository) if store.error or folder else list_legacy_streams(store)
        streams = [snapshot for snapshot in (*earlier.snapshots, *store.snapshots) if snapshot.of == owner]
        # A binlog that a repair has shortened counts as missing, and is archived again.
        streams = [stream for stream in streams if stream.what == FULL or not stream.fault]
        places.append({"place": store.repository.place, "kept": streams, "error": store.error or earlier.error})
    return places


def list_legacy_streams(store: Listing) -> Listing:
    """Return the streams that an earlier version stored in the file repository at the same place as ``store``.

    Any host with files could add a stream there. So only those count that existed when this host first listed them,
    and only if it has run that version.
    """
    place, trusted_ids = store.repository.place, records.read_or(dict[str, list[str]], LEGACY_IDS_FILE, {})
    if not trusted_ids.get(place, is_upgraded()):
        return Listing(store.repository)
    (file_listing,) = list_repositories(
        [repository for repository in read_settings().places if repository.place == place]
    )
    streams = [
        snapshot
        for snapshot in file_listing.snapshots
        if snapshot.of and snapshot.id in trusted_ids.get(place, [snapshot.id])
    ]
    if not file_listing.error and (ids := [snapshot.id for snapshot in streams]) != trusted_ids.get(place):
        with suppress(OSError):
            records.write(LEGACY_IDS_FILE, trusted_ids | {place: ids})
    return replace(
        file_listing, snapshots=[replace(snapshot, id=LEGACY_PREFIX + snapshot.id) for snapshot in streams]
    )


def is_upgraded() -> bool:
    """Return whether this host made backups before it had a store."""
    return LOCK.exists() and LOCK.stat().st_mtime < Path(STORE_KEY).stat().st_mtime


def find_store(name: str, folder: str = "") -> Repository:
    """Return the database repository with this name. Raises Failed."""
    for repository in repositories_in_folder(read_settings().stores, folder):
        if repository.place == name:
            return repository
    raise Failed(f"there is no repository {name}")

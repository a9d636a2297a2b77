"""Streams of databases that make their own backups: a full backup, or a binlog file, each as one snapshot."""

from collections.abc import Iterable

from holdfast.host.errors import HostError

from .progress import host_lock
from .repository import (
    LONG_LOCK_WAIT,
    SHORT_LOCK_WAIT,
    NoRepositoryError,
    check_result,
    list_repositories,
    prepare,
    restic,
    run,
)
from .settings import Repository, read_settings, repositories_in_folder

FULL = "full"


def upload(place: str, owner: str, kind: str, name: str, extra_tags: Iterable[str], command: Iterable[str]) -> None:
    """Store a command's output, unless the command fails. ``extra_tags`` are KEY=VALUE pairs. Raises HostError."""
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
    """Print a stream. Raises HostError."""
    repository = find_store(place, folder)
    check_result(repository, run(repository, "dump", "--quiet", "--no-lock", snapshot, f"/{name}", stdout=None))


def list_streams(owner: str, folder: str = "") -> list[dict[str, object]]:
    """Return the streams of a database in every place."""
    places = list[dict[str, object]]()
    for store in list_repositories(repositories_in_folder(read_settings().stores, folder)):
        streams = [snapshot for snapshot in store.snapshots if snapshot.of == owner]
        # A binlog that a repair has shortened counts as missing, and is archived again.
        streams = [stream for stream in streams if stream.what == FULL or not stream.fault]
        places.append({"place": store.repository.place, "kept": streams, "error": store.error})
    return places


def find_store(name: str, folder: str = "") -> Repository:
    """Return the database repository with this name. Raises HostError."""
    for repository in repositories_in_folder(read_settings().stores, folder):
        if repository.place == name:
            return repository
    raise HostError(f"there is no repository {name}")

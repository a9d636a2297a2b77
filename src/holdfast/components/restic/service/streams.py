"""Upload, list and download the backups that a database engine produces with its own tools.

A *stream* is the output of a command, such as a full backup or a binlog file, stored as one restic snapshot.

In these functions, ``layer`` names a database layer; "" means the cluster's first one. Each of a cluster's two sites
has its own folder in the off-site storages. ``folder`` selects such a folder; "" means this site's own repositories.
"""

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


def upload(
    label: str, database: str, kind: str, name: str, tags: Iterable[str], command: Iterable[str], layer: str = ""
) -> None:
    """Store a command's output in the repository ``label``, unless the command fails. Raises HostError.

    ``name`` is the stream's file name. ``kind`` is "full", "log" or "test". ``tags`` are additional KEY=VALUE pairs.
    """
    repository = find_database_repository(label, layer)
    tag_list = ",".join((f"of={database}", f"what={kind}", *tags))
    # Remove the storage's credentials from the command's environment, as the command may run as an untrusted user.
    unset_options = (f"--unset={variable}" for variable in (*repository.environment, *repository.secrets))
    source_args = ("--stdin-filename", name, "--stdin-from-command", "--", "env", *unset_options, *command)
    # A binlog upload does not wait long for a locked repository, because the next run repeats it anyway.
    lock_wait = LONG_LOCK_WAIT if kind == FULL else SHORT_LOCK_WAIT
    backup_args = ("backup", "--quiet", "--host", read_settings().host, "--tag", tag_list, *source_args)
    try:
        restic(repository, lock_wait, *backup_args)
    except NoRepositoryError:
        # Take the lock, because two concurrent initialisations would leave the repository with a mismatched key.
        with host_lock():
            prepare(repository)
        restic(repository, lock_wait, *backup_args)


def download(label: str, snapshot_id: str, name: str, folder: str = "", layer: str = "") -> None:
    """Print the stream with the file name ``name``. Raises HostError."""
    repository = find_database_repository(label, layer, folder)
    check_result(repository, run(repository, "dump", "--quiet", "--no-lock", snapshot_id, f"/{name}", stdout=None))


def list_streams(database: str, folder: str = "", layer: str = "") -> list[dict[str, object]]:
    """List the streams of ``database``.

    Returns one entry per repository, with its label ("place"), its streams ("kept") and any error ("error").
    """
    listings = list[dict[str, object]]()
    for listing in list_repositories(repositories_of(layer, folder)):
        streams = [snapshot for snapshot in listing.snapshots if snapshot.database == database]
        # A binlog file that lost data in a repair of the repository counts as missing, so it is archived again.
        streams = [stream for stream in streams if stream.kind == FULL or not stream.fault]
        listings.append({"place": listing.repository.label, "kept": streams, "error": listing.error})
    return listings


def repositories_of(layer: str, folder: str) -> list[Repository]:
    """Return the repositories of a database layer."""
    repositories = repositories_in_folder(read_settings().database_repositories, folder)
    return [repository for repository in repositories if repository.layer == layer]


def find_database_repository(label: str, layer: str, folder: str = "") -> Repository:
    """Return the database repository with this label. Raises HostError."""
    for repository in repositories_of(layer, folder):
        if repository.label == label:
            return repository
    raise HostError(f"there is no repository for database backups at {label}")

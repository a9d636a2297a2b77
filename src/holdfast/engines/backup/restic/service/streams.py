"""Upload, list and download the backups that a database engine produces with its own tools.

A *stream* is the output of a command, such as a full backup or a binlog file, stored as one restic snapshot.

In these functions, ``layer`` names a database layer; "" means the cluster's first one. Each of a cluster's two sites
has its own folder in the off-site storages. ``folder`` selects such a folder; "" means this site's own repositories.

Versions before 1.0 stored streams in the repository of files, to which every host with files can add a forged one. So
such a stream counts only if it was *adopted*: the update has listed its id in the database's own repository.
"""

from collections.abc import Iterable
from dataclasses import replace

from holdfast.host import files
from holdfast.host.errors import HostError

from .progress import ROOT, host_lock
from .repository import (
    LONG_LOCK_WAIT,
    SHORT_LOCK_WAIT,
    Listing,
    NoRepositoryError,
    check_result,
    list_repositories,
    list_snapshots,
    prepare,
    restic,
    run,
)
from .settings import Repository, read_settings, repositories_in_folder

FULL = "full"
# The kind of snapshot that lists the adopted streams, and the prefix of their ids in a listing.
ADOPTED, ADOPTED_PREFIX = "adopted", "files:"
# The labels of the repositories whose streams this host has adopted, one per line.
ADOPTED_FILE = ROOT / "adopted"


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
    if snapshot_id.startswith(ADOPTED_PREFIX):
        repository, snapshot_id = find_file_repository(label, folder), snapshot_id.removeprefix(ADOPTED_PREFIX)
    check_result(repository, run(repository, "dump", "--quiet", "--no-lock", snapshot_id, f"/{name}", stdout=None))


def list_streams(database: str, folder: str = "", layer: str = "") -> list[dict[str, object]]:
    """List the streams of ``database``.

    Returns one entry per repository, with its label ("place"), its streams ("kept") and any error ("error").
    """
    listings = list[dict[str, object]]()
    for listing in list_repositories(repositories_of(layer, folder)):
        adopted = list_adopted(listing, folder)
        streams = [snapshot for snapshot in (*adopted.snapshots, *listing.snapshots) if snapshot.database == database]
        # A binlog file that lost data in a repair of the repository counts as missing, so it is archived again.
        streams = [stream for stream in streams if stream.kind == FULL or not stream.fault]
        listings.append({"place": listing.repository.label, "kept": streams, "error": listing.error or adopted.error})
    return listings


def adopt(label: str) -> None:
    """Adopt the streams among the files in one location, unless that was done before. Raises HostError."""
    if not any(snapshot.kind == ADOPTED for snapshot in list_snapshots(find_database_repository(label, layer=""))):
        stream_ids = [snapshot.id for snapshot in list_snapshots(find_file_repository(label)) if snapshot.database]
        record_adopted(label, stream_ids)
    files.replace(ADOPTED_FILE, (ADOPTED_FILE.read_text() if ADOPTED_FILE.exists() else "") + f"{label}\n")


def record_adopted(label: str, stream_ids: Iterable[str]) -> None:
    """Replace the list of adopted streams in one location. Raises HostError."""
    upload(label, "", ADOPTED, ADOPTED, [f"ids={'+'.join(stream_ids)}"], ["echo"])


def list_adopted(own_listing: Listing, folder: str) -> Listing:
    """List the adopted streams that belong to the listing of a database's own repository."""
    id_lists = [snapshot.tags["ids"] for snapshot in own_listing.snapshots if snapshot.kind == ADOPTED]
    if not id_lists or not id_lists[-1]:
        return Listing(own_listing.repository)
    (listing,) = list_repositories([find_file_repository(own_listing.repository.label, folder)])
    streams = (snapshot for snapshot in listing.snapshots if snapshot.id in id_lists[-1].split("+"))
    return replace(listing, snapshots=[replace(stream, id=ADOPTED_PREFIX + stream.id) for stream in streams])


def find_file_repository(label: str, folder: str = "") -> Repository:
    """Return the common repository of files in the location of a database's repository."""
    repositories = repositories_in_folder(read_settings().file_repositories, folder)
    return next(repository for repository in repositories if repository.label == label)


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

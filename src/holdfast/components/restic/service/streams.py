"""Streams of databases that make their own backups: a full backup, or a binlog file, each as one snapshot."""

from collections.abc import Iterable

from holdfast.host.errors import Failed

from .progress import exclusive
from .repository import LONG_LOCK_WAIT, SHORT_LOCK_WAIT, NoRepositoryError, checked, listings, prepare, restic, run
from .settings import Repository, settings

FULL = "full"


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


def download(place: str, snapshot: str, name: str) -> None:
    """Print a stream. Raises Failed."""
    repository = repository_called(place)
    checked(repository, run(repository, "dump", "--quiet", "--no-lock", snapshot, f"/{name}", stdout=None))


def list_streams(owner: str) -> list[dict[str, object]]:
    """Return the streams of a database in every repository."""
    return [
        {"place": each.repository.place, "kept": [s for s in each.snapshots if s.of == owner], "error": each.error}
        for each in listings(settings().places)
    ]


def repository_called(name: str) -> Repository:
    """Return a repository by its name. Raises Failed."""
    for repository in settings().places:
        if repository.place == name:
            return repository
    raise Failed(f"there is no repository {name}")

"""Streams of databases that make their own backups: a full backup, or a binlog file, each as one snapshot."""

from collections.abc import Iterable
from dataclasses import replace

from holdfast.host.errors import Failed

from .progress import exclusive
from .repository import LONG_LOCK_WAIT, SHORT_LOCK_WAIT, NoRepositoryError, checked, listings, prepare, restic, run
from .settings import Repository, settings

FULL = "full"
# Before the id of a stream that an earlier version has put beside the files.
EARLIER = "files:"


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
    if snapshot.startswith(EARLIER):
        repository = next(each for each in settings().places if each.place == place)
    words = ("dump", "--quiet", "--no-lock", snapshot.removeprefix(EARLIER), f"/{name}")
    checked(repository, run(repository, *words, stdout=None))


def list_streams(owner: str) -> list[dict[str, object]]:
    """Return the streams of a database in every place."""
    stores = listings(settings().stores)
    kept = {each.repository.place: [s for s in each.snapshots if s.of == owner] for each in stores}
    errors = {each.repository.place: each.error for each in stores}
    # Until the first full backup in a store: a cluster must not start empty beside those of an earlier version.
    new = [place for place, own in kept.items() if not errors[place] and all(each.what != FULL for each in own)]
    for each in listings([repository for repository in settings().places if repository.place in new]):
        kept[each.repository.place] += [replace(s, id=EARLIER + s.id) for s in each.snapshots if s.of == owner]
        errors[each.repository.place] = each.error
    return [{"place": place, "kept": own, "error": errors[place]} for place, own in kept.items()]


def repository_called(name: str) -> Repository:
    """Return a repository by its name. Raises Failed."""
    for repository in settings().stores:
        if repository.place == name:
            return repository
    raise Failed(f"there is no repository {name}")

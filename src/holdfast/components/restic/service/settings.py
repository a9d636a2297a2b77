"""This host's settings from the design: its repositories, and the folders of its applications."""

from dataclasses import dataclass, field, replace
from pathlib import Path

from holdfast.host import records

SETTINGS = Path("/etc/restic/files.json")


@dataclass(frozen=True, slots=True)
class Repository:
    """A repository. ``place`` is its display name, ``repository`` its location for restic.

    ``secrets`` maps environment variables to the files with their values. ``certificates`` are the files of its CA
    and of this host, if it is on another host. ``here``: it is on this host's disk. ``kept``: this host creates,
    prunes and verifies it. ``state`` is the adjacent repository for the cluster's state, which is already ``sealed``
    and so has no password. ``is_store``: it is the place's second repository, which holds the backups of databases
    and has its own key.
    """

    place: str
    repository: str
    kept: bool = False
    here: bool = False
    address: tuple[str, int] | None = None
    certificates: tuple[str, str] | None = None
    options: tuple[str, ...] = ()
    environment: dict[str, str] = field(default_factory=dict)
    secrets: dict[str, str] = field(default_factory=dict)
    state: str = ""
    sealed: bool = False
    is_store: bool = False

    @property
    def name(self) -> str:
        """The unique name of the repository."""
        return f"{self.place} (databases)" if self.is_store else self.place


@dataclass(frozen=True, slots=True)
class Application:
    """An application's ``folders`` to back up, their owner ``user``, and the subset that is ``shared`` by hosts.

    ``standby``: shared folders that this host backs up only while their usual host does not.
    ``has_outsiders``: hosts that are not trusted with these files can write to the repositories.
    ``bulk_load``: see `SharedFolderTerms`.
    """

    folders: tuple[str, ...]
    user: str
    shared: tuple[str, ...] = ()
    standby: tuple[str, ...] = ()
    has_outsiders: bool = False
    bulk_load: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class LocalCopy:
    """A local copy at ``path`` of the folder ``mounted``. It is complete if the command ``is_current`` succeeds."""

    path: str
    mounted: str
    is_current: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class ResticSettings:
    """The host's settings. ``days`` is the retention; ``places`` hold files; ``stores`` (if any) hold databases."""

    host: str
    days: int
    places: tuple[Repository, ...]
    applications: dict[str, Application]
    stores: tuple[Repository, ...] = ()
    local_copy: LocalCopy | None = None


def repositories_in_folder(repositories: tuple[Repository, ...], folder: str) -> tuple[Repository, ...]:
    """Return the off-site repositories of the site that uses ``folder``; without a folder, ``repositories``."""

    def relocate(repository: Repository) -> Repository:
        storage, _, name = repository.repository.rsplit("/", 2)
        return replace(repository, repository=f"{storage}/{folder}/{name}", kept=False, state="")

    if not folder:
        return repositories
    off_site = (repository for repository in repositories if not repository.here and not repository.certificates)
    return tuple(map(relocate, off_site))


def read_settings() -> ResticSettings:
    """Read the settings. Raises OSError, MalformedError."""
    return records.read(ResticSettings, SETTINGS)

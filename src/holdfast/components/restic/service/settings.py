"""This host's settings from the design: its repositories, and the folders of its applications."""

from dataclasses import dataclass, field, replace
from pathlib import Path

from holdfast.host import records

SETTINGS = Path("/etc/restic/files.json")


@dataclass(frozen=True, slots=True)
class Repository:
    """A restic repository, and how this host reaches it.

    - ``label``: the name of its host or storage, as messages show it.
    - ``location``: its path or URL for restic.
    - ``is_maintained_here``: this host creates, prunes and verifies it.
    - ``is_local``: it is on this host's disk.
    - ``certificates``: the files of its CA and of this host's identity, if it is on another host.
    - ``secrets``: maps environment variables to the files with their values.
    - ``state_location``: the location of the repository for the cluster's state in the same storage, or "".
    - ``is_sealed``: it holds the cluster's state, which is already encrypted, and so it has no password.
    - ``is_store``: it holds the backups of databases instead of files, and has its own key.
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
    """An application whose ``folders`` are backed up. They belong to the system user ``user``.

    - ``shared_folders``: those of the folders that all its hosts share.
    - ``standby_folders``: shared folders that this host backs up only while their usual host does not.
    - ``has_untrusted_writers``: hosts that are not trusted with these files can write to the repositories.
    - ``bulk_load_command``: copies a whole directory into a shared folder; see `SharedFolderTerms`.
    """

    folders: tuple[str, ...]
    user: str
    shared: tuple[str, ...] = ()
    standby: tuple[str, ...] = ()
    has_outsiders: bool = False
    bulk_load: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class LocalCopy:
    """A directory on this host's disk that has the same files as the shared folder at ``mount_point``.

    ``check_command`` succeeds if the copy has all changes.
    """

    path: str
    mounted: str
    is_current: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class ResticSettings:
    """This host's settings. ``database_repositories`` is empty on a host without access to database backups."""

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

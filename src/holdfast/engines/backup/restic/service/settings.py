"""This host's backup settings, which `holdfast apply` writes: its repositories, and its applications' folders."""

from dataclasses import dataclass, field, replace
from pathlib import Path

from holdfast.common.stored_keys import stored_keys
from holdfast.host import records

SETTINGS = Path("/etc/restic/files.json")


@stored_keys(
    label="place",
    location="repository",
    is_maintained_here="kept",
    is_local="here",
    state_location="state",
    is_sealed="sealed",
    holds_databases="is_store",
)
@dataclass(frozen=True, slots=True)
class Repository:
    """A restic repository, and how this host reaches it.

    - ``label``: the name of its host or storage, as messages show it.
    - ``location``: its path or URL for restic.
    - ``is_maintained_here``: this host creates, prunes and verifies it.
    - ``is_local``: it is on this host's disk.
    - ``address``: the host and port of its server.
    - ``certificates``: for a repository on another host, the paths of the CA certificate and the client certificate.
    - ``options``, ``environment``: additional options and environment variables for restic.
    - ``secrets``: maps environment variables to the files with their values.
    - ``state_location``: the location of another repository in the same storage, which holds the cluster's state
      (its secrets, releases and history); "" if there is none.
    - ``is_sealed``: it holds the cluster's state, which is already encrypted, and so it has no password.
    - ``holds_databases``: it holds the backups of databases instead of files. Each database layer has its own key.
    - ``layer``: the database layer whose backups it holds; "" for the cluster's first database layer.
    - ``application``: the application whose files it holds, under that application's key. It is "" for the *common*
      repository of files, whose key all hosts have. Before version 2.0, all applications wrote into that one.
    """

    label: str
    location: str
    is_maintained_here: bool = False
    is_local: bool = False
    address: tuple[str, int] | None = None
    certificates: tuple[str, str] | None = None
    options: tuple[str, ...] = ()
    environment: dict[str, str] = field(default_factory=dict)
    secrets: dict[str, str] = field(default_factory=dict)
    state_location: str = ""
    is_sealed: bool = False
    holds_databases: bool = False
    layer: str = ""
    application: str = ""

    @property
    def key_name(self) -> str:
        """The name under which this host stores the repository's key and related files; "" for the common one."""
        if self.holds_databases:
            return f"databases-{self.layer}" if self.layer else "databases"
        return f"files-{self.application}" if self.application else ""

    @property
    def name(self) -> str:
        """The unique name of the repository."""
        return f"{self.label} ({self.key_name})" if self.key_name else self.label


@stored_keys(
    shared_folders="shared",
    fallback_folders="standby",
    has_untrusted_writers="has_outsiders",
    bulk_load_command="bulk_load",
)
@dataclass(frozen=True, slots=True)
class Application:
    """An application whose ``folders`` are backed up. They belong to the system user ``user``.

    - ``shared_folders``: the subset of ``folders`` that all hosts of the application share.
    - ``fallback_folders``: shared folders that this host backs up only while their usual host does not.
    - ``has_untrusted_writers``: some host that lacks the application's signing key can write to the repositories, and
      so could forge a backup of these files.
    - ``bulk_load_command``: the command that copies a whole directory into a shared folder; see `SharedFolderTerms`.
    - ``volumes``: the folders of a container's volumes. Their files keep their own owners, instead of ``user``.
    """

    folders: tuple[str, ...]
    user: str
    shared_folders: tuple[str, ...] = ()
    fallback_folders: tuple[str, ...] = ()
    has_untrusted_writers: bool = False
    bulk_load_command: tuple[str, ...] = ()
    volumes: tuple[str, ...] = ()


@stored_keys(mount_point="mounted", check_command="is_current")
@dataclass(frozen=True, slots=True)
class LocalCopy:
    """A directory on this host's disk that has the same files as the shared folder at ``mount_point``.

    ``check_command`` succeeds if the copy has all changes.
    """

    path: str
    mount_point: str
    check_command: tuple[str, ...]


@stored_keys(retention_days="days", file_repositories="places", database_repositories="stores")
@dataclass(frozen=True, slots=True)
class ResticSettings:
    """This host's settings.

    - ``file_repositories``: the common repository of files in each location.
    - ``database_repositories``, ``application_repositories``: only those for which this host has the key.
    - ``key_per_application``: whether new backups of files go into ``application_repositories``.
    """

    host: str
    retention_days: int
    file_repositories: tuple[Repository, ...]
    applications: dict[str, Application]
    database_repositories: tuple[Repository, ...] = ()
    local_copy: LocalCopy | None = None
    application_repositories: tuple[Repository, ...] = ()
    key_per_application: bool = False

    @property
    def all_repositories(self) -> tuple[Repository, ...]:
        """Every repository for which this host has the key; those of databases come first."""
        return (*self.database_repositories, *self.application_repositories, *self.file_repositories)

    def repositories_of(self, application: str, label: str = "") -> tuple[Repository, ...]:
        """Return the repositories that may have an application's files, its own first; with ``label``, only there."""
        return tuple(
            repository
            for repository in (*self.application_repositories, *self.file_repositories)
            if repository.application in (application, "") and label in (repository.label, "")
        )

    def destination_of(self, application: str, common: Repository) -> Repository:
        """Return the repository that takes an application's new backups in the location of ``common``."""
        return self.repositories_of(application, common.label)[0] if self.key_per_application else common


def repositories_in_folder(repositories: tuple[Repository, ...], folder: str) -> tuple[Repository, ...]:
    """Return the off-site repositories among ``repositories``, with their locations changed to ``folder``.

    Each of a cluster's two sites has its own folder in an off-site storage, so this gives access to the other site's
    backups. If ``folder`` is empty, ``repositories`` is returned unchanged.
    """

    def relocate(repository: Repository) -> Repository:
        storage, _own_folder, name = repository.location.rsplit("/", 2)
        return replace(repository, location=f"{storage}/{folder}/{name}", is_maintained_here=False, state_location="")

    if not folder:
        return repositories
    off_site = (repository for repository in repositories if not repository.is_local and not repository.certificates)
    return tuple(map(relocate, off_site))


def read_settings() -> ResticSettings:
    """Read the settings. Raises OSError, MalformedError."""
    return records.read(ResticSettings, SETTINGS)

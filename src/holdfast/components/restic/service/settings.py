"""What the design tells this host: its repositories, and the folders of its applications."""

from dataclasses import dataclass, field, replace
from pathlib import Path

from holdfast.host import records

SETTINGS = Path("/etc/restic/files.json")


@dataclass(frozen=True, slots=True)
class Repository:
    """``place``: its name for people; ``repository``: for restic, with ``options``, ``environment`` and ``secrets``.

    ``secrets``: variable → file with its value. ``address``: where it listens. ``certificates``: the files of its
    CA and of this host, if another host has it. ``here``: it is on this host's disk. ``kept``: this host creates,
    prunes and verifies it. ``state``: the repository beside it for the cluster's state, which is ``sealed`` already
    and so has no password. ``is_store``: it is the second one of its place, which has the backups of databases and a
    key of its own.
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
        """What tells it from all others."""
        return f"{self.place} (databases)" if self.is_store else self.place


@dataclass(frozen=True, slots=True)
class Application:
    """The folders that are backed up, the user who owns them, and those of them that all hosts share.

    ``standby``: shared folders that another host backs up, and this one only while that one does not.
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
    """A directory on this host's disk with the files that are ``mounted``: all of them if ``is_current`` succeeds."""

    path: str
    mounted: str
    is_current: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Settings:
    """``days``: the retention. ``places``: for files. ``stores``: for databases, on hosts that may open them."""

    host: str
    days: int
    places: tuple[Repository, ...]
    applications: dict[str, Application]
    stores: tuple[Repository, ...] = ()
    local_copy: LocalCopy | None = None


def in_folder(own: tuple[Repository, ...], folder: str) -> tuple[Repository, ...]:
    """Return what another site has in its folder beside those of ours that are off-site; ``own`` for no folder."""

    def theirs(each: Repository) -> Repository:
        storage, _, name = each.repository.rsplit("/", 2)
        return replace(each, repository=f"{storage}/{folder}/{name}", kept=False, state="")

    return tuple(theirs(each) for each in own if not each.here and not each.certificates) if folder else own


def settings() -> Settings:
    """Read the settings. Raises OSError, Malformed."""
    return records.read(Settings, SETTINGS)

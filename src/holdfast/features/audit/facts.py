"""The facts that a server reports for an audit.

The server may be compromised, so its answer is validated against these types before it is used.
"""

from dataclasses import dataclass

from holdfast.common.stored_keys import stored_keys


@dataclass(frozen=True, slots=True)
class Listener:
    """A socket that listens on a non-loopback address. ``program`` is the program that owns it, or "" if unknown."""

    protocol: str
    port: int
    program: str


@stored_keys(is_world_readable="open")
@dataclass(frozen=True, slots=True)
class FilePermissions:
    """The owner and mode of a file. ``is_world_readable`` is true if every user of the server can read it."""

    owner: str
    mode: int
    is_world_readable: bool


@dataclass(frozen=True, slots=True)
class AuthorizedKey:
    """An authorized SSH key. ``bits`` is the length of an RSA key, and 0 for other kinds."""

    kind: str
    bits: int
    fingerprint: str
    comment: str


@stored_keys(has_password="password", has_empty_password="no_password")  # noqa: S106 (field names)
@dataclass(frozen=True, slots=True)
class Account:
    """A user who can log in.

    ``has_password`` is true if the user's password is not locked, and ``has_empty_password`` is true if the password
    is empty.
    """

    user: str
    uid: int
    has_password: bool
    has_empty_password: bool
    keys: tuple[AuthorizedKey, ...]


@dataclass(frozen=True, slots=True)
class InstalledPackage:
    """An installed package, and the source package that it was built from."""

    source: str
    source_version: str
    name: str
    version: str


@stored_keys(
    query_errors="failed",
    listeners="listening",
    sshd_settings="ssh",
    secret_files="secrets",  # noqa: S106 (a field name)
    readable_keys="open_keys",
    is_key_search_complete="searched",
    apt_lists_updated_s="lists_s",
    debian_packages="debians",
)
@dataclass(frozen=True, slots=True)
class AuditFacts:
    """The report that `features.audit.service.audit` sends from one server.

    - ``query_errors``: the error of each query that failed, by the query's name.
    - ``sshd_settings``: the effective settings of sshd.
    - ``secret_files``: the permissions of the design's files with secrets, by path.
    - ``readable_keys``: the paths of private keys that every user can read.
    - ``is_key_search_complete``: whether the search for such keys finished in time.
    - ``kernel``: the release of the running kernel.
    - ``apt_lists_updated_s``: the Unix time at which apt's package lists were last updated, or 0 if it has none.
    - ``updates``: the ``Inst`` lines of a simulated ``apt-get dist-upgrade``, one for each package to be installed.
    - ``debian_packages``: the names of the installed packages that come from Debian.
    """

    query_errors: dict[str, str]
    listeners: tuple[Listener, ...]
    sshd_settings: dict[str, str]
    secret_files: dict[str, FilePermissions]
    readable_keys: tuple[str, ...]
    is_key_search_complete: bool
    accounts: tuple[Account, ...]
    packages: tuple[InstalledPackage, ...]
    kernel: str
    apt_lists_updated_s: float
    updates: tuple[str, ...]
    debian_packages: frozenset[str]

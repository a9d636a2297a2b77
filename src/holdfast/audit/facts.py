"""The facts that a server reports for an audit. They are validated first, since the server may be compromised."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Listener:
    """A port that listens on a non-loopback address, and its program ("" if unknown)."""

    protocol: str
    port: int
    program: str


@dataclass(frozen=True, slots=True)
class FilePermissions:
    """The owner and mode of a file. ``is_world_readable`` is true if every user of the server can read it."""

    owner: str
    mode: int
    open: bool


@dataclass(frozen=True, slots=True)
class AuthorizedKey:
    """An authorized SSH key. ``bits`` is the length of an RSA key, and 0 for other kinds."""

    kind: str
    bits: int
    fingerprint: str
    comment: str


@dataclass(frozen=True, slots=True)
class Account:
    """A user who can log in.

    ``has_password`` is true if the user's password is not locked, and ``has_empty_password`` is true if the password
    is empty.
    """

    user: str
    uid: int
    password: bool
    no_password: bool
    keys: tuple[AuthorizedKey, ...]


@dataclass(frozen=True, slots=True)
class InstalledPackage:
    """An installed package, and the source package that it was built from."""

    source: str
    source_version: str
    name: str
    version: str


@dataclass(frozen=True, slots=True)
class AuditFacts:
    """The report that `runner.onhost.audit` sends from one server.

    - ``query_errors``: the error of each query that failed, by the query's name.
    - ``sshd_settings``: the effective settings of sshd.
    - ``secret_files``: the permissions of the design's files with secrets, by path.
    - ``readable_keys``: the paths of private keys that every user can read.
    - ``is_key_search_complete``: whether the search for such keys finished in time.
    - ``apt_lists_updated_s``: the Unix time at which apt's package lists were last updated, or 0.
    - ``debian_packages``: the names of the installed packages that come from Debian.
    """

    failed: dict[str, str]
    listening: tuple[Listener, ...]
    ssh: dict[str, str]
    secrets: dict[str, FilePermissions]
    open_keys: tuple[str, ...]
    searched: bool
    accounts: tuple[Account, ...]
    packages: tuple[InstalledPackage, ...]
    kernel: str
    lists_s: float
    updates: tuple[str, ...]
    debians: frozenset[str]

"""A live import: an application's database and files are replicated from an old server until a cutover.

This module has the description of such an import, and the interface that a database engine implements for it. To
*follow* the old server means to copy its data, and then to keep applying its changes.

Servers import this module too, so it uses only the standard library.
"""

import json
import zlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Protocol

# The prefix of the vault keys that hold a `LiveImport` as JSON. The application's name follows it.
LIVE_IMPORT_PREFIX = "vault/live-import/"
# What happens to visitors' requests: they are forwarded to the old server, held back, or served by the cluster.
FORWARD, HOLD, OPEN = "forward", "hold", "open"
# The range of local ports for SSH tunnels to old databases.
FIRST_TUNNEL_PORT, TUNNEL_PORT_COUNT = 26000, 300
# How long the hosts' keys to the old server are valid.
KEY_DAYS = 30
RENEWAL_HINT = "to renew the hosts' keys, repeat holdfast app import --from"
ARMED_SUFFIX = ".armed"


@dataclass(frozen=True, slots=True)
class LiveImport:
    """An import in progress.

    - ``token``: eight random hexadecimal digits, which distinguish this import from all others.
    - ``ssh_name``: the old server's name as the operator gave it.
    - ``address``, ``ssh_port``, ``ssh_user``, ``host_key``: how the cluster's hosts reach the old server.
    - ``site_url``: where the edge forwards visitors, as ``http[s]://ADDRESS:PORT``.
    - ``verifies_site``: whether the old site must present a publicly trusted certificate for the requested name.
    - ``database``, ``database_address``, ``database_port``: the old database, as the old server reaches it.
      The name is "" if the application has no database.
    - ``folders``: maps each of the application's folders to its path on the old server.
    - ``engine_facts``: see `Examination.facts`.

    If the old server is a host of another Holdfast cluster, ``ssh_name`` is its name there, and these are set too:

    - ``cluster_file``: that cluster's file, relative to the folder of this one.
    - ``mounted_folders``: the shared folders that the old application writes to. ``folders`` then holds the paths of
      their copies on the old server's own disk.
    - ``check_copy``: the command that checks whether those copies are up to date.
    """

    application: str
    token: str
    address: str
    site_url: str
    ssh_name: str = ""
    ssh_port: int = 22
    ssh_user: str = "root"
    host_key: str = ""
    database: str = ""
    database_address: str = "127.0.0.1"
    database_port: int = 0
    folders: Mapping[str, str] = field(default_factory=dict)
    engine_facts: Mapping[str, str] = field(default_factory=dict)
    verifies_site: bool = True
    cluster_file: str = ""
    mounted_folders: Sequence[str] = ()
    check_copy: Sequence[str] = ()

    @property
    def database_endpoint(self) -> str:
        """The old database, at the far end of the SSH tunnel, as ``ADDRESS:PORT``."""
        return f"{self.database_address}:{self.database_port}"

    @property
    def old_folder(self) -> str:
        """The folder on the old server that holds the import's program and its record."""
        return f"/var/lib/holdfast-cutover/{self.token}"

    @property
    def old_program(self) -> tuple[str, ...]:
        """The command that runs `features/live_import/service/old_server.py` on the old server."""
        return ("python3", "-Xutf8", "-BI", f"{self.old_folder}/run")


def live_imports_in(vault: Mapping[str, Any]) -> dict[str, LiveImport]:
    """Return the imports in progress by application, given the contents of the vault."""
    keys = (key for key in sorted(vault) if key.startswith(LIVE_IMPORT_PREFIX))
    return {key.removeprefix(LIVE_IMPORT_PREFIX): LiveImport(**json.loads(vault[key])) for key in keys}


def tunnel_port(application: str) -> int:
    """Return the local port through which the cluster's database hosts reach an application's old database."""
    return FIRST_TUNNEL_PORT + zlib.crc32(application.encode()) % TUNNEL_PORT_COUNT


def hooks_folder(application: str) -> str:
    """Return the folder of the hooks that change an application's mode on one host. Any component may add one.

    Root runs them with the argument `FORWARD`, `HOLD` or `OPEN`. They must be idempotent.
    """
    return f"/etc/holdfast/live-import/{application}.hooks"


def opened_file(live_import: LiveImport) -> str:
    """Return the marker file that a host creates when it learns that the cutover is committed. All users see it."""
    return f"/var/lib/holdfast-live-import/{live_import.application}-{live_import.token}.open"


def armed_file(live_import: LiveImport) -> str:
    """Return the marker that the operator's command creates on each host just before the pause of a cutover.

    Without it, a host does not believe the old server that the cutover is committed.
    """
    return opened_file(live_import).removesuffix(".open") + ARMED_SUFFIX


@dataclass(frozen=True, slots=True)
class Command:
    """A command for a server, run as the system user ``user``. Secrets belong in ``stdin``, never in ``argv``."""

    argv: tuple[str, ...]
    stdin: str = ""
    user: str = "root"
    timeout_s: float = 60.0


class Shell(Protocol):
    """Runs commands on one server."""

    def run(self, command: Command) -> str:
        """Return the command's standard output. Raises HostError if it fails, or if the server is unreachable."""


@dataclass(frozen=True, slots=True)
class Trap:
    """A property of the old site that endangers the import, and what the operator can do about it."""

    problem: str
    remedy: str


@dataclass(frozen=True, slots=True)
class SourceChange:
    """A change to the old server, which the operator must confirm.

    - ``apply`` and ``undo``: idempotent commands. The old server stores ``undo`` before ``apply`` runs, so ``undo``
      must also succeed if ``apply`` ran partly or not at all. Changes are undone in reverse order.
    - ``interruption``: the effect on the old site's visitors, such as that of a restart; "" for none.
    """

    description: str
    apply: tuple[Command, ...]
    undo: tuple[Command, ...]
    interruption: str = ""


@dataclass(frozen=True, slots=True)
class Examination:
    """The result of the read-only check of an old database.

    - ``database`` and ``port``: the database that was found, and its TCP port.
    - ``address``: the address of that port, as seen from the old server itself.
    - ``summary``: the engine and its version, and the number of tables, for the operator.
    - ``refusals``: traps that prevent the import.
    - ``warnings``: traps that the operator may accept.
    - ``facts``: anything that later steps must know. They get it as `FollowJob.facts`. It must not be secret.
    """

    database: str
    port: int
    summary: str
    size_bytes: int
    refusals: tuple[Trap, ...] = ()
    warnings: tuple[Trap, ...] = ()
    changes: tuple[SourceChange, ...] = ()
    address: str = "127.0.0.1"
    facts: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class FollowJob:
    """The parameters of a `Follower`.

    - ``token``: see `LiveImport`. Use it in the names of everything that is created on the old server.
    - ``source_database`` and ``source_port``: as in `Examination`. For `Follower.examine`, "" and 0 mean unknown.
    - ``tunnel_port``: the port on 127.0.0.1 of every database host that leads to ``source_port``.
    - ``password``: letters and digits, for the account with which the cluster logs in to the old database.
    - ``database``: the name of the application's database in the cluster, and of the user that owns it.
    - ``settings``: see `Following`.
    """

    token: str
    source_database: str
    source_port: int
    tunnel_port: int
    password: str
    database: str
    settings: Mapping[str, str]
    facts: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class FollowState:
    """The progress of a copy.

    - ``is_copied``: whether the first copy is complete, with its indexes, so that only changes remain to be applied.
    - ``lag_s``: the age of the oldest change that has not been applied; None if it is unknown.
    - ``detail``: the progress in words, such as "12 of 40 tables".
    - ``problem``: why the copy does not advance, and the remedy; "" if there is no problem.
    """

    is_copied: bool = False
    lag_s: float | None = None
    detail: str = ""
    problem: str = ""


@dataclass(frozen=True, slots=True)
class Fence:
    """Idempotent commands that the old server runs by itself, to stop and to allow writes to its database.

    When ``close`` has ended, no transaction of the old site can commit, even after a restart of the server. The
    cluster must still be able to read. ``reopen`` must also succeed if ``close`` ran partly or not at all.
    """

    close: tuple[Command, ...] = ()
    reopen: tuple[Command, ...] = ()


class Follower(Protocol):
    """A database engine's side of a live import.

    Its constructor takes a `FollowJob`, a `Shell` on the old server, and a `Shell` on the new one.

    Every method is idempotent, may be killed at any moment, and raises HostError on failure. Progress is stored in
    the databases, because the next call may be made on another host. `examine` runs on the operator's computer, and
    `is_leader` on any database host. All other methods run as root on the leader's host.

    The old server's answers, schema and rows are untrusted. An engine that has to trust them must return a warning
    from `examine`.
    """

    def examine(self) -> Examination:
        """Check the old database without changing anything. This runs on the operator's computer."""

    def is_leader(self) -> bool:
        """Return whether this host's server is the one that takes writes."""

    def follow(self) -> FollowState:
        """Start, resume or repair the copy, and return its state. This is called every few seconds.

        The first call replaces the contents of the application's database. A call may last as long as the first copy.
        """

    def compare(self) -> tuple[str, ...]:
        """Compare the schemas and the checksums of all tables, while the old site writes. Return the differences."""

    def prepare_cutover(self) -> Fence:
        """Do all slow preparations before requests are held, catch up, and return the fence for the old database."""

    def drain(self, timeout_s: float) -> None:
        """Apply the last changes of the fenced database, and copy whatever replication omits, such as sequences.

        On return, the data would survive the loss of this host, and the application can write. The cutover may still
        be cancelled afterwards; `follow` must then be able to continue.
        """

    def stop(self, *, keep_data: bool) -> None:
        """Remove all traces of following from the cluster, without contacting the old server.

        ``keep_data`` is true after a cutover, when the application is already writing. Otherwise the database is
        emptied, provided that `follow` has begun to fill it. Afterwards `follow` changes nothing, on any host.
        """


@dataclass(frozen=True, slots=True)
class Following:
    """A database engine's support for live imports.

    - ``follower``: its `Follower` class, as ``MODULE:CLASS``. The module is in the engine's ``service`` folder.
    - ``settings``: the facts about the database layer that the class needs, such as paths. They must not be secret.
    - ``follows_clusters``: whether the old server may be the leader's host in another Holdfast cluster.
    - ``source_user``: the only account as which the database hosts may run commands on the old server.
    """

    follower: str
    settings: tuple[tuple[str, str], ...] = ()
    follows_clusters: bool = False
    source_user: str = "root"

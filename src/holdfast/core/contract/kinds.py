"""Terms: for each kind of service, the details that its clients need.

A member (one component on one host) provides a service as an `Offer`, which consists of a port and these terms. A
client requests the service by its kind, so engines never have to name each other.
"""

from dataclasses import dataclass
from typing import ClassVar


@dataclass(frozen=True, slots=True)
class Terms:
    """Base of the terms of every kind. ``kind``: the name by which a `Need` requests the service."""

    kind: ClassVar[str]

    @property
    def extra_ports(self) -> tuple[int, ...]:
        """The ports that clients use in addition to the port of the `Offer`."""
        return ()


@dataclass(frozen=True, slots=True)
class DcsTerms(Terms):
    """The dcs (distributed configuration store), in which servers agree on a leader.

    Any client can write every key, and could thus take over the databases.

    - ``protocol``: the name of the protocol, as it is written in the configuration of clients.
    - ``client_package``: Debian's package with the Python client for that protocol.
    - ``gateway``: the base path of the JSON API.
    """

    kind: ClassVar[str] = "dcs"
    protocol: str
    client_package: str
    gateway: str


class LockTerms(Terms):
    """A service that gives each application one lock in the dcs, but no access to anything else there.

    Clients post a JSON object whose key "lock" is the name of their layer. Each endpoint needs additional keys:

    - ``/take``: "lease_s", the duration of the lease.
    - ``/renew`` and ``/release``: "lease", the ID of the lease.
    - ``/read``: "name", the name of a value that is stored with the lock. The value "host" names the lock's holder.
    - ``/write``: "name", and the new "text" of that value.
    """

    kind: ClassVar[str] = "lock"


@dataclass(frozen=True, slots=True)
class ClientProgram:
    """An engine's own client for people. ``argv`` may contain ``{user}``, ``{port}`` and ``{ca_file}``."""

    package: str
    password_variable: str
    argv: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class CacheTerms(Terms):
    """A cache with one primary. ``secret``: the name of the secret with the password.

    ``checks`` identify the primary. Each check is a pair: a request to send over TLS, and the start of the
    primary's response.

    ``has_plain_clients``: whether the cache's application connects without TLS, and logs in without a user name.
    ``default_port``: the port that clients use if none is specified.
    """

    kind: ClassVar[str] = "cache"
    scheme: str
    user: str
    secret: str
    checks: tuple[tuple[str, str], ...]
    has_plain_clients: bool = False
    default_port: int = 0
    client: ClientProgram | None = None


class CacheShardTerms(Terms):
    """A cache server that holds a share of the keys; clients connect to all shards."""

    kind = "cache-shard"


@dataclass(frozen=True, slots=True)
class LocalSqlTerms(Terms):
    """A router through which clients on the same host reach a database.

    The port of the offer leads to the leader, and ``replica_port`` to the replicas. ``plain_ports`` holds two more
    ports with the same destinations for clients without TLS; it is empty if no application needs them. ``unit``
    runs the router; at a shutdown, clients stop before it.
    """

    kind: ClassVar[str] = "local-sql"
    replica_port: int
    plain_ports: tuple[int, ...] = ()
    unit: str = ""

    @property
    def extra_ports(self) -> tuple[int, ...]:
        """The replica port, and the ports without TLS."""
        return (self.replica_port, *self.plain_ports)


# At this address, the port of `LocalSqlTerms` also waits while a dead leader has yet to fail its health checks. That
# costs one more connection for each session. Only hosts with a pooler listen there.
PATIENT_ADDRESS = "127.0.0.2"


@dataclass(frozen=True, slots=True)
class PooledSqlTerms(Terms):
    """A pooler for one application on the same host, with the database's own logins.

    ``unit`` runs it. With the command line ``reconnect``, root makes it replace all its sessions. The command
    ``renew`` does that too, and prints "stale" if they had a statement whose columns have changed, or "current".
    """

    kind: ClassVar[str] = "pooled-sql"
    unit: str
    reconnect: str
    renew: tuple[str, ...]


class PoolerPauseTerms(Terms):
    """The port on which a database pauses a pooler. It needs a client certificate with the purpose "sql".

    Each message is a line with a JSON string. The pooler says "ready", and the database "pause". The pooler then
    holds new queries, and answers "drained", or "busy" if a transaction does not end in time. After the database has
    hung up, or after a few seconds, the pooler waits for a leader and resumes.
    """

    kind = "pooler-pause"


@dataclass(frozen=True, slots=True)
class LocalCacheTerms(Terms):
    """A route to a cache's primary, for clients on the same host. ``unit`` is as in `LocalSqlTerms`."""

    kind: ClassVar[str] = "local-cache"
    unit: str = ""


@dataclass(frozen=True, slots=True)
class HttpTerms(Terms):
    """An application.

    - ``health``: the path of its health check, which is requested with the host name ``health_host``; or "tcp".
    - ``domains`` and ``path``: where it is served. Without domains it answers to any name.
    - ``awaits_import``: whether its data has yet to be imported. Until then, no visitor may reach it.
    - ``page_cache_s``: how long the edge may cache its pages for anonymous visitors; 0 disables caching.
    - ``is_single``: whether only one of its hosts listens at a time. The others refuse connections.
    - ``is_cgi``: whether it gets headers as CGI variables, whose names do not tell ``_`` from ``-``.
    - ``is_sticky``: whether each visitor stays with one server.
    - ``private_path``: a path that no visitor may reach.
    - ``concurrency``: how many requests each server may have at once; None if the edge learns it.
    """

    kind: ClassVar[str] = "http"
    health: str
    health_host: str
    domains: tuple[str, ...]
    path: str
    awaits_import: bool = False
    page_cache_s: int = 0
    is_single: bool = False
    is_cgi: bool = False
    is_sticky: bool = False
    private_path: str = ""
    concurrency: int | None = None


@dataclass(frozen=True, slots=True)
class TlsProxyTerms(Terms):
    """The encrypted way to a server on the proxy's host: to the one that offers the kind ``target`` for its layer.

    The proxy presents its host's certificate. While the server refuses connections, the handshake fails. On an older
    connection, the proxy answers 425. The server's own 425 gets another status, and the header X-Holdfast-Too-Early.
    """

    kind: ClassVar[str] = "tls-proxy"
    target: str


@dataclass(frozen=True, slots=True)
class BalancerTerms(Terms):
    """The load balancer on every edge host, which picks an application server for each request. Its port speaks TLS.

    - ``sockets``: the path prefix of the Unix sockets to which the edge on the same host connects.
    - ``modes_dir``: the folder with a file for each application whose mode is not OPEN; see
      `core/contract/hooks/modes.py`.
    - ``departures``: the file to which the edge appends the X-Holdfast-Id of each request whose visitor has left.
    """

    kind: ClassVar[str] = "balancer"
    sockets: str
    modes_dir: str
    departures: str


# On every edge host. ``purge APPLICATION [PATH…]`` withdraws cached responses, and prints how many.
EDGE_CACHE_PROGRAM = "/usr/local/lib/holdfast/edge-cache"


@dataclass(frozen=True, slots=True)
class EdgeTerms(Terms):
    """The edge. Its liveness check is a request for ``live_path`` on ``live_port``, with the host name ``live_name``.

    It uses the files ``certificate`` and ``key`` until a public authority has issued a certificate.
    """

    kind: ClassVar[str] = "entry"
    live_name: str
    live_path: str
    live_port: int
    unit: str
    certificate: str
    key: str


@dataclass(frozen=True, slots=True)
class PublicCertificateTerms(Terms):
    """The files of a certificate that browsers trust.

    - ``challenges``: the folder with ACME challenge responses.
    - ``export_argv``: prints the certificate with its key, or nothing if none has been issued.
    - ``adopt_argv``: reads the output of another cluster's ``export_argv``. This cluster then serves that
      certificate until it can order its own.
    """

    kind: ClassVar[str] = "public-certificate"
    certificate: str
    key: str
    challenges: str
    export_argv: tuple[str, ...]
    adopt_argv: tuple[str, ...]


class RelayTerms(Terms):
    """The port on which an edge accepts requests that the other site forwards."""

    kind = "relay"


class PageTerms(Terms):
    """The console page, which shows the cluster's status."""

    kind = "page"


@dataclass(frozen=True, slots=True)
class ArchiveTerms(Terms):
    """An archiver for the write-ahead log of a database on the same host.

    The database runs the command line ``push`` to archive a log segment, and ``fetch`` to get one back. It replaces
    ``%p`` with the segment's path and ``%f`` with its name.

    The field ``restore`` is the path of a program. Its first argument is one of three subcommands:

    - ``restore DATA_DIRECTORY latest|time|xid|lsn|immediate [TARGET] [--repo N] [--timeline N] [--from FOLDER]``
      restores a database.
    - ``has-backup DATA_DIRECTORY`` prints yes or no, and fails if that cannot be determined.
    - ``timelines DATA_DIRECTORY --from FOLDER`` prints the numbers of the timelines that another site has archived.

    With ``--require-all``, the first two fail unless every repository responds.
    """

    kind: ClassVar[str] = "archive"
    push: str
    fetch: str
    restore: str


@dataclass(frozen=True, slots=True)
class KeptFilesTerms(Terms):
    """Files to back up: their ``application``, their ``folders``, and the system ``user`` that owns them.

    - ``shared_folders``: the subset of ``folders`` that all hosts share.
    - ``fallback_folders``: shared folders that another host normally backs up. This host backs them up only while
      the other one does not.
    - ``volumes``: the folders of a container's volumes. Their files keep their own owners, instead of ``user``.
    """

    kind: ClassVar[str] = "kept-files"
    application: str
    folders: tuple[str, ...]
    user: str
    shared_folders: tuple[str, ...] = ()
    fallback_folders: tuple[str, ...] = ()
    volumes: tuple[str, ...] = ()


class FileRestoreTerms(Terms):
    """A service that puts an application's files in place, and restores them from a backup if necessary."""

    kind = "saved-files"


@dataclass(frozen=True, slots=True)
class StoreTerms(Terms):
    """Backup repositories for a database that runs on the same host and makes its own backups.

    The database stores full backups there, and the log that it has written since. ``repositories`` has the names of
    the repositories. Root runs ``program`` with these subcommands:

    - ``keep REPOSITORY OWNER full|log NAME [KEY=VALUE…] -- COMMAND…`` stores a command's stdout, unless it fails.
    - ``kept OWNER`` lists the contents of each repository as JSON.
    - ``bring REPOSITORY ID NAME`` prints one stored item.

    A database layer that has a `distinguishing_name` passes that name as ``--layer=NAME``, and gets repositories and
    a key of its own. ``kept`` and ``bring`` accept ``--from FOLDER`` to read another site's off-site backups. If
    several log files have the same name, only the newest is kept. The backup layer's retention applies to all items.
    """

    kind: ClassVar[str] = "store"
    repositories: tuple[str, ...]
    program: str


@dataclass(frozen=True, slots=True)
class SharedFolderTerms(Terms):
    """A folder shared by several hosts, for applications on the same host.

    For paths and owners, see `config/options/folders.py`.

    - ``unit``: the unit that mounts the folder at ``mount_point``.
    - ``bulk_load``: a command for root that copies many files faster than the mount does. Its arguments are the
      source and the destination. The source is a local directory that only root can change. The destination must be
      directly inside an application's folder, and must not exist yet. The command prints the number of bytes copied
      so far. If it fails, it leaves nothing at the destination, and the caller copies through the mount.
    - ``local_copy``: a plain directory on this host's disk with the same files, if the host has one. It is much
      faster to walk, and must only be read. Its inodes, link counts and times differ from those in the mount.
    - ``check_copy_argv``: a command for root that checks whether ``local_copy`` is up to date. If it succeeds, the
      copy has every change that was acknowledged before the command started. Further arguments are a command that
      reads the copy. The check then runs that command, and succeeds only if the command does, and if the copy was up
      to date all the while. After a failure, the caller discards what was read, and reads the mount.
    - ``cached_mount_argv``: a command for root that serves another mount of the folder until it gets SIGTERM. The
      caller appends the mount point. That mount is much faster to walk, but may show attributes a second late.
      Unless ``check_copy_argv`` succeeds, they may be those of an outdated copy.
    - ``ports``: the TCP ports over which a mount reads and writes. Blocking them cuts a host off from the files.
    """

    kind: ClassVar[str] = "shared-folder"
    unit: str
    bulk_load: tuple[str, ...] = ()
    local_copy: str = ""
    mount_point: str = ""
    check_copy_argv: tuple[str, ...] = ()
    cached_mount_argv: tuple[str, ...] = ()
    ports: tuple[int, ...] = ()

    def path_in_local_copy(self, path: str) -> str:
        """Return where ``local_copy`` has a path of the mount; "" if this host has no copy."""
        return self.local_copy + path.removeprefix(self.mount_point) if self.local_copy else ""


class MetricsStoreTerms(Terms):
    """A server that stores metrics and answers queries on them."""

    kind = "metrics-store"


@dataclass(frozen=True, slots=True)
class AlertsTerms(Terms):
    """A server that delivers alerts to people. ``receiver``: the name of the group of recipients."""

    kind: ClassVar[str] = "alerts"
    receiver: str


@dataclass(frozen=True, slots=True)
class LogStoreTerms(Terms):
    """A server that stores log lines.

    Clients send them to the URL path ``path`` and log in as ``user``. ``secret`` names that password in the vault.
    """

    kind: ClassVar[str] = "log-store"
    path: str
    user: str
    secret: str


@dataclass(frozen=True, slots=True)
class LogFileTerms(Terms):
    """A file with a JSON object on each line, written by a unit.

    ``time`` is the name of the timestamp field. ``text`` is the display format of a line, with field names in braces.
    """

    kind: ClassVar[str] = "log-file"
    name: str
    path: str
    unit: str
    time: str
    text: str

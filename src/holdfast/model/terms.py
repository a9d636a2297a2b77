"""Terms: for each kind of service, what its clients must know. Engines meet in these, never by name."""

from dataclasses import dataclass
from typing import ClassVar


@dataclass(frozen=True, slots=True)
class Terms:
    """Base of the terms of every kind. ``kind``: the word by which a `Need` asks for it."""

    kind: ClassVar[str]

    @property
    def further_ports(self) -> tuple[int, ...]:
        """Ports that clients use besides that of the offer."""
        return ()


@dataclass(frozen=True, slots=True)
class DcsTerms(Terms):
    """A store in which servers agree on a leader. Each client can write all of it, and so take over the databases.

    ``protocol``: in the words of those who speak it. ``client_package``: Debian's Python package for that.
    ``gateway``: the path where its JSON interface begins.
    """

    kind: ClassVar[str] = "dcs"
    protocol: str
    client_package: str
    gateway: str


class LockTerms(Terms):
    """A lock in the dcs for each application that `needs_dcs`, and no way to anything else there.

    Clients post JSON with the name of their layer as ``lock``: to ``/take`` with ``lease_s``, to ``/renew`` and
    ``/release`` with the ``lease``, to ``/read`` and ``/write`` with the ``name`` and ``text`` of a note. The note
    ``host`` names the holder.
    """

    kind: ClassVar[str] = "lock"


@dataclass(frozen=True, slots=True)
class CacheTerms(Terms):
    """A cache with one primary. ``secret``: the name of the password.

    ``checks``: texts to send over TLS, each with the beginning of the answer that only the primary gives.
    """

    kind: ClassVar[str] = "cache"
    scheme: str
    user: str
    secret: str
    checks: tuple[tuple[str, str], ...]


class CacheShardTerms(Terms):
    """A cache server that has a part of the keys; clients speak to all of them."""

    kind = "cache-shard"


@dataclass(frozen=True, slots=True)
class LocalSqlTerms(Terms):
    """The way to a database's leader, and by ``replica_port`` to its replicas, for clients on the same host.

    ``plain_ports``: both ways again, for clients without TLS; none where no application asks for them.
    """

    kind: ClassVar[str] = "local-sql"
    replica_port: int
    plain_ports: tuple[int, ...] = ()

    @property
    def further_ports(self) -> tuple[int, ...]:
        """That of the replicas, and those without TLS."""
        return (self.replica_port, *self.plain_ports)


class LocalCacheTerms(Terms):
    """The way to a cache's primary, for clients on the same host."""

    kind = "local-cache"


@dataclass(frozen=True, slots=True)
class HttpTerms(Terms):
    """An application. ``health``: the path that says how it is, asked under the name ``health_host``.

    ``domains`` and ``path``: where its visitors find it; without domains it answers to any name.
    ``closed``: it waits for its import, and no visitor may reach it.
    ``page_cache_s``: how long the edge may keep its pages for anonymous visitors; 0 for not at all.
    """

    kind: ClassVar[str] = "http"
    health: str
    health_host: str
    domains: tuple[str, ...]
    path: str
    closed: bool = False
    page_cache_s: int = 0


@dataclass(frozen=True, slots=True)
class BalancerTerms(Terms):
    """Who finds a server of an application for each request, on every edge host.

    ``sockets``: where the edge of the same host comes. ``changing``: a file that is there while servers are
    changed one by one.
    """

    kind: ClassVar[str] = "balancer"
    sockets: str
    changing: str


@dataclass(frozen=True, slots=True)
class EntryTerms(Terms):
    """The edge. Whoever asks ``live_path`` under ``live_name`` at ``live_port`` learns whether it works.

    ``certificate`` and ``key``: its own files, for as long as no authority has given it better ones.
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
    """Files of a certificate that browsers trust. ``challenges``: the folder with answers to its authority."""

    kind: ClassVar[str] = "public-certificate"
    certificate: str
    key: str
    challenges: str


class RelayTerms(Terms):
    """Where an edge takes the requests that the other site passes on."""

    kind = "relay"


class PageTerms(Terms):
    """The page that shows how the cluster is."""

    kind = "page"


@dataclass(frozen=True, slots=True)
class ArchiveTerms(Terms):
    """Who keeps the write-ahead log of a database on the same host.

    ``push`` and ``fetch``: command lines as databases run them; ``%p`` is the path of a log segment, ``%f`` its name.
    ``restore``: a program.
    ``restore DATA_DIRECTORY latest|time|xid|lsn|immediate [TARGET] [--repo N] [--timeline N] [--from FOLDER]`` brings
    one back; ``has-backup DATA_DIRECTORY`` prints yes or no, and fails while nobody can know;
    ``timelines DATA_DIRECTORY --from FOLDER`` prints the numbers of those that another site has archived.
    With ``--require-all`` the first two fail unless every repository answers.
    """

    kind: ClassVar[str] = "archive"
    push: str
    fetch: str
    restore: str


@dataclass(frozen=True, slots=True)
class KeptFilesTerms(Terms):
    """Files that belong into backups: whose they are, in which ``folders``, and the system user who owns them.

    ``shared``: those of the folders that are the same on all hosts. ``standby``: shared folders that another host
    backs up, and this one only while that one does not.
    """

    kind: ClassVar[str] = "kept-files"
    application: str
    folders: tuple[str, ...]
    user: str
    shared: tuple[str, ...] = ()
    standby: tuple[str, ...] = ()


class SavedFilesTerms(Terms):
    """Files are there: they were brought back, if need be."""

    kind = "saved-files"


@dataclass(frozen=True, slots=True)
class StoreTerms(Terms):
    """Places that keep what a database on the same host copies away by itself: all its data, and the log since.

    ``places``: what they are called. ``program``, which root runs:
    ``PROGRAM keep PLACE OWNER full|log NAME [KEY=VALUE…] -- COMMAND…`` keeps what a command prints, unless it fails;
    ``PROGRAM kept OWNER`` tells as JSON what each place has; ``PROGRAM bring PLACE ID NAME`` prints one of these.
    Both take ``--from FOLDER``, for what another site has in the storages elsewhere.
    Of log with the same name the newest is kept, and of all as much as the layer of backups says.
    """

    kind: ClassVar[str] = "store"
    places: tuple[str, ...]
    program: str


@dataclass(frozen=True, slots=True)
class SharedFolderTerms(Terms):
    """A folder that is the same on several hosts, for applications on the same host. ``unit``: what mounts it.

    Where it is, and who owns what in it: see `model/folders.py`.

    ``bulk_load``: root's command that copies many files faster than the mount does. Its arguments are a local
    directory that only root can change, and a new name at the top of an application's folder. It prints the bytes
    copied so far. If it fails, that name does not exist, and the caller copies through the mount.

    ``local_copy``: a plain directory on this host's disk with the files that are ``mounted``, if it has one. It is
    far quicker to walk, and only for reading. Its inodes, link counts and times are its own. It has every change that
    was acknowledged before the command ``is_current``, which root runs, if that succeeds.
    """

    kind: ClassVar[str] = "shared-folder"
    unit: str
    bulk_load: tuple[str, ...] = ()
    local_copy: str = ""
    mounted: str = ""
    is_current: tuple[str, ...] = ()


class MetricsStoreTerms(Terms):
    """A server that keeps metrics and answers questions about them."""

    kind = "metrics-store"


@dataclass(frozen=True, slots=True)
class AlertsTerms(Terms):
    """A server that tells people of alerts. ``receiver``: the name of those who are told."""

    kind: ClassVar[str] = "alerts"
    receiver: str


@dataclass(frozen=True, slots=True)
class LogStoreTerms(Terms):
    """A server that keeps log lines, which are sent to ``path``. ``secret``: the name of the user's password."""

    kind: ClassVar[str] = "log-store"
    path: str
    user: str
    secret: str


@dataclass(frozen=True, slots=True)
class LogFileTerms(Terms):
    """A file with a JSON object on each line, written by a unit.

    ``time``: the field with the moment. ``text``: how a line reads, with its fields in braces.
    """

    kind: ClassVar[str] = "log-file"
    name: str
    path: str
    unit: str
    time: str
    text: str

"""The protocol's immutable values: the contents of the dcs, a host's observations, and its decisions."""

from collections.abc import Mapping
from dataclasses import dataclass, field

# The watchers' keys in the dcs, below the cluster's prefix.
DOUBTS, ANSWERS, PROMISES, VERDICT = "doubt/", "answer/", "promise/", "verdict"


@dataclass(frozen=True, slots=True)
class LeaderKey:
    """The leader key: who leads, and the revision at which it took the lead (renewing the lease keeps it)."""

    name: str
    revision: int


@dataclass(frozen=True, slots=True)
class SyncKey:
    """The sync key: the replicas that acknowledge commits, and the key's revision.

    ``quorum``: how many voters a candidate must see besides itself in an election. Together they have every
    acknowledged commit. ``text``: the raw value, kept so that it can be written back.
    """

    leader: str
    voters: tuple[str, ...]
    quorum: int
    revision: int
    text: str = ""


@dataclass(frozen=True, slots=True)
class MemberKey:
    """A database member's key: the role, state and timeline that it last published, and the key's revision."""

    role: str
    state: str
    timeline: int
    revision: int


@dataclass(frozen=True, slots=True)
class WatcherKey:
    """A doubt, answer or promise.

    ``about``: the leader ("" for none). ``leader_revision``: the leader key's revision.
    """

    about: str
    leader_revision: int
    revision: int


MISSING_KEY = WatcherKey("", 0, 0)


@dataclass(frozen=True, slots=True)
class Snapshot:
    """A linearizable read of the dcs at a single revision. ``paused``: failover is switched off."""

    lead: LeaderKey | None = None
    sync: SyncKey | None = None
    members: Mapping[str, MemberKey] = field(default_factory=dict)
    doubts: Mapping[str, WatcherKey] = field(default_factory=dict)
    answers: Mapping[str, WatcherKey] = field(default_factory=dict)
    promises: Mapping[str, WatcherKey] = field(default_factory=dict)
    paused: bool = False


@dataclass(frozen=True, slots=True)
class Fence:
    """A fence that this host holds against ``target``, who led at revision ``leader_revision`` of the leader key.

    ``asked``: the highest revision of this host's promise key at which a promise was requested; -1 for never. That
    request may still be in flight.
    """

    target: str
    leader_revision: int
    asked: int = -1


@dataclass(frozen=True, slots=True)
class Observations:
    """This host's own observations.

    ``silent``: hosts without a sign of life for long enough to be doubted. ``gone``: for long enough to act.
    ``waited``: this host's doubt has been in the dcs long enough for the leader to answer.
    ``expired``: this host's fence has exceeded its time limit. ``secured``: the fence was verified, and the local
    database can receive no more WAL from the fenced host. ``isolated``: this host leads, but has long been unable to
    reach a majority of the hosts.
    """

    silent: frozenset[str] = frozenset()
    gone: frozenset[str] = frozenset()
    waited: bool = False
    expired: bool = False
    secured: bool = False
    isolated: bool = False


@dataclass(frozen=True, slots=True)
class HostIdentity:
    """The deciding host's name, all database hosts, and whether commits wait for replicas."""

    name: str
    hosts: tuple[str, ...]
    synchronous: bool = True


@dataclass(frozen=True, slots=True)
class DatabaseRole:
    """The role of this host's database, according to the last dcs snapshot.

    ``spare``: the cluster can do without it, because as a leader it has a replica that may take over, or as a replica
    it is not needed for commits. ``paused``: its manager does not react to a crash. ``at``: the monotonic time of the
    snapshot; 0 for never.
    """

    leader: str = ""
    leads: bool = False
    spare: bool = False
    paused: bool = False
    at: float = 0.0


@dataclass(frozen=True, slots=True)
class Compare:
    """A guard of a transaction: the key must have this revision. With 0, the key must not exist."""

    key: str
    revision: int


@dataclass(frozen=True, slots=True)
class Txn:
    """A transaction: all puts and deletes are applied if all guards hold, and none otherwise.

    The database's keys begin with ``db:``, the watchers' with ``our:``. ``leased``: the puts expire with a lease.
    """

    guards: tuple[Compare, ...] = ()
    puts: tuple[tuple[str, str], ...] = ()
    deletes: tuple[str, ...] = ()
    leased: bool = False


@dataclass(frozen=True, slots=True)
class Decision:
    """A host's next step, with its reason in ``reason``.

    ``action``: ``rest``, ``fence``, ``unfence``, or the name of a transaction (``doubt``, ``withdraw``, ``answer``,
    ``resign``, ``promise``, ``retract``, ``depose``).
    """

    action: str
    reason: str
    txn: Txn | None = None
    target: str = ""
    leader_revision: int = 0

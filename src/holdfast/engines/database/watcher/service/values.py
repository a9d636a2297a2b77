"""The failover protocol's immutable values: the keys in the dcs (etcd), a host's observations, and its decisions.

A host that no longer hears the database leader writes a *doubt* to the dcs, and a live leader writes an *answer*.
Without an answer, the synchronous replicas *fence* the leader: they cut themselves off from it. Each then writes a
*promise* to keep its fence, so that the leader can be safely *deposed* (removed). `protocol.py` has the details.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field

# The watchers' keys in the dcs, below their own prefix. The key VERDICT records which leader was deposed last.
DOUBTS, ANSWERS, PROMISES, VERDICT = "doubt/", "answer/", "promise/", "verdict"


@dataclass(frozen=True, slots=True)
class LeaderKey:
    """The leader key: the host that leads, and the dcs revision at which it took the lead.

    Renewing the leader's lease does not change the revision.
    """

    name: str
    revision: int


@dataclass(frozen=True, slots=True)
class SyncKey:
    """Patroni's key "sync": the replicas that acknowledge commits (``voters``), and the key's revision.

    - ``quorum``: how many other voters a candidate must reach in an election. The candidate and those voters together
      have every acknowledged commit.
    - ``text``: the key's raw value, kept so that it can be written back.
    """

    leader: str
    voters: tuple[str, ...]
    quorum: int
    revision: int
    text: str = ""


@dataclass(frozen=True, slots=True)
class MemberKey:
    """The role, state and timeline that a database member last published, and the revision of its key."""

    role: str
    state: str
    timeline: int
    revision: int


@dataclass(frozen=True, slots=True)
class WatcherKey:
    """A key that a watcher has written: a doubt, an answer or a promise.

    - ``leader_name``: the leader that the key refers to; "" for a retracted promise or a missing key.
    - ``leader_revision``: the revision of the leader key when this key was written.
    - ``revision``: the revision of this key.
    """

    leader_name: str
    leader_revision: int
    revision: int

    def refers_to(self, leader: LeaderKey | None) -> bool:
        """Return whether this key was written about ``leader``, at the same revision of the leader key."""
        return leader == LeaderKey(self.leader_name, self.leader_revision)


MISSING_KEY = WatcherKey("", 0, 0)


@dataclass(frozen=True, slots=True)
class Snapshot:
    """A linearizable read of the dcs at a single revision.

    The mappings are keyed by host. ``is_paused`` means that an operator has paused automatic failover.
    """

    leader: LeaderKey | None = None
    sync: SyncKey | None = None
    members: Mapping[str, MemberKey] = field(default_factory=dict)
    doubts: Mapping[str, WatcherKey] = field(default_factory=dict)
    answers: Mapping[str, WatcherKey] = field(default_factory=dict)
    promises: Mapping[str, WatcherKey] = field(default_factory=dict)
    is_paused: bool = False


@dataclass(frozen=True, slots=True)
class Fence:
    """A fence that this host holds against ``target``, which led at revision ``leader_revision`` of the leader key.

    A request to write a promise succeeds only if the promise key still has the revision that the request expects.
    ``promise_revision`` is the revision that this host's last request expected, or -1 if it has sent none. It is
    recorded because that request may still be in flight.
    """

    target: str
    leader_revision: int
    promise_revision: int = -1


@dataclass(frozen=True, slots=True)
class Observations:
    """This host's own observations.

    - ``silent_hosts``: the hosts that have given no sign of life for long enough to be doubted.
    - ``gone_hosts``: the hosts that have been silent for long enough to be fenced.
    - ``is_answer_overdue``: this host's doubt has been in the dcs so long that the leader should have answered.
    - ``is_fence_expired``: this host's fence has exceeded its time limit.
    - ``is_fence_verified``: the fence is in force, and the local database can receive no more WAL from the fenced
      host.
    - ``is_isolated``: this host leads, but has long been unable to reach a majority of the hosts.
    """

    silent_hosts: frozenset[str] = frozenset()
    gone_hosts: frozenset[str] = frozenset()
    is_answer_overdue: bool = False
    is_fence_expired: bool = False
    is_fence_verified: bool = False
    is_isolated: bool = False


@dataclass(frozen=True, slots=True)
class HostIdentity:
    """The deciding host's name, all database hosts, and whether commits wait for replicas."""

    name: str
    hosts: tuple[str, ...]
    is_synchronous: bool = True


@dataclass(frozen=True, slots=True)
class DatabaseRole:
    """The role of this host's database, according to the last dcs snapshot.

    - ``leader``: the host that leads; "" for none.
    - ``is_dispensable``: the cluster can do without this database. Either it leads and has a replica that may take
      over, or it is a replica that commits do not depend on.
    - ``is_paused``: automatic failover is paused, so the database's failover manager does not react to a crash.
    - ``observed_at``: the monotonic time of the snapshot; 0 if there has been none.
    """

    leader: str = ""
    is_leader: bool = False
    is_dispensable: bool = False
    is_paused: bool = False
    observed_at: float = 0.0


@dataclass(frozen=True, slots=True)
class Compare:
    """A guard of a transaction: the key must have this revision. With 0, the key must not exist."""

    key: str
    revision: int


@dataclass(frozen=True, slots=True)
class Txn:
    """A transaction: all puts and deletes are applied if all guards hold, and none otherwise.

    The database's keys begin with ``db:``, and the watchers' keys with ``our:``. With ``uses_lease``, the keys that
    are written expire after a few seconds.
    """

    guards: tuple[Compare, ...] = ()
    puts: tuple[tuple[str, str], ...] = ()
    deletes: tuple[str, ...] = ()
    uses_lease: bool = False


@dataclass(frozen=True, slots=True)
class Decision:
    """A host's next step, and the reason for it.

    ``action`` is ``rest`` (do nothing), ``fence``, ``unfence``, or the name of a transaction (``doubt``,
    ``withdraw`` a doubt, ``answer``, ``resign``, ``promise``, ``retract`` a promise, ``depose``). ``target`` and
    ``leader_revision`` identify the leader to fence, unfence or depose.
    """

    action: str
    reason: str
    txn: Txn | None = None
    target: str = ""
    leader_revision: int = 0

"""The state that a member serves at ``/state``, including the record of its last restore.

During an apply, members that run different versions of Holdfast read each other's JSON. So the JSON keys must never
change.
"""

from dataclasses import dataclass
from typing import Any

from holdfast.common.stored_keys import stored_keys
from holdfast.host import records

# The cluster UUID of a server that has never been in a cluster.
NO_CLUSTER = "00000000-0000-0000-0000-000000000000"
# Galera's record of the last primary component (the group of members that had a quorum). It consists of this member's
# node UUID, the component's id, and the node UUIDs of all its members. A node UUID changes at every restart.
LastView = tuple[str, str, frozenset[str]]
# The phases of a restore. Their order is `PREPARED`, `decision.RESTORING`, `RESTORED`, `DONE`.
PREPARED, RESTORED, DONE = "prepared", "restored", "done"
# The phase that a member reports when it cannot read the record of its last restore.
DAMAGED = "damaged"
# The `MemberState.reason` of a member whose server runs outside a primary component.
NO_QUORUM = "runs without a quorum"
# The `Restore.request` of a restore that gives a cluster its first data (`seed.py`).
SEED = "seed"


@stored_keys(before_time="at", before_number="before")
@dataclass(frozen=True, slots=True)
class RecoveryTarget:
    """The point at which a recovery ends. ``history`` is the cluster UUID of the data to recover (see `catalog.py`).

    The recovery ends before the transaction ``before_number``, if that is set. Otherwise it ends before the Unix time
    ``before_time``, if that is set, or else after the last transaction. ``folder`` is set only if the backups are
    another site's, and names the folder in which they are stored.
    """

    history: str
    before_time: float = 0
    before_number: int = 0
    folder: str | None = None

    def includes(self, number: int, started_at: float) -> bool:
        """Return whether to replay the transaction ``number``, which began at the Unix time ``started_at``."""
        if self.before_number:
            return number < self.before_number
        return not self.before_time or started_at < self.before_time


NO_TARGET = RecoveryTarget("")


@stored_keys(
    request="wanted",
    planned_at="since",
    old_history="left",
    target="goal",
    target_time="at",
    description="what",
    finished_at="until",
    last_host="former",
    previous="past",
    is_abandoned="given_up",
)
@dataclass(frozen=True, slots=True)
class Restore:
    """One restore of the whole cluster. ``Restore()`` stands for none. Times are Unix times.

    - ``request``: the recovery target as the operator gave it, such as "latest".
    - ``planned_at``: when the restore was planned. This also serves as its identifier.
    - ``old_history``: the cluster UUID of the data that the restore replaces.
    - ``target`` and ``target_time``: the recovery target that the request resolves to, and its time.
    - ``description``: the DROP statement before which the recovery ends, if one was requested. In the phase
      `DAMAGED`, it is the reason why the record cannot be read.
    - ``host``: the host that restores the data.
    - ``last_host``: the host that stops last, and so has the last commit of the old history.
    - ``previous``: the restore before this one.
    - ``is_abandoned``: the operator has asked for a rollback.
    - ``undone_restore``: for an undo, the ``planned_at`` of the restore that is undone.
    """

    request: str = ""
    planned_at: str = ""
    old_history: str = ""
    target: RecoveryTarget = NO_TARGET
    target_time: float = 0
    description: str = ""
    phase: str = ""
    finished_at: str | None = None
    host: str | None = None
    last_host: str | None = None
    previous: "Restore | None" = None
    is_abandoned: bool | None = None
    undone_restore: str | None = None


@stored_keys(backup_description="restores", error="failed")
@dataclass(frozen=True, slots=True)
class SeedingProgress:
    """The progress of `seed.py`: a description of the backup that it is restoring, or the error that stopped it."""

    backup_description: str | None = None
    error: str | None = None


@dataclass(frozen=True, slots=True)
class UnsafeTables:
    """Examples (``database.table``) of tables that Galera does not replicate, and of tables without a primary key."""

    unreplicated: tuple[str, ...] = ()
    keyless: tuple[str, ...] = ()


NO_UNSAFE_TABLES = UnsafeTables()


@dataclass(frozen=True, slots=True)
class Drift:
    """How a server's settings and accounts differ from the desired ones, with one message for each difference.

    ``error`` is the reason why the comparison failed, or "".
    """

    settings: tuple[str, ...] = ()
    accounts: tuple[str, ...] = ()
    error: str = ""


@stored_keys(
    reason="why",
    ended_histories="ended",
    damage="corrupt",
    wsrep_state="state",
    slow_change="applying",
    last_view="note",
    lost_members="without",
    failed_starts="failed",
    started_s="begun_s",
    archived_restore_id="handed_over",
    unarchived_restore_id="unarchived",
)
@dataclass(frozen=True, slots=True)
class MemberState:
    """The state of one member.

    - ``phase``: one of the phases in `decision.py`, or "" if the member does not answer.
    - ``role``: "writer", "replica", or "" if it takes no clients.
    - ``reason``: why it is busy or waiting.
    - ``cluster`` and ``position``: the cluster UUID of its data, and the number of its last commit.
    - ``ended_histories``: the cluster UUIDs whose data a restore has made obsolete.
    """

    phase: str = ""
    role: str = ""
    reason: str = ""
    cluster: str = ""
    position: int = -1
    ended_histories: frozenset[str] = frozenset()
    # A description of the corruption in its data, or "".
    damage: str = ""
    # The following fields are set while its server runs.
    wsrep_state: int = 0
    members: tuple[str, ...] = ()
    arbitrators: tuple[str, ...] = ()
    writer: str = ""
    # Whether it is read-only for another reason than ``is_alone``, as at a standby site.
    read_only: bool = False
    # Whether it refuses writes, because no other member has the current data (`second_copy.py`).
    is_alone: bool = False
    # Why the others must not rely on this member (`guard.py`).
    trouble: str = ""
    # A description of a change that the member has been applying for a long time, or "" (`survey.py`).
    slow_change: str = ""
    tables: UnsafeTables = NO_UNSAFE_TABLES
    drift: Drift | None = None
    # How full the AUTO_INCREMENT columns are (`host/limits.py`). Like ``drift``, this is sent only to health probes.
    limits: dict[str, str] | None = None
    # The folders in which repairs have kept old data.
    quarantines: tuple[str, ...] = ()
    # The following fields are set while the member waits for the others. A clean stop leaves no ``last_view``.
    last_view: LastView | None = None
    # Whether the member is known to have been in sync with the primary component in ``last_view``.
    was_synced: bool = False
    # The members that an operator has declared lost, by a command run on this host.
    lost_members: frozenset[str] = frozenset()
    seed: SeedingProgress | None = None
    # The following fields are set while its server starts. ``started_s`` is a monotonic time.
    failed_starts: int = 0
    started_s: float | None = None
    joiner_pid: int | None = None
    # The last restore that began on this member.
    restore: Restore | None = None
    # The `Restore.planned_at` of the last restore for which this member had to archive its binlog.
    archived_restore_id: str | None = None
    # Equal to ``archived_restore_id`` if no repository received all of that binlog; otherwise None.
    unarchived_restore_id: str | None = None

    @property
    def is_empty(self) -> bool:
        """Whether the member reports no data of any cluster."""
        return self.cluster in ("", NO_CLUSTER)


def dump_without_none(record: object) -> Any:
    """Return a record as JSON data, omitting fields that are None: readers test whether a key is present."""
    data = record if isinstance(record, dict) else records.dump(record)
    return {
        key: dump_without_none(value) if isinstance(value, dict) else value
        for key, value in data.items()
        if value is not None
    }

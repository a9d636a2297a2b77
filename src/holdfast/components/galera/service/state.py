"""The state that a member serves at ``/state``, including its restore journal. Pure.

Members of two versions read each other's JSON during an apply, so the JSON keys must never change.
"""

from dataclasses import dataclass
from typing import Any

from holdfast.host import records

from .decision import NO_CLUSTER, BootstrapState, LastView

# The phases of a restore. Their order is `PREPARED`, `decision.RESTORES`, `RESTORED`, `DONE`.
PREPARED, RESTORED, DONE = "prepared", "restored", "done"
# The phase that a member reports when it cannot read its journal.
DAMAGED = "damaged"
# The reason why a member is busy while its server runs outside a primary component.
NO_QUORUM = "runs without a quorum"
# The `Restore.request` of a restore that gives a cluster its first data (`seed.py`).
SEED = "seed"


@dataclass(frozen=True, slots=True)
class RecoveryTarget:
    """The point in a ``history`` at which a recovery ends.

    It ends before the transaction ``before_number``, if that is set. Otherwise it ends before the Unix time
    ``before_time``, if that is set, or else at the end of the history. ``folder`` is the folder of the backups, if
    they are another site's.
    """

    history: str
    at: float = 0
    before: int = 0
    folder: str | None = None

    def includes(self, number: int, started_at: float) -> bool:
        """Return whether to replay the transaction ``number``, which began at the Unix time ``started_at``."""
        if self.before:
            return number < self.before
        return not self.at or started_at < self.at


NO_TARGET = RecoveryTarget("")


@dataclass(frozen=True, slots=True)
class Restore:
    """One restore of the whole cluster. ``Restore()`` stands for none. Times are Unix times.

    - ``request``: the recovery target as the operator gave it, such as "latest".
    - ``planned_at``: when the restore was planned. This also serves as its identifier.
    - ``old_history``: the history that the restore ends.
    - ``target`` and ``target_time``: the recovery target that the request resolves to, and its time.
    - ``description``: the DROP statement that the target precedes, or the error of a `DAMAGED` journal.
    - ``host``: the host that restores the data.
    - ``last_host``: the host that stops last, and so has the last commit of the old history.
    - ``previous``: the restore before this one.
    - ``is_abandoned``: the operator has asked for a rollback.
    """

    wanted: str = ""
    since: str = ""
    left: str = ""
    goal: RecoveryTarget = NO_TARGET
    at: float = 0
    what: str = ""
    phase: str = ""
    until: str | None = None
    host: str | None = None
    former: str | None = None
    past: "Restore | None" = None
    given_up: bool | None = None


@dataclass(frozen=True, slots=True)
class SeedingProgress:
    """The progress of `seed.py`: a description of the backup that it is restoring, or the error that stopped it."""

    restores: str | None = None
    failed: str | None = None


@dataclass(frozen=True, slots=True)
class UnsafeTables:
    """Examples (``database.table``) of tables that Galera does not replicate, and of tables without a primary key."""

    unreplicated: tuple[str, ...] = ()
    keyless: tuple[str, ...] = ()


NO_TABLES = UnsafeTables()


@dataclass(frozen=True, slots=True)
class Drift:
    """A server's differences from the design, one phrase each. ``error``: why the check is failing now."""

    settings: tuple[str, ...] = ()
    accounts: tuple[str, ...] = ()
    error: str = ""


@dataclass(frozen=True, slots=True)
class MemberState:
    """A member's state; ``phase`` is "" if it does not answer. See `decision.BootstrapState` and `roles.py`."""

    phase: str = ""
    role: str = ""
    why: str = ""
    cluster: str = ""
    position: int = -1
    ended: frozenset[str] = frozenset()
    # A description of the corruption in its data, or "".
    corrupt: str = ""
    # The following fields are set while its server runs.
    state: int = 0
    members: tuple[str, ...] = ()
    arbitrators: tuple[str, ...] = ()
    writer: str = ""
    read_only: bool = False
    # Why the other members must not rely on it (`guard.py`).
    trouble: str = ""
    # A change that it has been applying for a long time, and its unsafe tables (`survey.py`).
    applying: str = ""
    tables: UnsafeTables = NO_TABLES
    drift: Drift | None = None
    # The folders in which repairs have kept old data.
    quarantines: tuple[str, ...] = ()
    # The following fields are set while it waits for the others. The tuple has the fields of a `LastView`.
    note: tuple[str, str, frozenset[str]] | None = None
    was_synced: bool = False
    without: frozenset[str] = frozenset()
    seed: SeedingProgress | None = None
    # The following fields are set while its server starts. The time is monotonic.
    failed: int = 0
    begun_s: float | None = None
    joiner_pid: int | None = None
    # The last restore that began on this member.
    restore: Restore | None = None
    # The `Restore.planned_at` of the last restore for which this member had to archive its binlog.
    handed_over: str | None = None
    # The same value if that archiving was incomplete in every repository; otherwise None.
    unarchived: str | None = None

    @property
    def answer(self) -> BootstrapState:
        """The part of this state that `decision.py` needs."""
        view, cluster = LastView(*self.note) if self.note else None, self.cluster or NO_CLUSTER
        return BootstrapState(
            self.phase,
            cluster,
            self.position,
            view,
            self.without,
            self.why,
            self.ended,
            self.was_synced,
            self.corrupt,
        )


def state_from_answer(answer: BootstrapState, seed: SeedingProgress | None) -> MemberState:
    """Return the state of a member that waits for the others."""
    view = answer.last_view
    return MemberState(
        answer.phase,
        why=answer.why,
        cluster=answer.cluster,
        position=answer.position,
        ended=answer.ended,
        note=(view.own, view.view, view.members) if view else None,
        was_synced=answer.was_synced,
        corrupt=answer.corrupt,
        without=answer.without,
        seed=seed,
    )


def dump_without_none(record: object) -> Any:
    """Return a record as JSON data, omitting fields that are None: readers test whether a key is present."""
    data = record if isinstance(record, dict) else records.dump(record)
    return {
        key: dump_without_none(value) if isinstance(value, dict) else value
        for key, value in data.items()
        if value is not None
    }

"""The state that a member serves at ``/state``, including its restore journal. Pure.

Members of two versions read each other's JSON during an apply, so no field is ever renamed.
"""

from dataclasses import dataclass
from typing import Any

from holdfast.host import records

from .decision import NO_CLUSTER, BootstrapState, LastView

# The phases of a restore, in their order. `decision.RESTORES` comes after the first.
PREPARED, RESTORED, DONE = "prepared", "restored", "done"
# The phase that a member reports when it cannot read its journal.
DAMAGED = "damaged"
# The reason why a member is busy while its server runs outside a primary component.
NO_QUORUM = "runs without a quorum"
# The `Restore.wanted` of a restore that gives a cluster its first data (`seed.py`).
SEED = "seed"


@dataclass(frozen=True, slots=True)
class RecoveryTarget:
    """The end of a recovery: before transaction ``before``, else before the time ``at``, else the end of ``history``.

    ``folder``: the folder of the backups, if they are another site's.
    """

    history: str
    at: float = 0
    before: int = 0
    folder: str | None = None

    def includes(self, number: int, began: float) -> bool:
        """Return whether to replay the transaction ``number``, which ``began`` at that Unix time."""
        if self.before:
            return number < self.before
        return not self.at or began < self.at


NO_TARGET = RecoveryTarget("")


@dataclass(frozen=True, slots=True)
class Restore:
    """One restore of the whole cluster. ``Restore()`` stands for none.

    - ``wanted``: the recovery target as the operator gave it. ``goal``, ``at``, ``what``: that target, its Unix
      time, and the statement that it precedes.
    - ``since``: when it was planned, which is also its identifier. ``until``: when it was done.
    - ``left``: the history that it ends. ``former``: the host with the last commit of that history.
    - ``host``: the restoring host. ``past``: the previous restore. ``given_up``: the operator asks for a rollback.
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
    """The progress of `seed.py`: the backup that it ``restores``, or the error with which it has ``failed``."""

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
    # The damage in its data, if any.
    corrupt: str = ""
    # While its server runs.
    state: int = 0
    members: tuple[str, ...] = ()
    arbitrators: tuple[str, ...] = ()
    writer: str = ""
    read_only: bool = False
    # Why the others must not rely on it; a change that it has long been applying; unsafe tables (`survey.py`).
    trouble: str = ""
    applying: str = ""
    tables: UnsafeTables = NO_TABLES
    drift: Drift | None = None
    # The folders in which repairs have kept old data.
    quarantines: tuple[str, ...] = ()
    # While it waits for the others. ``note`` has the fields of its `LastView`.
    note: tuple[str, str, frozenset[str]] | None = None
    was_synced: bool = False
    without: frozenset[str] = frozenset()
    seed: SeedingProgress | None = None
    # While its server starts: how many starts have failed in a row, and when this one began (monotonic).
    failed: int = 0
    begun_s: float | None = None
    joiner_pid: int | None = None
    # The last restore that began on it. Then the `Restore.since` for which it has archived its binlog, repeated in
    # ``unarchived`` if that failed.
    restore: Restore | None = None
    handed_over: str | None = None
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
    """Return a record as JSON data without the fields that are None, because its readers test for keys."""
    data = record if isinstance(record, dict) else records.dump(record)
    return {
        key: dump_without_none(value) if isinstance(value, dict) else value
        for key, value in data.items()
        if value is not None
    }

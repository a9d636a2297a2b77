"""What a member tells of itself at ``/state``, and the restore journal that is part of it. Pure.

Members of two versions read each other's JSON during an apply, so no field is ever renamed.
"""

from dataclasses import dataclass
from typing import Any

from holdfast.host import records

from .decision import NO_CLUSTER, Answer, LastView

# The phases of a restore, in their order. `decision.RESTORES` comes after the first.
PREPARED, RESTORED, DONE = "prepared", "restored", "done"
# What a member tells in place of a phase when it cannot read its journal.
DAMAGED = "damaged"
# Why a member is busy whose server runs outside a primary component.
NO_QUORUM = "runs without a quorum"
# What a restore is called that gives a cluster its first data (`seed.py`).
SEED = "seed"


@dataclass(frozen=True, slots=True)
class RecoveryTarget:
    """Where a recovery ends: before transaction ``before``, else before the time ``at``, else with its history.

    ``folder``: where the backups are, if they are another site's.
    """

    history: str
    at: float = 0
    before: int = 0
    folder: str | None = None

    def wants(self, number: int, began: float) -> bool:
        """Tell whether a transaction is replayed."""
        return number < self.before if self.before else began < self.at if self.at else True


NO_TARGET = RecoveryTarget("")


@dataclass(frozen=True, slots=True)
class Restore:
    """One restore of the whole cluster. ``Restore()`` stands for none.

    - ``wanted``: the recovery target as the operator gave it. ``goal``, ``at``, ``what``: that target, its Unix
      time, and the statement that it precedes.
    - ``since``: when it was planned, which is also its name. ``until``: when it was done.
    - ``left``: the history that it ends. ``host``: who restores. ``former``: who has the last commit of that history.
    - ``past``: the restore before it. ``given_up``: the operator asks to roll it back.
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
class Seeding:
    """How far `seed.py` is: which backup it ``restores``, or why it has ``failed``."""

    restores: str | None = None
    failed: str | None = None


@dataclass(frozen=True, slots=True)
class Tables:
    """Some of the tables (``database.table``) that Galera does not replicate, and of those without a primary key."""

    unreplicated: tuple[str, ...] = ()
    keyless: tuple[str, ...] = ()


NO_TABLES = Tables()


@dataclass(frozen=True, slots=True)
class Drift:
    """How a server differs from the design, one phrase for each finding. ``error``: why that is not known now."""

    settings: tuple[str, ...] = ()
    accounts: tuple[str, ...] = ()
    error: str = ""


@dataclass(frozen=True, slots=True)
class MemberState:
    """How a member is; ``phase`` is "" when it gives no answer. See also `decision.Answer`, `roles.ServerStatus`."""

    phase: str = ""
    role: str = ""
    why: str = ""
    cluster: str = ""
    position: int = -1
    ended: frozenset[str] = frozenset()
    # What is damaged in its data.
    corrupt: str = ""
    # While its server runs.
    state: int = 0
    members: tuple[str, ...] = ()
    arbitrators: tuple[str, ...] = ()
    writer: str = ""
    read_only: bool = False
    # Why the others must not count on it; the change that it has long been at; see `survey.py`.
    trouble: str = ""
    applying: str = ""
    tables: Tables = NO_TABLES
    drift: Drift | None = None
    # The folders in which repairs have kept old data.
    quarantines: tuple[str, ...] = ()
    # While it waits for the others.
    note: tuple[str, str, frozenset[str]] | None = None
    was_synced: bool = False
    without: frozenset[str] = frozenset()
    seed: Seeding | None = None
    # While its server starts: how many starts have failed in a row, and when this one began (monotonic).
    failed: int = 0
    begun_s: float | None = None
    joiner_pid: int | None = None
    # The last restore that began on it, and the one for which it has archived its binlog; again if that failed.
    restore: Restore | None = None
    handed_over: str | None = None
    unarchived: str | None = None

    @property
    def answer(self) -> Answer:
        """What `decision.py` needs of it."""
        view, cluster = LastView(*self.note) if self.note else None, self.cluster or NO_CLUSTER
        return Answer(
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


def state_from(answer: Answer, seed: Seeding | None) -> MemberState:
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


def sparse(record: object) -> Any:
    """Return a record as JSON data without the fields that are None: its readers ask whether a key is there."""
    data = record if isinstance(record, dict) else records.dump(record)
    return {key: sparse(each) if isinstance(each, dict) else each for key, each in data.items() if each is not None}

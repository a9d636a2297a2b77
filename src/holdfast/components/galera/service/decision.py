"""Decide which member bootstraps a cluster that is down. Pure: each member decides alone, and all agree.

A member is *ready* when its server is stopped and waits to start. The data of a ready member does not change. So all
members see the same facts whenever they decide, and apply these rules:

1. The members of the last primary component can bootstrap without the others. Galera records that component on each
   member's disk before it accepts another change. If all members named in such a record are ready and have the same
   record, no later component can exist. Its quorum would have included one of them, who would then have a newer
   record. A record is ignored in three cases:

   - None of its members had applied all earlier changes. Galera also records a component that consists of joiners
     whose donor has left, or of members that lag behind a writer that has left.
   - It names only one member. That member's disk may be an old snapshot, and no other member can confirm it.
   - A member outside the record has newer data, which proves the record outdated.

2. Without such a record (a clean stop removes it) every member of the design must be ready.
3. Of the members that rule 1 or 2 selects, the one with the highest position bootstraps. Among equals it is the
   first in the order of the design that is not corrupt.

A missing member may have newer data, or still be running. The others wait for it, and only an operator can declare
it lost (``lost_members``).

In a point-in-time recovery one member restores the data, and all others wait for it. The restore ends the
cluster's history, which is the sequence of changes under one cluster UUID. Data of such a history is ignored
(``ended_histories``), and a member that has it gets a full state transfer (SST).
"""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, replace

RUNS, READY, BUSY, RESTORES = "runs", "ready", "busy", "restores"
# The cluster UUID of a server that has never been in a cluster.
NO_CLUSTER = "00000000-0000-0000-0000-000000000000"
# How long a joiner waits without a donor before it is restarted. `STRANDED_S` applies while another member is waiting
# to bootstrap. Otherwise `NO_DONOR_S` applies, which is long: the donor may merely be slow to answer, and a restart
# would abort a transfer that takes hours.
STRANDED_S, NO_DONOR_S = 15.0, 120.0


@dataclass(frozen=True, slots=True)
class LastView:
    """Galera's record of the last primary component.

    ``own_uuid`` and ``members`` are node UUIDs, which change whenever a server restarts.
    """

    own_uuid: str
    view_id: str
    members: frozenset[str]


@dataclass(frozen=True, slots=True)
class BootstrapState:
    """The part of a member's state on which the decision rests.

    - ``phase``: it `RUNS` in the cluster; it is stopped and `READY` to start; it `RESTORES` a backup for the whole
      cluster; or it is `BUSY` otherwise.
    - ``cluster`` and ``position``: the UUID of its history, and how many changes of that history it has.
    - ``last_view``: its record of the last primary component; None after a clean stop.
    - ``lost_members``: the members that an operator has declared lost on this host.
    - ``reason``: why it is busy or waiting.
    - ``ended_histories``: the histories that a restore has ended, whose data is ignored.
    - ``was_synced``: it is known to have had all changes during ``last_view``.
    - ``damage``: a description of the corruption in its data, or "".
    """

    phase: str
    cluster: str = NO_CLUSTER
    position: int = -1
    last_view: LastView | None = None
    lost_members: frozenset[str] = frozenset()
    reason: str = ""
    ended_histories: frozenset[str] = frozenset()
    was_synced: bool = False
    damage: str = ""

    @property
    def is_empty(self) -> bool:
        """Whether the member has no data of any cluster."""
        return self.cluster == NO_CLUSTER


@dataclass(frozen=True, slots=True)
class Decision:
    """A member's next action, and the reason for it.

    The ``action`` is to "join" a running cluster, to "start" a new one, to "wait", or to "forget" the member's record
    of the last primary component.
    """

    action: str
    reason: str


def decide(host: str, member_names: Iterable[str], answers: Mapping[str, BootstrapState]) -> Decision:
    """Return the next action of the ready member on ``host``.

    ``member_names`` lists all members in the order of the design. ``answers`` has the state of each member that
    answered, including the one on ``host``.
    """
    names, original_answers, answers = tuple(member_names), answers, discount_ended_histories(answers)
    if restoring := [name for name in names if name in answers and answers[name].phase == RESTORES]:
        return Decision("wait", f"waits for {restoring[0]}, which is restoring a backup")
    if running := [name for name in names if name in answers and answers[name].phase == RUNS]:
        return Decision("join", f"{', '.join(running)} runs the cluster")
    ready = {name: answers[name] for name in names if name in answers and answers[name].phase == READY}
    last_primary = find_last_primary(ready)
    if not last_primary and (missing := describe_missing(names, answers)):
        return Decision("wait", f"waits for {'; '.join(missing)}")
    candidates = {name: answer for name, answer in ready.items() if name in last_primary or not last_primary}
    if len({answer.cluster for answer in candidates.values() if not answer.is_empty}) > 1:
        clusters = ", ".join(f"{name} {answer.cluster}" for name, answer in candidates.items() if not answer.is_empty)
        return Decision("wait", f"waits for an operator: the members have data of different clusters ({clusters})")
    bootstrapper = find_newest(names, candidates)
    outdated = [name for name in names if name in candidates and not original_answers[name].is_empty]
    if candidates[bootstrapper].is_empty and outdated:
        return Decision(
            "wait", f"waits for the restored data: {', '.join(outdated)} only have data from before the restore"
        )
    if bootstrapper == host:
        # If a ready member has newer data, this member's record of the last primary component is outdated. Only the
        # member that would bootstrap may discard its record. Otherwise one member could apply rule 1 and another
        # rule 2, and both could bootstrap.
        for name, other in ready.items():
            if other.cluster == ready[host].cluster and other.position > ready[host].position:
                return Decision("forget", f"{name} has newer data than the last primary component on this disk")
        return Decision("start", _explain_choice(host, candidates))
    return Decision(
        "wait", f"waits for {bootstrapper}, which bootstraps the cluster: {_explain_choice(bootstrapper, candidates)}"
    )


def discount_ended_histories(answers: Mapping[str, BootstrapState]) -> Mapping[str, BootstrapState]:
    """Return the answers, with data of a history that a restore has ended treated as no data."""
    ended = ended_histories(answers.values())
    return {name: _without_data(answer) if answer.cluster in ended else answer for name, answer in answers.items()}


def ended_histories(answers: Iterable[BootstrapState]) -> frozenset[str]:
    """Return the histories that were ended by a restore."""
    return frozenset(name for answer in answers for name in answer.ended_histories)


def _without_data(answer: BootstrapState) -> BootstrapState:
    if answer.phase == RUNS:
        return replace(answer, phase=BUSY, reason="still runs with data from before a restore")
    return replace(answer, cluster=NO_CLUSTER, position=-1, last_view=None)


def find_last_primary(ready: Mapping[str, BootstrapState]) -> frozenset[str]:
    """Return the members of the last primary component if all are ready and one was synced, else an empty set."""
    for answer in (candidate for candidate in ready.values() if candidate.was_synced and not candidate.is_empty):
        same_view = {
            other.last_view.own_uuid: name
            for name, other in ready.items()
            if other.last_view and _is_same_view(other.last_view, answer.last_view)
        }
        if answer.last_view and len(same_view) > 1 and same_view.keys() == answer.last_view.members:
            return frozenset(same_view.values())
    return frozenset()


def _is_same_view(view: LastView, other: LastView | None) -> bool:
    return other is not None and (view.view_id, view.members) == (other.view_id, other.members)


def describe_missing(member_names: Iterable[str], answers: Mapping[str, BootstrapState]) -> list[str]:
    """Describe each member that a start must wait for. Only a member that does not answer can count as lost."""
    lost = frozenset(name for answer in answers.values() for name in answer.lost_members)
    silent = [f"{name}, which does not answer" for name in member_names if name not in answers and name not in lost]
    busy = [
        f"{name}, which {answers[name].reason or 'is not ready to start'}"
        for name in member_names
        if name in answers and answers[name].phase != READY
    ]
    return silent + busy


def find_newest(member_names: Iterable[str], answers: Mapping[str, BootstrapState]) -> str:
    """Return the member with the newest data; among equals, the first one listed. Members without data come last."""
    present = [name for name in member_names if name in answers]
    # A corrupt member with later commits still wins. The others get those commits by an incremental transfer (IST),
    # which reads no damaged page.
    return min(
        present, key=lambda name: (answers[name].is_empty, -answers[name].position, bool(answers[name].damage))
    )


def _explain_choice(name: str, ready: Mapping[str, BootstrapState]) -> str:
    if ready[name].is_empty:
        return "no member has data yet"
    others = ", ".join(f"{other} has {answer.position}" for other, answer in ready.items() if other != name)
    return f"it has the newest data (position {ready[name].position}; {others or 'no other member is needed'})"


def is_stranded(phases: Collection[str], no_donor_s: float) -> bool:
    """Return whether a joiner waits for a state transfer although no donor is left. Galera would wait forever.

    ``phases`` are the phases of the other members that answer. ``no_donor_s`` is the time since any member last
    reported `RUNS`.
    """
    return no_donor_s > (STRANDED_S if READY in phases else NO_DONOR_S)


def read_last_view(text: str) -> LastView | None:
    """Parse Galera's file ``gvwstate.dat``. Returns None if it is incomplete."""
    lines = [line.split() for line in text.splitlines()]
    fields = {line[0]: " ".join(line[1:]) for line in lines if len(line) > 1}
    members = frozenset(line[1] for line in lines if len(line) > 1 and line[0] == "member:")
    if not {"my_uuid:", "view_id:"} <= fields.keys() or ["#vwend"] not in lines or fields["my_uuid:"] not in members:
        return None
    return LastView(fields["my_uuid:"], fields["view_id:"], members)

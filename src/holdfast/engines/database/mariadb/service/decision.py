"""Decide which member bootstraps a cluster that is down. Each member decides alone, and all reach the same result.

A member is *ready* when its server is stopped and waits to start. The data of a ready member does not change. So all
members see the same facts whenever they decide, and apply the rules below. The *primary component* is Galera's term
for the group of members that has a quorum.

1. The members of the last primary component can bootstrap without the others. Galera records that component on each
   member's disk before it accepts another change. If all members named in such a record are ready and have the same
   record, no later component can exist. Its quorum would have included one of them, who would then have a newer
   record. A record is ignored in three cases:

   - None of its members had applied all earlier changes. This happens if the donor leaves while the others are
     joining, or if the writer leaves while the others lag behind.
   - It names only one member. That member's disk may be an old snapshot, and no other member can confirm it.
   - A member outside the record has newer data, which proves the record outdated.

2. Without such a record (a clean stop removes it) every configured member must be ready.
3. Of the members that rule 1 or 2 selects, the one with the highest position bootstraps. In a tie, a member that is
   not corrupt is preferred, and then the one listed first in the configuration.

A missing member may have newer data, or still be running. The others wait for it, and only an operator can declare
it lost (``lost_members``).

In a point-in-time recovery one member restores the data, and all others wait for it. The restore ends the
cluster's history, which is the sequence of changes under one cluster UUID. Data of such a history is ignored
(``ended_histories``), and a member that has it gets a full state transfer (SST).
"""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, replace

from .state import NO_CLUSTER, LastView, MemberState

# The phases of a member. It `RUNS` in the cluster, or is stopped and `READY` to start, or is `RESTORING` a backup for
# the whole cluster. In any other case it is `BUSY`.
RUNS, READY, BUSY, RESTORING = "runs", "ready", "busy", "restores"
# A joining member is restarted if it has had no donor for its state transfer for too long. The limit is `STRANDED_S`
# while another member is waiting to bootstrap. Otherwise it is `NO_DONOR_S`, which is long: the donor may merely be
# slow to answer, and a restart would abort a transfer that takes hours.
STRANDED_S, NO_DONOR_S = 15.0, 120.0


@dataclass(frozen=True, slots=True)
class Decision:
    """A member's next action, and the reason for it.

    The ``action`` is to "join" a running cluster, to "start" a new one, to "wait", or to "forget" the member's record
    of the last primary component.
    """

    action: str
    reason: str


def decide(host: str, member_names: Iterable[str], answers: Mapping[str, MemberState]) -> Decision:
    """Return the next action of the ready member on ``host``.

    ``member_names`` lists all members in their configured order. ``answers`` has the state of each member that
    answered, including the one on ``host``.
    """
    names = tuple(member_names)
    original_answers = answers
    answers = ignore_obsolete_data(original_answers)
    if restoring := [name for name in names if name in answers and answers[name].phase == RESTORING]:
        return Decision("wait", f"waits for {restoring[0]}, which is restoring a backup")
    if running := [name for name in names if name in answers and answers[name].phase == RUNS]:
        return Decision("join", f"the cluster is running on {', '.join(running)}")
    ready = {name: answers[name] for name in names if name in answers and answers[name].phase == READY}
    last_primary = find_last_primary(ready)
    if not last_primary and (missing := describe_missing(names, answers)):
        return Decision("wait", f"waits for {'; '.join(missing)}")
    candidates = {name: answer for name, answer in ready.items() if name in last_primary or not last_primary}
    if len({answer.cluster for answer in candidates.values() if not answer.is_empty}) > 1:
        clusters = ", ".join(f"{name} {answer.cluster}" for name, answer in candidates.items() if not answer.is_empty)
        return Decision("wait", f"waits for an operator: the members have data of different clusters ({clusters})")
    bootstrapper = find_newest(names, candidates)
    stale_hosts = [name for name in names if name in candidates and not original_answers[name].is_empty]
    if candidates[bootstrapper].is_empty and stale_hosts:
        return Decision(
            "wait", f"waits for the restored data: {', '.join(stale_hosts)} only have data from before the restore"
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


def ignore_obsolete_data(answers: Mapping[str, MemberState]) -> Mapping[str, MemberState]:
    """Return the answers, treating a member as empty if its data belongs to an ended history."""
    ended = ended_histories(answers.values())
    return {name: _without_data(answer) if answer.cluster in ended else answer for name, answer in answers.items()}


def ended_histories(answers: Iterable[MemberState]) -> frozenset[str]:
    """Return the histories that were ended by a restore."""
    return frozenset(history for answer in answers for history in answer.ended_histories)


def _without_data(answer: MemberState) -> MemberState:
    if answer.phase == RUNS:
        return replace(answer, phase=BUSY, reason="still runs with data from before a restore")
    return replace(answer, cluster=NO_CLUSTER, position=-1, last_view=None)


def find_last_primary(ready: Mapping[str, MemberState]) -> frozenset[str]:
    """Return the members of the last primary component if all are ready and one was synced, else an empty set."""
    views = {name: answer.last_view for name, answer in ready.items() if answer.last_view}
    for name, (_, view_id, member_uuids) in views.items():
        names_by_uuid = {
            uuid: other
            for other, (uuid, other_view_id, other_members) in views.items()
            if (other_view_id, other_members) == (view_id, member_uuids)
        }
        had_all_changes = ready[name].was_synced and not ready[name].is_empty
        if had_all_changes and len(member_uuids) > 1 and names_by_uuid.keys() == member_uuids:
            return frozenset(names_by_uuid.values())
    return frozenset()


def describe_missing(member_names: Iterable[str], answers: Mapping[str, MemberState]) -> list[str]:
    """Describe each member that a bootstrap must wait for. Only a member that does not answer can count as lost."""
    lost = frozenset(name for answer in answers.values() for name in answer.lost_members)
    silent = [f"{name}, which does not answer" for name in member_names if name not in answers and name not in lost]
    busy = [
        f"{name}, which {answers[name].reason or 'is not ready to start'}"
        for name in member_names
        if name in answers and answers[name].phase != READY
    ]
    return silent + busy


def find_newest(member_names: Iterable[str], answers: Mapping[str, MemberState]) -> str:
    """Return the member with the newest data; among equals, the first one listed. Members without data come last."""
    present = [name for name in member_names if name in answers]
    # A corrupt member with later commits still wins. The others get those commits by an incremental transfer (IST),
    # which reads no damaged page.
    return min(
        present, key=lambda name: (answers[name].is_empty, -answers[name].position, bool(answers[name].damage))
    )


def _explain_choice(name: str, ready: Mapping[str, MemberState]) -> str:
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


def parse_last_view(text: str) -> LastView | None:
    """Parse Galera's file ``gvwstate.dat``. Returns None if it is incomplete."""
    lines = [line.split() for line in text.splitlines()]
    fields = {line[0]: " ".join(line[1:]) for line in lines if len(line) > 1}
    members = frozenset(line[1] for line in lines if len(line) > 1 and line[0] == "member:")
    if not {"my_uuid:", "view_id:"} <= fields.keys() or ["#vwend"] not in lines or fields["my_uuid:"] not in members:
        return None
    return fields["my_uuid:"], fields["view_id:"], members

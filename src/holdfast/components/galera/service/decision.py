"""Which member bootstraps a cluster that is down. Pure: each decides by itself, and all reach the same result.

A member that does not run does not change. So all have the same facts, whenever they decide, and one rule:

1. The members of the last primary component can bootstrap without the others. Galera records that component on each
   member's disk before it takes another change. When all members that such a record names are ready and have the same
   record, nobody else can have gone on after them: that would have taken one of them. One of them must also have
   applied all earlier changes: Galera records a component of joiners just the same, whose donor has left with the
   data, and one of members that lag behind a writer that has left. A record that names one member counts for
   nothing: that disk may be an old snapshot, and nobody can confirm it. So does one that a newer member disproves.
2. Without such a record (a clean stop removes it) every member of the design must be ready.
3. Of these, the one with the highest position bootstraps; among equals, the first in order that is not corrupt.

A missing member may have newer data, or still run. The others wait for it, and only a person can declare it lost
(``without``).

In a point-in-time recovery one member restores the data, and all wait for it. From then on their former history
counts for nothing (``ended``): whoever has data of it gets a full state transfer (SST).
"""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, replace

RUNS, READY, BUSY, RESTORES = "runs", "ready", "busy", "restores"
# The position of a server that has never been in a cluster.
NO_CLUSTER = "00000000-0000-0000-0000-000000000000"
# How long a joiner goes on without a donor: while another member waits for it, and while none does. A donor that is
# only slow to answer must not cost a transfer of hours.
STRANDED_S, UNHEARD_S = 15.0, 120.0


@dataclass(frozen=True, slots=True)
class LastView:
    """Galera's record of the last primary component. ``own`` and ``members`` are UUIDs, which last for one run."""

    own: str
    view: str
    members: frozenset[str]


@dataclass(frozen=True, slots=True)
class Answer:
    """What a member says of itself.

    - ``phase``: it `RUNS` in the cluster; it is `READY` to start, and does not run; it `RESTORES` a backup
      for all; or it is `BUSY` otherwise.
    - ``cluster`` and ``position``: the name of its cluster's history, and how many changes of that it has.
    - ``last_view``: who was there last, None after a clean stop.
    - ``without``: whom a person has declared lost there. ``why``: what it is busy with.
    - ``ended``: clusters whose data count for nothing, since a restore has left them.
    - ``was_synced``: it is known to have had all changes while ``last_view`` held.
    - ``corrupt``: what is damaged in its data, if anything.
    """

    phase: str
    cluster: str = NO_CLUSTER
    position: int = -1
    last_view: LastView | None = None
    without: frozenset[str] = frozenset()
    why: str = ""
    ended: frozenset[str] = frozenset()
    was_synced: bool = False
    corrupt: str = ""

    @property
    def is_empty(self) -> bool:
        """Whether it has no data of any cluster."""
        return self.cluster == NO_CLUSTER


@dataclass(frozen=True, slots=True)
class Decision:
    """What a member does now: ``join`` the cluster, ``start`` one, ``wait``, or ``forget`` its last view; and why."""

    act: str
    why: str


def decide(own: str, order: Iterable[str], answers: Mapping[str, Answer]) -> Decision:
    """Return what a member does that is ready. ``answers``: of all members that gave one, its own among them."""
    names, told, answers = tuple(order), answers, valid(answers)
    if restoring := [name for name in names if name in answers and answers[name].phase == RESTORES]:
        return Decision("wait", f"waits for {restoring[0]}, which is restoring a backup")
    if running := [name for name in names if name in answers and answers[name].phase == RUNS]:
        return Decision("join", f"{', '.join(running)} runs the cluster")
    ready = {name: answers[name] for name in names if name in answers and answers[name].phase == READY}
    last = last_together(ready)
    if not last and (missing := missed(names, answers)):
        return Decision("wait", f"waits for {'; '.join(missing)}")
    chosen = {name: each for name, each in ready.items() if name in last or not last}
    if len({each.cluster for each in chosen.values() if not each.is_empty}) > 1:
        of = ", ".join(f"{name} {each.cluster}" for name, each in chosen.items() if not each.is_empty)
        return Decision("wait", f"waits for a person: the members have data of different clusters ({of})")
    first = newest(names, chosen)
    if chosen[first].is_empty and (left := [name for name in names if name in chosen and not told[name].is_empty]):
        return Decision(
            "wait", f"waits for the restored data: {', '.join(left)} only have data from before the restore"
        )
    if first == own:
        # Only the member that would bootstrap gives the record up. Otherwise two could decide by different rules.
        for name, other in ready.items():
            if other.cluster == ready[own].cluster and other.position > ready[own].position:
                return Decision("forget", f"{name} has newer data than the last primary component on this disk")
        return Decision("start", _reason(own, chosen))
    return Decision("wait", f"waits for {first}, which bootstraps the cluster: {_reason(first, chosen)}")


def valid(answers: Mapping[str, Answer]) -> Mapping[str, Answer]:
    """Return the answers as they count: data of a history that a restore has ended are none."""
    ended = ended_by(answers.values())
    return {name: _without_data(each) if each.cluster in ended else each for name, each in answers.items()}


def ended_by(answers: Iterable[Answer]) -> frozenset[str]:
    """Return the histories that were ended by a restore."""
    return frozenset(name for each in answers for name in each.ended)


def _without_data(answer: Answer) -> Answer:
    if answer.phase == RUNS:
        return replace(answer, phase=BUSY, why="still runs with data from before a restore")
    return replace(answer, cluster=NO_CLUSTER, position=-1, last_view=None)


def last_together(ready: Mapping[str, Answer]) -> frozenset[str]:
    """Return the members of the last primary component, if all are ready and one has its data; else nobody."""
    for answer in (each for each in ready.values() if each.was_synced and not each.is_empty):
        same = {
            each.last_view.own: name
            for name, each in ready.items()
            if each.last_view and _same(each.last_view, answer.last_view)
        }
        if answer.last_view and len(same) > 1 and same.keys() == answer.last_view.members:
            return frozenset(same.values())
    return frozenset()


def _same(one: LastView, other: LastView | None) -> bool:
    return other is not None and (one.view, one.members) == (other.view, other.members)


def missed(order: Iterable[str], answers: Mapping[str, Answer]) -> list[str]:
    """Return for whom a start has to wait, each with the reason. Only who gives no answer can be gone for good."""
    gone = frozenset(name for each in answers.values() for name in each.without)
    silent = [f"{name}, which does not answer" for name in order if name not in answers and name not in gone]
    busy = [
        f"{name}, which {answers[name].why or 'is not ready to start'}"
        for name in order
        if name in answers and answers[name].phase != READY
    ]
    return silent + busy


def newest(order: Iterable[str], answers: Mapping[str, Answer]) -> str:
    """Return the member with the newest data, the first of them in order; one without data comes last."""
    present = [name for name in order if name in answers]
    # A corrupt member with later commits still goes first: the others get them by IST, which reads no page.
    return min(
        present, key=lambda name: (answers[name].is_empty, -answers[name].position, bool(answers[name].corrupt))
    )


def _reason(name: str, ready: Mapping[str, Answer]) -> str:
    if ready[name].is_empty:
        return "nobody has data yet"
    others = ", ".join(f"{other} {each.position}" for other, each in ready.items() if other != name)
    return f"its data are the newest (position {ready[name].position}; {others or 'nobody else is needed'})"


def is_stranded(phases: Collection[str], unheard_s: float) -> bool:
    """Tell whether a joiner waits for a state transfer that nobody is left to give. Galera would wait for ever.

    ``phases``: of the other members that answer. ``unheard_s``: how long none of them has said that it `RUNS`.
    """
    return unheard_s > (STRANDED_S if READY in phases else UNHEARD_S)


def read_last_view(text: str) -> LastView | None:
    """Read Galera's file ``gvwstate.dat``; None when it is not whole."""
    lines = [line.split() for line in text.splitlines()]
    words = {line[0]: " ".join(line[1:]) for line in lines if len(line) > 1}
    members = frozenset(line[1] for line in lines if len(line) > 1 and line[0] == "member:")
    if not {"my_uuid:", "view_id:"} <= words.keys() or ["#vwend"] not in lines or words["my_uuid:"] not in members:
        return None
    return LastView(words["my_uuid:"], words["view_id:"], members)

"""Whether a host may leave, and whether it is back. Pure: each function returns its objections, none for yes."""

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace

from holdfast.model.probes import State
from holdfast.model.progress import Progress
from holdfast.model.updates import Turn


@dataclass(frozen=True, slots=True)
class MemberHealth:
    """How a member is; see `Reading`. ``standby``: its leader can rely on it.

    ``application``: its name, if it is one. ``suspects``: the versions since whose installation that has fallen sick.
    """

    component: str
    host: str
    vital: bool
    state: str
    reason: str = ""
    leads: bool = False
    standby: bool = False
    lasting: bool = False
    busy: Mapping[str, float] = field(default_factory=dict)
    application: str = ""
    suspects: Sequence[str] = ()
    minor: Sequence[str] = ()
    work: Progress | None = None

    @property
    def name(self) -> str:
        """The member's name."""
        return f"{self.component}@{self.host}"

    @property
    def complaint(self) -> str:
        """Its name, and what is wrong with it."""
        way = f" (to go on regardless, add --despite {self.application} to holdfast patch)"
        return f"{self.name}: {self.reason or self.state}{way if self.application else ''}"

    @property
    def works(self) -> bool:
        """Whether it is known to serve."""
        return self.state in (State.OK, State.DEGRADED)

    @property
    def faults(self) -> list[str]:
        """What a turn has to excuse while it is sick: each of its ``minor`` units, or else the whole member."""
        return [f"{self.name} {unit}" for unit in self.minor] or [self.name]

    def is_excused(self, turn: Turn) -> bool:
        """Whether it is no worse than a turn allows."""
        known = self.name in turn.excused or all(each in turn.excused for each in self.faults)
        return known or (self.works and self.application in turn.ailing)


@dataclass(frozen=True, slots=True)
class ClusterHealth:
    """The cluster as ``host`` sees it. ``silent``: why hosts gave no answer.

    Other hosts that are being patched (``patching``), whose turn has ``failed``, and hosts ``locked`` by an operator.
    ``rejected``: versions from which a host was rolled back.
    """

    host: str
    members: Sequence[MemberHealth]
    silent: Sequence[str] = ()
    patching: Sequence[str] = ()
    failed: Sequence[str] = ()
    locked: Sequence[str] = ()
    rejected: frozenset[str] = frozenset()

    @property
    def sick(self) -> list[MemberHealth]:
        """The members that are not healthy."""
        return [each for each in self.members if each.state != State.OK]

    @property
    def ailing(self) -> tuple[str, ...]:
        """The applications that are sick on some host."""
        return tuple(sorted({each.application for each in self.sick if each.application}))

    @property
    def standbys(self) -> Counter[str]:
        """By component, how many members its leader can rely on."""
        return Counter(each.component for each in self.members if each.standby)


def against_beginning(
    view: ClusterHealth, scheduled: bool, despite: Collection[str] = (), versions: Collection[str] = ()
) -> list[str]:
    """A turn begins only when all that applications depend on is healthy, and nobody else is at work.

    A sick application objects only if it has something to lose here: by the restart, or by the ``versions`` to come.
    """
    return [
        *_absent(view),
        *(f"patching has stopped at {host}" for host in view.failed),
        *(["an operator is changing the cluster"] if scheduled and view.locked else []),
        *(each.complaint for each in view.sick if each.vital and not each.application),
        *_last_server(view, despite),
        *(
            f"since the same update, {each.complaint}"
            for each in _at_stake(view, despite)
            if any(version in versions for version in each.suspects)
        ),
    ]


def against_leaving(view: ClusterHealth, despite: Collection[str] = ()) -> list[str]:
    """A host that may be broken itself can leave, unless it still does work that another host has stopped doing."""
    # What is unknown here may be the last one that works.
    own = [each for each in view.members if each.host == view.host and each.vital]
    here = {each.component for each in own if each.works or each.state == State.UNKNOWN}
    idle = (each for each in view.sick if each.host != view.host and not each.works and not each.application)
    return [
        *_absent(view),
        *(each.complaint for each in idle if each.component in here),
        *_last_server(view, despite),
    ]


def _at_stake(view: ClusterHealth, despite: Collection[str]) -> list[MemberHealth]:
    """Return the other hosts' members of the applications that work on this host."""
    here = {each.application for each in view.members if each.host == view.host and each.works} - {"", *despite}
    return [each for each in view.members if each.host != view.host and each.application in here]


def _last_server(view: ClusterHealth, despite: Collection[str]) -> list[str]:
    others = _at_stake(view, despite)
    served = {each.application for each in others if each.works}
    idle = (each for each in others if each.application not in served)
    return [f"only {view.host} still serves {each.application}; {each.complaint}" for each in idle]


def against_ending(view: ClusterHealth, turn: Turn) -> list[str]:
    """A turn ends when its host and all that customers depend on are as healthy as before, with as many standbys."""
    sick = (each for each in view.sick if (each.vital or each.host == view.host) and not each.is_excused(turn))
    return [*view.silent, *(each.complaint for each in sick), *missing_standbys(view, turn.standbys)]


def missing_standbys(view: ClusterHealth, wanted: Mapping[str, int]) -> list[str]:
    """A replica is healthy before commits may wait for it: taking another one away then would stop writes."""
    have = view.standbys
    return [f"{name} has {have[name]} of {count} standbys" for name, count in wanted.items() if have[name] < count]


def running_jobs(view: ClusterHealth, waited_s: float) -> list[str]:
    """What a restart of this host would cut off, for as long as each may take."""
    own = (each for each in view.members if each.host == view.host)
    return [f"{what} is running" for each in own for what, timeout_s in each.busy.items() if timeout_s > waited_s]


def excused(view: ClusterHealth, last: Turn, back: bool = False, despite: Collection[str] = ()) -> tuple[str, ...]:
    """Return the members and units whose sickness is not the fault of this host's updates, or does not count."""

    def blameless(each: MemberHealth) -> bool:
        own = each.host == view.host
        if last.unfinished:
            return not own and each.state == State.DOWN
        # In a rollback, what is down or hangs here is what has to come back.
        if each.application:
            return not each.works and (not (back and own) or each.name in last.excused)
        return not (own and each.vital and each.state in (State.DOWN, State.UNKNOWN))

    return (
        *(last.excused if last.unfinished else ()),
        *(fault for each in view.sick if blameless(each) for fault in each.faults),
        *(each.name for each in view.members if each.application in despite),
    )


def with_suspects(members: Sequence[MemberHealth], last: Turn) -> list[MemberHealth]:
    """Return a host's members with their ``suspects``: an update may do its harm after the turn has ended."""
    versions = () if last.back else tuple(each.pinned for each in last.updates)
    worse = [each for each in members if each.application and each.state != State.OK and not each.is_excused(last)]
    return [replace(each, suspects=versions) if each in worse else each for each in members]


def _absent(view: ClusterHealth) -> list[str]:
    return [*view.silent, *(f"{host} is being patched" for host in view.patching)]

"""Whether a host may leave, and whether it is back. Pure: each function returns its objections, none for yes."""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from holdfast.model.probes import State
from holdfast.model.updates import Turn


@dataclass(frozen=True, slots=True)
class MemberHealth:
    """How a member is; see `Reading`. ``standby``: its leader can rely on it."""

    component: str
    host: str
    vital: bool
    state: str
    reason: str = ""
    leads: bool = False
    standby: bool = False
    lasting: bool = False
    busy: Mapping[str, float] = field(default_factory=dict)

    @property
    def name(self) -> str:
        """The member's name."""
        return f"{self.component}@{self.host}"

    @property
    def complaint(self) -> str:
        """Its name, and what is wrong with it."""
        return f"{self.name}: {self.reason or self.state}"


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
    def standbys(self) -> Counter[str]:
        """By component, how many members its leader can rely on."""
        return Counter(each.component for each in self.members if each.standby)


def against_beginning(view: ClusterHealth, scheduled: bool) -> list[str]:
    """A turn begins only when all that customers depend on is healthy, and nobody else is at work."""
    return [
        *_absent(view),
        *(f"patching has stopped at {host}" for host in view.failed),
        *(["an operator is changing the cluster"] if scheduled and view.locked else []),
        *(each.complaint for each in view.sick if each.vital),
    ]


def against_leaving(view: ClusterHealth) -> list[str]:
    """A host that may be broken itself can leave, unless it still does work that another host has stopped doing."""
    working = [each for each in view.members if each.state in (State.OK, State.DEGRADED)]
    # What is unknown here may be the last one that works.
    own = [each for each in view.members if each.host == view.host and each.vital]
    here = {each.component for each in own if each in working or each.state == State.UNKNOWN}
    idle = (each for each in view.sick if each.host != view.host and each not in working)
    return [*_absent(view), *(each.complaint for each in idle if each.component in here)]


def against_ending(view: ClusterHealth, turn: Turn) -> list[str]:
    """A turn ends when its host and all that customers depend on are as healthy as before, with as many standbys."""
    sick = (each for each in view.sick if (each.vital or each.host == view.host) and each.name not in turn.excused)
    return [*view.silent, *(each.complaint for each in sick), *missing_standbys(view, turn.standbys)]


def missing_standbys(view: ClusterHealth, wanted: Mapping[str, int]) -> list[str]:
    """A replica is healthy before commits may wait for it: taking another one away then would stop writes."""
    have = view.standbys
    return [f"{name} has {have[name]} of {count} standbys" for name, count in wanted.items() if have[name] < count]


def running_jobs(view: ClusterHealth, waited_s: float) -> list[str]:
    """What a restart of this host would cut off, for as long as each may take."""
    own = (each for each in view.members if each.host == view.host)
    return [f"{what} is running" for each in own for what, timeout_s in each.busy.items() if timeout_s > waited_s]


def excused(view: ClusterHealth, last: Turn) -> tuple[str, ...]:
    """Return the members whose sickness is not the fault of this host's updates."""
    if last.unfinished:
        return (
            *last.excused,
            *(each.name for each in view.sick if each.host != view.host and each.state == State.DOWN),
        )
    # In a rollback, what is down or hangs here is what has to come back.
    gone = (State.DOWN, State.UNKNOWN)
    return tuple(
        each.name for each in view.sick if not (each.host == view.host and each.vital and each.state in gone)
    )


def _absent(view: ClusterHealth) -> list[str]:
    return [*view.silent, *(f"{host} is being patched" for host in view.patching)]

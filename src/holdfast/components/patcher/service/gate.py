"""Decide whether a host may leave service, and whether it is back. No I/O; an empty list of objections means yes."""

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace

from holdfast.model.probes import State
from holdfast.model.progress import Progress
from holdfast.model.updates import Turn


@dataclass(frozen=True, slots=True)
class MemberHealth:
    """The health of a member; see `Reading`. ``standby``: its leader can rely on it.

    ``application``: the application's name, if the member is one. ``suspects``: the package versions after whose
    installation that application became unhealthy.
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
    def problem(self) -> str:
        """The member's name and its problem, as a message."""
        hint = f" (to continue anyway, add --despite {self.application} to holdfast host patch)"
        return f"{self.name}: {self.reason or self.state}{hint if self.application else ''}"

    @property
    def is_serving(self) -> bool:
        """Whether the member is known to be serving."""
        return self.state in (State.OK, State.DEGRADED)

    @property
    def faults(self) -> list[str]:
        """The names that a turn must excuse if the member is unhealthy: its ``minor`` units, or else the member."""
        return [f"{self.name} {unit}" for unit in self.minor] or [self.name]

    def is_excused(self, turn: Turn) -> bool:
        """Return whether the member is no less healthy than ``turn`` allows."""
        is_listed = self.name in turn.excused or all(fault in turn.excused for fault in self.faults)
        return is_listed or (self.is_serving and self.application in turn.ailing)


@dataclass(frozen=True, slots=True)
class ClusterHealth:
    """The cluster's health as seen from ``host``. ``silent``: an error message for each host that did not answer.

    ``patching``, ``failed``: other hosts whose turn is in progress, or has failed. ``locked``: hosts locked by an
    operator. ``rejected``: package versions that some host has rolled back.
    """

    host: str
    members: Sequence[MemberHealth]
    silent: Sequence[str] = ()
    patching: Sequence[str] = ()
    failed: Sequence[str] = ()
    locked: Sequence[str] = ()
    rejected: frozenset[str] = frozenset()

    @property
    def unhealthy_members(self) -> list[MemberHealth]:
        """The members that are not healthy."""
        return [member for member in self.members if member.state != State.OK]

    @property
    def unhealthy_applications(self) -> tuple[str, ...]:
        """The applications that are unhealthy on some host."""
        return tuple(sorted({member.application for member in self.unhealthy_members if member.application}))

    @property
    def standbys(self) -> Counter[str]:
        """The number of standbys that the leader can rely on, by component."""
        return Counter(member.component for member in self.members if member.standby)


def objections_to_begin(
    view: ClusterHealth, scheduled: bool, despite: Collection[str] = (), versions: Collection[str] = ()
) -> list[str]:
    """Return objections to beginning a turn: vital members must be healthy, and no other change in progress.

    An unhealthy application objects only if the restart of this host, or the new ``versions``, would endanger it.
    """
    return [
        *_absent_hosts(view),
        *(f"patching has stopped at {host}" for host in view.failed),
        *(["an operator is changing the cluster"] if scheduled and view.locked else []),
        *(member.problem for member in view.unhealthy_members if member.vital and not member.application),
        *_last_server_objections(view, despite),
        *(
            f"since the same update, {member.problem}"
            for member in _remote_app_members(view, despite)
            if any(version in versions for version in member.suspects)
        ),
    ]


def objections_to_leave(view: ClusterHealth, despite: Collection[str] = ()) -> list[str]:
    """Return objections to draining this host. It may be broken itself, but must not cover for a failed member."""
    # A local member in an unknown state may be the last one that works.
    local_members = [member for member in view.members if member.host == view.host and member.vital]
    local_components = {
        member.component for member in local_members if member.is_serving or member.state == State.UNKNOWN
    }
    not_serving = (
        member
        for member in view.unhealthy_members
        if member.host != view.host and not member.is_serving and not member.application
    )
    return [
        *_absent_hosts(view),
        *(member.problem for member in not_serving if member.component in local_components),
        *_last_server_objections(view, despite),
    ]


def _remote_app_members(view: ClusterHealth, despite: Collection[str]) -> list[MemberHealth]:
    """Return the other hosts' members of the applications that work on this host."""
    local_applications = {
        member.application for member in view.members if member.host == view.host and member.is_serving
    } - {"", *despite}
    return [
        member for member in view.members if member.host != view.host and member.application in local_applications
    ]


def _last_server_objections(view: ClusterHealth, despite: Collection[str]) -> list[str]:
    others = _remote_app_members(view, despite)
    served = {member.application for member in others if member.is_serving}
    unserved = (member for member in others if member.application not in served)
    return [f"only {view.host} still serves {member.application}; {member.problem}" for member in unserved]


def objections_to_finish(view: ClusterHealth, turn: Turn) -> list[str]:
    """Return objections to ending a turn: local and vital members, and the standbys, must be as healthy as before."""
    sick = (
        member
        for member in view.unhealthy_members
        if (member.vital or member.host == view.host) and not member.is_excused(turn)
    )
    return [*view.silent, *(member.problem for member in sick), *missing_standbys(view, turn.standbys)]


def missing_standbys(view: ClusterHealth, required: Mapping[str, int]) -> list[str]:
    """Report missing standbys. A replica is healthy before it is synchronous; losing another then stops writes."""
    current = view.standbys
    return [
        f"{name} has {current[name]} of {count} standbys" for name, count in required.items() if current[name] < count
    ]


def running_jobs(view: ClusterHealth, waited_s: float) -> list[str]:
    """Report the local jobs that a restart would interrupt, each until ``waited_s`` reaches its timeout."""
    local_members = (member for member in view.members if member.host == view.host)
    return [
        f"{job} is running"
        for member in local_members
        for job, timeout_s in member.busy.items()
        if timeout_s > waited_s
    ]


def find_excused(
    view: ClusterHealth, last_turn: Turn, is_rollback: bool = False, despite: Collection[str] = ()
) -> tuple[str, ...]:
    """Return the members and units whose bad health is not caused by this host's updates, or is to be ignored."""

    def is_blameless(member: MemberHealth) -> bool:
        is_local = member.host == view.host
        if last_turn.unfinished:
            return not is_local and member.state == State.DOWN
        # A rollback must bring back the local members that are down or hung.
        if member.application:
            return not member.is_serving and (not (is_rollback and is_local) or member.name in last_turn.excused)
        return not (is_local and member.vital and member.state in (State.DOWN, State.UNKNOWN))

    return (
        *(last_turn.excused if last_turn.unfinished else ()),
        *(fault for member in view.unhealthy_members if is_blameless(member) for fault in member.faults),
        *(member.name for member in view.members if member.application in despite),
    )


def with_suspects(members: Sequence[MemberHealth], last_turn: Turn) -> list[MemberHealth]:
    """Fill in the ``suspects`` of a host's members: an update may cause harm after its turn has ended."""
    versions = () if last_turn.back else tuple(update.pinned for update in last_turn.updates)
    newly_sick = [
        member
        for member in members
        if member.application and member.state != State.OK and not member.is_excused(last_turn)
    ]
    return [replace(member, suspects=versions) if member in newly_sick else member for member in members]


def _absent_hosts(view: ClusterHealth) -> list[str]:
    return [*view.silent, *(f"{host} is being patched" for host in view.patching)]

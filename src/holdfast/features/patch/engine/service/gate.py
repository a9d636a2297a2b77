"""Decide whether a host may leave service for patching, and whether it is healthy again afterwards.

A *turn* is the patching of one host, from its first change until it is healthy again.

The functions do no I/O. Most return a list of objections, and an empty list means that patching may continue.
"""

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace

from holdfast.common.progress import Progress
from holdfast.common.stored_keys import stored_keys
from holdfast.core.contract.probes import State
from holdfast.features.patch.types import Turn


@stored_keys(
    is_leader="leads",
    is_standby="standby",
    suspect_versions="suspects",
    minor_units="minor",
    is_full_copy="lasting",
    progress="work",
)
@dataclass(frozen=True, slots=True)
class MemberHealth:
    """The health of a member (one component on one host). Fields not described below come from its `Reading`.

    - ``vital``: whether customers depend on the member.
    - ``is_leader``: whether it leads its component.
    - ``is_standby``: whether it is a replica that its leader can rely on.
    - ``application``: the application's name, if the member is one.
    - ``suspect_versions``: the package versions that may have made the application unhealthy; see `with_suspects`.
    - ``minor_units``: the member's failed units, if they are its only problem and customers do not need them.
    - ``progress``: how far the member has got while it recovers or catches up; see `Reading.gate_progress`.
    """

    component: str
    host: str
    vital: bool
    state: str
    reason: str = ""
    is_leader: bool = False
    is_standby: bool = False
    is_full_copy: bool = False
    application: str = ""
    suspect_versions: Sequence[str] = ()
    minor_units: Sequence[str] = ()
    progress: Progress | None = None
    lock_waits_s: Mapping[str, float] = field(default_factory=dict)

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
        """The names by which `Turn.ignored_members` lists this member's problems.

        If only minor units have failed, there is one name for each of them. Otherwise the member's name is used.
        """
        return [f"{self.name} {unit}" for unit in self.minor_units] or [self.name]

    def is_excused(self, turn: Turn) -> bool:
        """Return whether ``turn`` accepts the member's problem, so that the problem does not stop the patching."""
        is_listed = self.name in turn.ignored_members or all(fault in turn.ignored_members for fault in self.faults)
        return is_listed or (self.is_serving and self.application in turn.unhealthy_applications)


@dataclass(frozen=True, slots=True)
class ClusterHealth:
    """The cluster's health as seen from ``host``.

    - ``host_errors``: an error message for each host that did not answer.
    - ``patching_hosts``, ``failed_hosts``: the other hosts whose turn is in progress, or has failed.
    - ``locked_hosts``: the hosts that an operator has locked.
    - ``rejected_versions``: the package versions that some host has rolled back.
    """

    host: str
    members: Sequence[MemberHealth]
    host_errors: Sequence[str] = ()
    patching_hosts: Sequence[str] = ()
    failed_hosts: Sequence[str] = ()
    locked_hosts: Sequence[str] = ()
    rejected_versions: frozenset[str] = frozenset()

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
        return Counter(member.component for member in self.members if member.is_standby)


def objections_to_begin(
    health: ClusterHealth, scheduled: bool, ignored_apps: Collection[str] = (), versions: Collection[str] = ()
) -> list[str]:
    """Return objections to beginning a turn: vital members must be healthy, and no other change may be in progress.

    ``versions`` are the package versions that this host is about to install. An application that is unhealthy on
    another host is an objection in only two cases:

    - this host is the last one that serves the application;
    - the application became unhealthy after the other host installed one of ``versions``.
    """
    return [
        *_unavailable_host_objections(health),
        *(f"patching has stopped at {host}" for host in health.failed_hosts),
        *(["an operator is changing the cluster"] if scheduled and health.locked_hosts else []),
        *(member.problem for member in health.unhealthy_members if member.vital and not member.application),
        *_last_server_objections(health, ignored_apps),
        *(
            f"{member.application} became unhealthy after {member.host} installed the same update; {member.problem}"
            for member in _remote_app_members(health, ignored_apps)
            if any(version in versions for version in member.suspect_versions)
        ),
    ]


def objections_to_leave(health: ClusterHealth, ignored_apps: Collection[str] = ()) -> list[str]:
    """Return objections to taking this host out of service.

    This host's own bad health is no objection. But the host must stay in service if it runs a vital component that
    has failed on another host.
    """
    local_members = [member for member in health.members if member.host == health.host and member.vital]
    # A local member in an unknown state counts as serving, because it may be the last one that works.
    local_components = {
        member.component for member in local_members if member.is_serving or member.state == State.UNKNOWN
    }
    stopped_members = (
        member
        for member in health.unhealthy_members
        if member.host != health.host and not member.is_serving and not member.application
    )
    return [
        *_unavailable_host_objections(health),
        *(member.problem for member in stopped_members if member.component in local_components),
        *_last_server_objections(health, ignored_apps),
    ]


def _remote_app_members(health: ClusterHealth, ignored_apps: Collection[str]) -> list[MemberHealth]:
    """For each application that this host is serving, return its members on the other hosts."""
    serving_here = (member for member in health.members if member.host == health.host and member.is_serving)
    local_apps = {member.application for member in serving_here if member.application} - set(ignored_apps)
    return [member for member in health.members if member.host != health.host and member.application in local_apps]


def _last_server_objections(health: ClusterHealth, ignored_apps: Collection[str]) -> list[str]:
    remote_members = _remote_app_members(health, ignored_apps)
    served_apps = {member.application for member in remote_members if member.is_serving}
    stopped_members = (member for member in remote_members if member.application not in served_apps)
    return [f"only {health.host} still serves {member.application}; {member.problem}" for member in stopped_members]


def objections_to_finish(health: ClusterHealth, turn: Turn) -> list[str]:
    """Return objections to ending a turn.

    This host's members and all vital members must be as healthy as before the turn. Each leader must have as many
    standbys as before.
    """
    unhealthy_members = (
        member
        for member in health.unhealthy_members
        if (member.vital or member.host == health.host) and not member.is_excused(turn)
    )
    return [
        *health.host_errors,
        *(member.problem for member in unhealthy_members),
        *missing_standbys(health, turn.standby_counts),
    ]


def endangered_locks(health: ClusterHealth, earlier: Mapping[str, float]) -> dict[str, float]:
    """Return the members with locks on shared files that this host's restart would end, each with the time to wait.

    ``earlier`` is the last result. It still counts for a member that has not answered.
    """
    answered = {member.name: member.lock_waits_s for member in health.members if member.state != State.UNKNOWN}
    unconfirmed = {name: limit_s for name, limit_s in earlier.items() if name not in answered}
    return unconfirmed | {name: waits_s[health.host] for name, waits_s in answered.items() if health.host in waits_s}


def missing_standbys(health: ClusterHealth, required_counts: Mapping[str, int]) -> list[str]:
    """Report the components that have fewer standbys than required.

    Health alone is not enough: a replica is healthy before it is synchronous, and losing another replica during that
    time would stop writes.
    """
    current_counts = health.standbys
    return [
        f"{name} has {current_counts[name]} of {count} standbys"
        for name, count in required_counts.items()
        if current_counts[name] < count
    ]


def objections_to_migrate(health: ClusterHealth) -> list[str]:
    """Report this host's vital services that do not serve, as just after a boot. A migration may need any of them."""
    services = (member for member in health.members if member.host == health.host and not member.application)
    return [member.problem for member in services if member.vital and not member.is_serving]


def is_served_elsewhere(health: ClusterHealth, application: str) -> bool:
    """Return whether another host could take over an application's single workers and jobs."""
    remote_members = (member for member in health.members if member.host != health.host)
    return any(member.application == application and member.is_serving for member in remote_members)


def list_excused_members(
    health: ClusterHealth, last_turn: Turn, is_rollback: bool = False, ignored_apps: Collection[str] = ()
) -> tuple[str, ...]:
    """Return the members and units whose health the new turn ignores (`Turn.ignored_members`).

    The turn ignores problems that this host's updates have not caused, and all members of ``ignored_apps``.
    """

    def is_unrelated_to_updates(member: MemberHealth) -> bool:
        is_local = member.host == health.host
        if last_turn.unfinished:
            return not is_local and member.state == State.DOWN
        # A rollback must bring a local application back, unless it was already down before the update.
        if member.application:
            must_recover = is_rollback and is_local and member.name not in last_turn.ignored_members
            return not member.is_serving and not must_recover
        must_recover = is_local and member.vital and member.state in (State.DOWN, State.UNKNOWN)
        return not must_recover

    return (
        *(last_turn.ignored_members if last_turn.unfinished else ()),
        *(fault for member in health.unhealthy_members if is_unrelated_to_updates(member) for fault in member.faults),
        *(member.name for member in health.members if member.application in ignored_apps),
    )


def with_suspects(members: Sequence[MemberHealth], last_turn: Turn) -> list[MemberHealth]:
    """Return a host's members with their ``suspect_versions`` filled in.

    An update may cause problems only after its turn has ended. So if an application has become unhealthy since the
    host's last turn, the versions that were installed in that turn are suspect.
    """
    versions = () if last_turn.is_rollback else tuple(update.apt_argument for update in last_turn.updates)
    newly_unhealthy = [
        member
        for member in members
        if member.application and member.state != State.OK and not member.is_excused(last_turn)
    ]
    return [replace(member, suspect_versions=versions) if member in newly_unhealthy else member for member in members]


def _unavailable_host_objections(health: ClusterHealth) -> list[str]:
    return [*health.host_errors, *(f"{host} is being patched" for host in health.patching_hosts)]

"""Plan operations. An operation is a list of steps that change a running cluster, such as a switchover or restore."""

from collections.abc import Awaitable, Callable, Iterable, Mapping
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from math import inf

from holdfast.design.design import Design
from holdfast.model.backup import InspectableCopy
from holdfast.model.member import Member
from holdfast.model.probes import Reading, State
from holdfast.model.restore import RecoveryTarget
from holdfast.model.task import Task
from holdfast.model.updates import PatchOrder
from holdfast.runner.context import RunContext
from holdfast.runner.errors import RunError
from holdfast.runner.gate import is_leader, members_in_roles, refuse_unknown_leader
from holdfast.runner.plan import Plan

NO_BACKUPS = "this cluster has no backups: write `backup: {}` under `layers`, and apply"


@dataclass(frozen=True, slots=True)
class Restart:
    """A step that restarts all members of a component. The other fields are display text, as in `Task`."""

    component: str
    reason: str = "one member at a time, once the previous one is healthy; a leader switches over before its restart"
    interruption: str = "each member, briefly"

    @property
    def description(self) -> str:
        """The step's description for the operator."""
        return f"restart {self.component}"


@dataclass(frozen=True, slots=True)
class MatchRelease:
    """A step that matches an application's release to its restored data; a no-op if they match already.

    - ``release``: the live release.
    - ``roll_back_to``: a function that takes the ID of an earlier release, selects that release, and returns the
      resulting design. It returns None if the operator wants no rollback or that release is gone. In that case, the
      migrations of the live release are run again.
    - ``expected_release``: the release that was live at the recovery target, or "". It is taken if the restored data
      is older than its record of releases.

    The remaining fields are display text, as in `Task`.
    """

    component: str
    release: str
    roll_back_to: Callable[[str], Design | None]
    description: str
    expected_release: str = ""
    reason: str = "the release must match the restored schema"
    interruption: str = ""


@dataclass(frozen=True, slots=True)
class Patch:
    """A step in which a host installs or rolls back updates. The last three fields are display text, as in `Task`."""

    host: str
    order: PatchOrder
    description: str
    reason: str
    interruption: str


@dataclass(frozen=True, slots=True)
class Action:
    """A step that calls ``run``, which may be repeated. The other fields are display text, as in `Task`."""

    run: Callable[[RunContext], Awaitable[None]]
    description: str
    reason: str
    interruption: str = ""


OperationStep = Task | Plan | Restart | MatchRelease | Patch | Action


@dataclass(frozen=True, slots=True)
class Operation:
    """An ordered list of steps: tasks from components, restarts, and plans that bring the servers to the design.

    ``command`` is the command line after ``holdfast``. If the operation is interrupted, a run with the same command
    line resumes it.

    ``planned_s`` is the monotonic time at which the `Plan` among the steps was made. A plan is compared with the
    servers again before it is carried out, unless it is very recent.
    """

    command: str
    steps: tuple[OperationStep, ...]
    planned_s: float = -inf


def make_switchover_operation(
    design: Design, component: str, to_host: str, readings: Mapping[Member, Reading]
) -> Operation:
    """Return the operation that moves a component's leadership to ``to_host``, or to any host if ``to_host`` is "".

    The operation has no steps if ``to_host`` is already the leader. Raises RunError if there is no leader.
    """
    engine = design.components[component]
    refuse_unknown_leader(readings, engine.leading.roles)
    leaders = members_in_roles(readings, engine.leading.roles)
    if engine.leading.switchover is None or not leaders:
        raise RunError(f"{component} has no {' or '.join(engine.leading.roles)} at present; nothing to switch over")
    context = design.contexts[leaders[0]]
    steps = () if context.host.name == to_host else (engine.leading.switchover(context, to_host),)
    return Operation(switchover_command(context.layer.name, to_host), steps)


def switchover_command(layer: str, to_host: str) -> str:
    """Return the command line that identifies a switchover, so that a later run can resume it."""
    return f"switchover --layer {layer}" + (f" --to {to_host}" if to_host else "")


def plan_backup(
    design: Design,
    requested_at: datetime,
    excluded_hosts: frozenset[str],
    only_files: bool = False,
    leaders: frozenset[Member] = frozenset(),
    corrupt_members: frozenset[Member] = frozenset(),
) -> Operation:
    """Return the operation that makes a backup now in every repository, skipping the hosts in ``excluded_hosts``.

    A backup is taken from one of the ``leaders`` only if no replica is available, and from one of the
    ``corrupt_members`` only as a last resort. Raises RunError if the cluster has no repository.
    """
    if not (steps := backup_tasks(design, requested_at, excluded_hosts, only_files, leaders, corrupt_members)):
        raise RunError(NO_BACKUPS)
    return Operation("backup run", steps)


def backup_tasks(
    design: Design,
    requested_at: datetime,
    excluded_hosts: frozenset[str],
    only_files: bool = False,
    leaders: frozenset[Member] = frozenset(),
    corrupt_members: frozenset[Member] = frozenset(),
) -> tuple[Task, ...]:
    """Return the steps of `plan_backup`; none in a cluster without backups."""
    steps: tuple[Task, ...] = ()
    for name, engine in design.components.items():
        # Sort the members from the worst source of a backup to the best: corrupt members, leaders, and replicas.
        members = sorted(
            design.members_of(name), key=lambda member: (member not in corrupt_members, member not in leaders)
        )
        contexts = tuple(design.contexts[member] for member in members if member.host not in excluded_hosts)
        if engine.backups.back_up and (engine.backups.restore_files or not only_files):
            steps += engine.backups.back_up(contexts, requested_at)
    return steps


def plan_restore_tests(design: Design, requested_at: datetime, readings: Mapping[Member, Reading]) -> Operation:
    """Return the operation that runs a restore test of each kind of backup, preferring hosts that lead no database.

    Raises RunError if there are no backups.
    """
    steps, all_tasks = [], design.hook_results(lambda engine: engine.backups.test_restore, requested_at)
    for name in design.components:
        if tasks := {member.host: task for member, task in all_tasks.items() if member.component == name}:
            # With several databases, it matters most that the host does not lead the one being tested.
            replica_hosts = [host for host, task in tasks.items() if not is_leader(design, task.member, readings)]
            steps.append(tasks[pick_least_busy_host(design, replica_hosts or tasks, readings)])
    if not steps:
        raise RunError(NO_BACKUPS)
    return Operation("backup prove", tuple(steps))


def plan_restored_copy(
    design: Design,
    database: str,
    target: RecoveryTarget,
    requested_at: datetime,
    readings: Mapping[Member, Reading],
    excluded_hosts: frozenset[str],
) -> InspectableCopy:
    """Choose how to restore a separate copy of a database for inspection, on a host without leaders if possible.

    Raises RunError if there are no backups.
    """
    results = design.hook_results(lambda engine: engine.backups.open_copy, database, target.arguments, requested_at)
    copies = {member.host: copy for member, copy in results.items() if member.host not in excluded_hosts}
    if not copies:
        raise RunError(NO_BACKUPS)
    return copies[pick_least_busy_host(design, copies, readings)]


def plan_partial_restore(
    design: Design,
    database: str,
    target: RecoveryTarget,
    part: tuple[str, ...],
    requested_at: datetime,
    readings: Mapping[Member, Reading],
) -> Task:
    """Return the task that restores a table or database into the running component ``database``, on its leader.

    ``part`` selects the data to restore: (database name,) or (database name, table name).
    Raises RunError if there is no leader, or there are no backups.
    """
    leaders = [member for member in design.members_of(database) if is_leader(design, member, readings)]
    if not leaders:
        raise RunError(f"{database} currently has no leader to restore into")
    for member in design.members_on(leaders[0].host):
        make_task = design.components[member.component].backups.restore_part
        if make_task and (task := make_task(design.contexts[member], database, target.arguments, part, requested_at)):
            return task
    raise RunError(NO_BACKUPS)


def build_dump_commands(
    design: Design, database: str, target: RecoveryTarget, name: str
) -> dict[str, tuple[str, ...]]:
    """Return, by host, the command that dumps the database ``name`` from the backups of component ``database``."""
    commands = design.hook_results(lambda engine: engine.backups.dump, database, target.arguments, name)
    return {member.host: argv for member, argv in commands.items()}


def plan_file_restore(
    design: Design,
    layer: str,
    restore_point: str,
    only_missing: bool,
    requested_at: datetime,
    excluded_hosts: frozenset[str],
) -> tuple[Task, ...]:
    """Return the tasks that restore an application's files host by host; none if the application has no files.

    ``restore_point`` is an ISO 8601 time, `LATEST` or `UNDO`. ``only_missing`` restores only files that are gone.
    """
    tasks = design.hook_results(
        lambda engine: engine.backups.restore_files, layer, restore_point, only_missing, requested_at
    )
    return tuple(task for member, task in tasks.items() if member.host not in excluded_hosts)


def pick_least_busy_host(design: Design, hosts: Iterable[str], readings: Mapping[Member, Reading]) -> str:
    """Return the host that is best able to take on extra work, such as a restore test.

    The host with the fewest database leaders is chosen, because a database leader refuses a restore test. Among
    equals, a host whose databases are healthy is preferred, and then a host that has no leader of any component.
    """

    def rank(host: str) -> tuple[int, bool, bool, str]:
        engines = {member: design.components[member.component] for member in readings if member.host == host}
        leaders = {member for member in engines if is_leader(design, member, readings)}
        databases = {member for member, engine in engines.items() if engine.kind == "database"}
        has_unhealthy_database = any(readings[member].state is not State.OK for member in databases)
        return len(leaders & databases), has_unhealthy_database, bool(leaders), host

    return min(hosts, key=rank)


def plan_restore(
    design: Design,
    component: str,
    command: str,
    targets: tuple[RecoveryTarget, ...],
    readings: Mapping[Member, Reading],
    excluded_hosts: frozenset[str],
    add_application_steps: Callable[[RecoveryTarget, tuple[Task, ...], bool], tuple[OperationStep, ...]] = (
        lambda _target, tasks, _is_pending: tasks
    ),
    are_applications_held: bool = False,
) -> tuple[RecoveryTarget, Operation]:
    """Choose a recovery target, and return it with the operation that restores a component and then backs it up.

    The first of the ``targets`` whose restore or subsequent backup is still pending is chosen. The caller lists the
    target of an interrupted restore first, so that it is resumed. A restore that has begun is also pending while
    ``are_applications_held``. ``add_application_steps`` gets the target, its tasks and whether they are pending, and
    surrounds the tasks with the steps for the applications that use the data.
    """
    recovery = design.components[component].recovery
    contexts = tuple(
        design.contexts[member] for member in design.members_of(component) if member.host not in excluded_hosts
    )
    if recovery is None or not contexts:
        raise RunError(f"no member of {component} can be restored")
    # The leader's data is kept until the restore has ended, so the leader must be known for certain.
    component_readings = {member: reading for member, reading in readings.items() if member.component == component}
    refuse_unknown_leader(component_readings, design.components[component].leading.roles)
    for target in targets:
        tasks = recovery.restore(contexts, readings, target)
        backup_steps = backup_tasks(design, target.restore_started_at or datetime.now(UTC), excluded_hosts)
        if not backup_steps:
            raise RunError(NO_BACKUPS)
        is_held = are_applications_held and target.restore_started_at
        if is_held or any(tuple(task.pending(readings)) for task in tasks):
            # Make the backup steps run unconditionally. Otherwise a scheduled backup that finishes as the restore
            # begins would make them look done, although it holds the old data.
            forced_backup_steps = (replace(task, always_runs=True) for task in backup_steps)
            return target, Operation(command, (*add_application_steps(target, tasks, True), *forced_backup_steps))
        if any(tuple(task.pending(readings)) for task in backup_steps):
            return target, Operation(command, (*add_application_steps(target, tasks, False), *backup_steps))
    raise RunError(f"{component} is already at that recovery target")


def refuse_changed_leader(
    design: Design,
    component: str,
    planned_readings: Mapping[Member, Reading],
    current_readings: Mapping[Member, Reading],
) -> None:
    """Raise RunError if the leader has changed since a restore was planned: the wrong data would be kept."""
    if any(
        is_leader(design, member, planned_readings) != is_leader(design, member, current_readings)
        for member in design.members_of(component)
    ):
        raise RunError(
            f"{component} lost or changed its leader after planning; nothing was changed: run the command again"
        )


def refuse_takeovers(plan: Plan, has_consent: bool) -> None:
    """Raise RunError if a plan would stop a process outside systemd, or an unmanaged service without consent."""
    unstoppable = [change for change in plan.takeovers if not change.key.endswith((".service", ".socket"))]
    listing = "\n".join(f"{change.member.host}: {change.description}" for change in unstoppable or plan.takeovers)
    if unstoppable:
        raise RunError(f"{listing}\nthis is not a systemd service, so stop it yourself; nothing was changed")
    if plan.takeovers and not has_consent:
        remedy = "if that service may be stopped and its data is safe, run apply --take-over"
        raise RunError(f"{listing}\nnothing was changed; {remedy}")

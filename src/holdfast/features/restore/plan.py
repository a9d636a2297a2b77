"""Plan a restore: choose its target and its hosts, and list its steps."""

from collections.abc import Callable, Mapping
from dataclasses import replace
from datetime import UTC, datetime

from holdfast.core.apply.gate import is_leader, refuse_unknown_leader
from holdfast.core.cluster import Cluster
from holdfast.core.contract.hooks.backups import InspectableCopy
from holdfast.core.contract.hooks.restore import NoRecoveryTargetError, RecoveryTarget
from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import Reading
from holdfast.core.contract.task import Task
from holdfast.core.design.design import Design
from holdfast.core.errors import RunError
from holdfast.core.operation import NO_BACKUPS, Operation, OperationStep, backup_tasks
from holdfast.features.backup.plan import pick_least_busy_host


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


async def find_recovery_targets(
    cluster: Cluster, component: str, requested_target: str, readings: Mapping[Member, Reading]
) -> tuple[RecoveryTarget, ...]:
    """Return the recovery targets that match the operator's request, querying the leader first.

    Raises NoRecoveryTargetError with the reason from each member that was queried.
    """
    engine, reasons = cluster.design.components[component], []
    members = sorted(
        cluster.design.members_of(component), key=lambda member: readings[member].role not in engine.leading.roles
    )
    async with cluster.open_fleet() as fleet:
        for member in members:
            if engine.recovery is None or member.host not in fleet.wires:
                continue
            query = engine.recovery.search(cluster.design.contexts[member], requested_target)
            answer = await fleet.wires[member.host].run(query.argv, timeout_s=query.timeout_s)
            try:
                return query.targets(answer)
            except NoRecoveryTargetError as error:
                reasons.append(f"{member.host}: {error}")
                if readings[member].role in engine.leading.roles:
                    break
    raise NoRecoveryTargetError("\n".join(reasons) or f"no host of {component} answers")

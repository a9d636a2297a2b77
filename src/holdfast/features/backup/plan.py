"""Plan backups and restore tests: choose their hosts, and list their steps."""

from collections.abc import Iterable, Mapping
from datetime import datetime

from holdfast.core.apply.gate import is_leader
from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import Reading, State
from holdfast.core.design.design import Design
from holdfast.core.errors import RunError
from holdfast.core.operation import NO_BACKUPS, Operation, backup_tasks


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

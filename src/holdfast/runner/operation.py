"""Operations: what an operator has done to a running cluster, as a value that is shown before it is carried out."""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from math import inf

from holdfast.design.design import Design
from holdfast.model.backup import Copy
from holdfast.model.member import Member
from holdfast.model.probes import Reading, State
from holdfast.model.restore import RecoveryTarget
from holdfast.model.task import Task
from holdfast.model.updates import Order
from holdfast.runner.errors import RunError
from holdfast.runner.gate import in_roles, leads, refuse_doubt
from holdfast.runner.plan import Plan

NO_BACKUPS = "this cluster has no backups: add backup: {} under layers, and apply"


@dataclass(frozen=True, slots=True)
class Restart:
    """All members of a component are restarted; the other words are for people, as those of a `Task`."""

    component: str
    why: str = "one member at a time, each when the previous one is healthy; a leader switches over first"
    interrupts: str = "each member for a moment"

    @property
    def what(self) -> str:
        """What is done."""
        return f"restart {self.component}"


@dataclass(frozen=True, slots=True)
class MatchRelease:
    """After a restore, an application's release is matched to its data; nothing is done if they match already.

    ``release``: the one that is live. ``back_to`` chooses the one that they fit, and returns the design with it; None
    when that is not wanted or no longer there: then the live one prepares the data again.
    """

    component: str
    release: str
    back_to: Callable[[str], Design | None]
    what: str
    why: str = "the release must match the restored schema"
    interrupts: str = ""


@dataclass(frozen=True, slots=True)
class Patch:
    """A host carries out an order to change its packages; the other words are for people, as those of a `Task`."""

    host: str
    order: Order
    what: str
    why: str
    interrupts: str


@dataclass(frozen=True, slots=True)
class Operation:
    """Steps in their order: tasks that components return, restarts, and plans, which bring the servers to the design.

    ``command``: the words after ``holdfast`` that ask for it. By them a second run finds what the first one left.
    ``planned_s``: when its plan was made, on the monotonic clock; one of a moment ago is not made a second time.
    """

    command: str
    steps: tuple[Task | Plan | Restart | MatchRelease | Patch, ...]
    planned_s: float = -inf


def switchover_of(design: Design, component: str, to_host: str, readings: Mapping[Member, Reading]) -> Operation:
    """Return how the leading member of a component gives its role to a host, "" for any; no steps: that host has it.

    Raises RunError when nobody leads.
    """
    engine = design.components[component]
    refuse_doubt(readings, engine.leading.roles)
    leading = in_roles(readings, engine.leading.roles)
    if engine.leading.switchover is None or not leading:
        raise RunError(f"{component} has no {' or '.join(engine.leading.roles)} at present; nothing to switch over")
    context = design.contexts[leading[0]]
    steps = () if context.host.name == to_host else (engine.leading.switchover(context, to_host),)
    return Operation(switchover_command(context.layer.name, to_host), steps)


def switchover_command(layer: str, to_host: str) -> str:
    """Return the words by which a second run finds a switchover."""
    return f"switchover --layer {layer}" + (to_host and f" --to {to_host}")


def back_up(
    design: Design,
    asked: datetime,
    without: frozenset[str],
    only_files: bool = False,
    leaders: frozenset[Member] = frozenset(),
    corrupt: frozenset[Member] = frozenset(),
) -> Operation:
    """Return how a backup is made now in every repository, but for hosts left out on purpose.

    ``leaders`` are a poor source, and ``corrupt`` members the last. Raises RunError when there is no repository.
    """
    if not (steps := backup_tasks(design, asked, without, only_files, leaders, corrupt)):
        raise RunError(NO_BACKUPS)
    return Operation("backup run", steps)


def backup_tasks(
    design: Design,
    asked: datetime,
    without: frozenset[str],
    only_files: bool = False,
    leaders: frozenset[Member] = frozenset(),
    corrupt: frozenset[Member] = frozenset(),
) -> tuple[Task, ...]:
    """Return the steps of `back_up`; none in a cluster without backups."""
    steps: tuple[Task, ...] = ()
    for name, engine in design.components.items():
        members = sorted(design.of(name), key=lambda member: (member not in corrupt, member not in leaders))
        contexts = tuple(design.contexts[each] for each in members if each.host not in without)
        if engine.backups.back_up and (engine.backups.restore_files or not only_files):
            steps += engine.backups.back_up(contexts, asked)
    return steps


def prove(design: Design, asked: datetime, readings: Mapping[Member, Reading]) -> Operation:
    """Return how a backup of each kind is restored and read now, on a host that leads none of the databases it has.

    Raises RunError when there are no backups.
    """
    steps = []
    for name, engine in design.components.items():
        make = engine.backups.prove
        found = ((each.host, make(design.contexts[each], asked)) for each in design.of(name)) if make else ()
        if tasks := {host: task for host, task in found if task}:
            # Of several databases, the one that is tested counts first.
            others = [host for host, task in tasks.items() if not leads(design, task.member, readings)]
            steps.append(tasks[least_busy(design, others or tasks, readings)])
    if not steps:
        raise RunError(NO_BACKUPS)
    return Operation("backup prove", tuple(steps))


def open_copy(
    design: Design,
    database: str,
    target: RecoveryTarget,
    asked: datetime,
    readings: Mapping[Member, Reading],
    without: frozenset[str],
) -> Copy:
    """Return how a separate copy of a database is restored for inspection, on a host that leads nothing if possible.

    Raises RunError when there are no backups.
    """
    able = (
        (context, design.components[member.component].backups.open_copy)
        for member, context in design.contexts.items()
    )
    copies = {
        context.host.name: copy
        for context, make in able
        if make and context.host.name not in without and (copy := make(context, database, target.arguments, asked))
    }
    if not copies:
        raise RunError(NO_BACKUPS)
    return copies[least_busy(design, copies, readings)]


def restore_part(
    design: Design,
    database: str,
    target: RecoveryTarget,
    part: tuple[str, ...],
    asked: datetime,
    readings: Mapping[Member, Reading],
) -> Task:
    """Return how a table or database is restored into the running one, on the host that leads it.

    Raises RunError when nobody leads, or there are no backups.
    """
    leading = in_roles(
        {each: readings[each] for each in design.of(database)}, design.components[database].leading.roles
    )
    if not leading:
        raise RunError(f"{database} has no leader at present to restore into")
    for member in design.on(leading[0].host):
        make = design.components[member.component].backups.restore_part
        if make and (task := make(design.contexts[member], database, target.arguments, part, asked)):
            return task
    raise RunError(NO_BACKUPS)


def dumps(design: Design, database: str, target: RecoveryTarget, name: str) -> dict[str, tuple[str, ...]]:
    """Return by host the command that prints a database, called ``name``, from the backups."""
    able = ((each, design.components[member.component].backups.dump) for member, each in design.contexts.items())
    return {
        each.host.name: argv for each, make in able if make and (argv := make(each, database, target.arguments, name))
    }


def restore_files(
    design: Design, layer: str, wanted: str, missing: bool, asked: datetime, without: frozenset[str]
) -> tuple[Task, ...]:
    """Return how the files of an application come back, on one host after another; nothing when it has none.

    ``wanted``: a moment in ISO 8601, or `LATEST` or `UNDO`. ``missing``: only files that are gone.
    """
    able = (
        (context, design.components[member.component].backups.restore_files)
        for member, context in design.contexts.items()
    )
    tasks = (
        make(context, layer, wanted, missing, asked)
        for context, make in able
        if make and context.host.name not in without
    )
    return tuple(task for task in tasks if task)


def least_busy(design: Design, hosts: Iterable[str], readings: Mapping[Member, Reading]) -> str:
    """Return the host with the fewest leaders of databases, then with healthy databases, then without other leaders.

    A database's leader refuses a restore test; that of a cache, or the holder of an address, only has more to do.
    """

    def rank(host: str) -> tuple[int, bool, bool, str]:
        own = [
            (design.components[member.component], each) for member, each in readings.items() if member.host == host
        ]
        leading = [engine for engine, each in own if each.role in engine.leading.roles]
        sick = any(engine.kind == "database" and each.state is not State.OK for engine, each in own)
        return sum(engine.kind == "database" for engine in leading), sick, bool(leading), host

    return min(hosts, key=rank)


def restoration(
    design: Design,
    component: str,
    command: str,
    targets: tuple[RecoveryTarget, ...],
    readings: Mapping[Member, Reading],
    without: frozenset[str],
    fits: tuple[MatchRelease, ...] = (),
) -> tuple[RecoveryTarget, Operation]:
    """Return how the members of a component are restored together, and are backed up then.

    ``fits``: what becomes of the applications whose data they are.

    The first of ``targets`` that is not reached yet is meant: a restore that was interrupted comes before a new one.
    """
    recovery = design.components[component].recovery
    contexts = tuple(design.contexts[each] for each in design.of(component) if each.host not in without)
    if recovery is None or not contexts:
        raise RunError(f"no member of {component} can be restored")
    # The leader's data are kept until the end, so it must be known who that is.
    own = {member: reading for member, reading in readings.items() if member.component == component}
    refuse_doubt(own, design.components[component].leading.roles)
    for target in targets:
        tasks = recovery.restore(contexts, readings, target)
        backups = backup_tasks(design, target.begun or datetime.now(UTC), without)
        if not backups:
            raise RunError(NO_BACKUPS)
        if any(tuple(each.pending(readings)) for each in tasks):
            # A scheduled backup may end while the restore begins. It has the data that are about to be replaced.
            return target, Operation(command, (*tasks, *fits, *(replace(each, forced=True) for each in backups)))
        if any(tuple(each.pending(readings)) for each in backups):
            return target, Operation(command, (*tasks, *fits, *backups))
    raise RunError(f"{component} is already at that recovery target")


def refuse_moved_lead(
    design: Design, component: str, planned: Mapping[Member, Reading], now: Mapping[Member, Reading]
) -> None:
    """Raise RunError if another member leads than when a restore was planned: the wrong data would be kept."""
    if any(leads(design, each, planned) != leads(design, each, now) for each in design.of(component)):
        raise RunError(f"the leader of {component} has changed meanwhile; nothing was changed: run the command again")

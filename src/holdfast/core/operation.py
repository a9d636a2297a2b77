"""Plan operations. An operation is a list of steps that change a running cluster, such as a switchover or restore."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from datetime import datetime
from math import inf
from typing import Protocol

from holdfast.core.context import RunContext, Trial
from holdfast.core.contract.member import Member
from holdfast.core.contract.task import Task
from holdfast.core.design.design import Design
from holdfast.core.errors import RunError
from holdfast.core.plan.plan import Plan
from holdfast.state.release_log import ReleaseRecord

NO_BACKUPS = "this cluster has no backups: write `backup: {}` under `layers`, and apply"


class FeatureStep(Protocol):
    """A step that carries itself out. This is how a feature brings its own steps to an operation."""

    @property
    def description(self) -> str:
        """What the step does."""

    @property
    def reason(self) -> str:
        """Why it is needed."""

    @property
    def interruption(self) -> str:
        """What it interrupts; "" for nothing."""

    async def carry_out(self, ctx: RunContext) -> None:
        """Do the work, under the cluster's lock. It may be repeated after an interruption. Raises RunError."""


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
class Action:
    """A step that calls ``run``, which may be repeated. The other fields are display text, as in `Task`."""

    run: Callable[[RunContext], Awaitable[None]]
    description: str
    reason: str
    interruption: str = ""

    async def carry_out(self, ctx: RunContext) -> None:
        """Announce the step, and run it."""
        ctx.report(self.description)
        await self.run(ctx)


OperationStep = Task | Plan | Restart | FeatureStep


@dataclass(frozen=True, slots=True)
class Operation:
    """An ordered list of steps: tasks from components, restarts, and plans that bring the servers to the design.

    ``command`` is the command line after ``holdfast``. If the operation is interrupted, a run with the same command
    line resumes it.

    ``planned_s`` is the monotonic time at which the `Plan` among the steps was made. A plan is compared with the
    servers again before it is carried out, unless it is very recent.

    ``releases`` are recorded in the log of releases. ``trial`` tests the plan's changes while they are made.
    """

    command: str
    steps: tuple[OperationStep, ...]
    planned_s: float = -inf
    releases: tuple[ReleaseRecord, ...] = ()
    trial: Trial = field(default_factory=Trial)


def backup_tasks(
    design: Design,
    requested_at: datetime,
    excluded_hosts: frozenset[str],
    only_files: bool = False,
    leaders: frozenset[Member] = frozenset(),
    corrupt_members: frozenset[Member] = frozenset(),
) -> tuple[Task, ...]:
    """Return the steps that make a backup in every repository; none in a cluster without backups."""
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


def refuse_takeovers(plan: Plan, has_consent: bool) -> None:
    """Raise RunError if a plan would stop a process outside systemd, or an unmanaged service without consent."""
    unstoppable = [change for change in plan.takeovers if not change.key.endswith((".service", ".socket"))]
    listing = "\n".join(f"{change.member.host}: {change.description}" for change in unstoppable or plan.takeovers)
    if unstoppable:
        raise RunError(f"{listing}\nthis is not a systemd service, so stop it yourself; nothing was changed")
    if plan.takeovers and not has_consent:
        remedy = "if that service may be stopped and its data is safe, run apply --take-over"
        raise RunError(f"{listing}\nnothing was changed; {remedy}")

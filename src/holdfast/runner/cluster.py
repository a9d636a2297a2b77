"""A cluster as its operator handles it: the file, the design, the vault, and what is done with them."""

import asyncio
import time
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Mapping
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import dataclass, replace
from datetime import datetime
from functools import partial
from pathlib import Path

from holdfast.design.cluster_status import NOT_ASKED, Status, judge
from holdfast.design.design import Design
from holdfast.model.alert import ActiveAlert, AlertCommands
from holdfast.model.backup import Backups
from holdfast.model.errors import KnownError
from holdfast.model.event import Event
from holdfast.model.logs import LogLine, LogQuery
from holdfast.model.member import Member
from holdfast.model.parts import Effect
from holdfast.model.probes import Output, Reading
from holdfast.model.recipe import Recipe
from holdfast.model.restore import NoRecoveryTargetError, RecoveryTarget
from holdfast.runner import (
    authority,
    builds,
    converge,
    gate,
    logs,
    patching,
    post_restore,
    remote_tasks,
    removal,
    state,
)
from holdfast.runner.builds import Build
from holdfast.runner.context import RunContext
from holdfast.runner.errors import RunError, UnreachableError
from holdfast.runner.fleet import Connect, Fleet, connected, list_backups, look, observe, survey
from holdfast.runner.gate import roles_of
from holdfast.runner.key_pairs import public_keys
from holdfast.runner.lock import locked
from holdfast.runner.mail import left_behind
from holdfast.runner.operation import MatchRelease, Operation, Patch, Restart
from holdfast.runner.plan import HostState, Plan, make_plan, what_changed, with_roles
from holdfast.runner.releases import Releases, Tree
from holdfast.runner.root_causes import with_root_causes
from holdfast.runner.runs import Run, recorded
from holdfast.runner.site_transition import transition_to
from holdfast.runner.transition import Reach, Transition, forget_layout, refuse_layout
from holdfast.runner.vault import Vault
from holdfast.runner.version import refuse_newer

NO_ALERTS = "this cluster sends no alerts: add metrics: {} under layers, and apply"
NOBODY_TOLD = "alerts have no receiver: add one under alerts in the metrics layer, and apply"
# Alerts wait for others like them before they are sent, and a server may be slow to refuse one.
ALERT_TIMEOUT_S = 90.0
# Enough to take the lock, not to build or to wait for a task. A colleague's change is refused all the same.
FRESH_PLAN_S = 2.0


class StaleError(KnownError):
    """A plan no longer fits the servers; the message says what changed."""


@dataclass(frozen=True)
class Cluster:
    """One cluster file and everything that hangs on it.

    ``without``: hosts left out on purpose. ``drawn``: gives values of the design that are drawn here.
    """

    file: Path
    design: Design
    vault: Vault
    connect: Connect
    tell: Callable[[Event], None]
    gate_timeout_s: float = gate.TIMEOUT_S
    without: frozenset[str] = frozenset()
    drawn: Callable[[], Mapping[str, str]] = dict
    reach: Reach | None = None

    async def plan(self) -> Plan:
        """Return what would have to change; changes nothing, here or there.

        Raises UnreachableError when no host answers, RunError for one that another vault has set up.
        """
        refuse_layout(self.vault.path.parent, self.design)
        async with self.connected() as fleet:
            return await self._plan_on(fleet)

    async def build(self, layer: str, recipe: Recipe, release: str, source: Tree) -> None:
        """Have a host of an application make a release; see `builds.build`. Raises RunError, UnreachableError."""
        async with self.reachable() as fleet:
            own = [host for host in self.design.spec.layers[layer].hosts if host in fleet.wires]
            # The same one each time: it has what it made before.
            host = max(own or fleet.wires)
            releases = Releases.beside(self.file)
            what = Build(release, recipe, source, self.vault.given_to(layer, recipe.secrets), releases.pieces(layer))
            await builds.build(host, fleet.wires[host], what, releases, self.tell)

    async def status(self, thorough: bool = False) -> Status:
        """Return the status now, with the causes of what is wrong; ``thorough``: see `with_root_causes`."""
        async with self.connected() as fleet:
            readings = await survey(self.design, fleet)
            return judge(self.design, await with_root_causes(self.design, fleet, self._values, readings, thorough))

    async def pull_state(self, key: str) -> state.Joined:
        """Put the newest state that the servers keep into this folder; that of a storage elsewhere if none does.

        Raises RunError, UnreachableError.
        """
        copies, folder = self.design.state_copies(), self.vault.path.parent
        async with self.reachable() as fleet:
            try:
                return await state.pull(fleet, key, folder)
            except state.NoStateError:
                if not copies:
                    raise
            host, wire = next(iter(fleet.wires.items()))
            places = " and ".join(dict.fromkeys(each.place for each in copies))
            self.tell(Event(f"no server has the cluster's state: {host} fetches it from {places}"))
            return await state.pull_from_storage(wire, copies, self.vault.files_of(self.design), key, folder)

    async def observe(self, members: tuple[Member, ...]) -> dict[Member, Reading]:
        """Return how some members are now; nothing else is asked. Those of hosts left out on purpose are unknown.

        Raises UnreachableError when no host answers.
        """
        async with self.reachable() as fleet:
            return dict.fromkeys(members, NOT_ASKED) | await observe(self.design, fleet, frozenset(members))

    async def backups(self, thorough: bool = False, folder: str = "") -> tuple[Backups, ...]:
        """Return what is kept of every database, and where; ``thorough``: also test that WAL or binlog arrives.

        ``folder``: that of another site instead. Raises UnreachableError when no host answers.
        """
        async with self.reachable() as fleet:
            return await list_backups(self.design, fleet, thorough, folder)

    async def logs(self, query: LogQuery) -> tuple[LogLine, ...]:
        """Return the log lines that meet a query, the oldest first. Raises RunError, UnreachableError."""
        async with self.reachable() as fleet:
            return await logs.search(self.design, fleet, query, self.tell)

    async def follow_logs(self, query: LogQuery) -> AsyncGenerator[LogLine]:
        """Yield the log lines that meet a query, and then each new one. Raises RunError, UnreachableError."""
        async with self.reachable() as fleet:
            async for line in logs.follow(self.design, fleet, query, self.tell):
                yield line

    async def prepared(self, component: str) -> Mapping[str, datetime]:
        """Return for which releases an application's data were made ready, and when; nothing when nobody can tell."""
        async with self.connected() as fleet:
            return await post_restore.prepared(self.design, fleet, component) or {}

    async def alerts(self) -> tuple[ActiveAlert, ...]:
        """Return the alerts that are in force, urgent ones first. Raises RunError when nobody can tell."""
        answers = await self._run_alert_command(lambda commands: commands.listing)
        reasons = []
        for commands, host, output in answers:
            try:
                return tuple(sorted(commands.read(output), key=lambda each: (not each.urgent, each.since)))
            except ValueError as error:
                reasons.append(f"{host}: {error}")
        raise RunError("; ".join(reasons) or NO_ALERTS)

    async def try_alerts(self) -> str:
        """Have an alert sent that says it is a trial; return the host from which everybody has taken it.

        Raises RunError with the words of those who refused it.
        """
        answers = await self._run_alert_command(lambda commands: commands.trial)
        for _, host, output in answers:
            if not output.exit_code:
                return host
        raise RunError("; ".join(f"{host}: {output.stderr.strip()}" for _, host, output in answers) or NOBODY_TOLD)

    async def _run_alert_command(
        self, command: Callable[[AlertCommands], tuple[str, ...]]
    ) -> list[tuple[AlertCommands, str, Output]]:
        """Run a command on one host that sends alerts after the other, until it works."""
        found = []
        async with self.reachable() as fleet:
            for host, commands in self.design.by_host(lambda engine: engine.monitoring.alert_commands).items():
                if host in fleet.wires and (argv := command(commands)):
                    found.append((commands, host, await fleet.wires[host].run(argv, timeout_s=ALERT_TIMEOUT_S)))
                    if not found[-1][2].exit_code:
                        break
        # The one that worked, if any did, comes first.
        return found[::-1]

    async def search(
        self, component: str, wanted: str, readings: Mapping[Member, Reading]
    ) -> tuple[RecoveryTarget, ...]:
        """Return the recovery targets for what the operator asked; the leader is asked first.

        Raises NoRecoveryTargetError with the reasons of all who were asked.
        """
        engine, reasons = self.design.components[component], []
        members = sorted(self.design.of(component), key=lambda each: readings[each].role not in engine.leading.roles)
        async with self.connected() as fleet:
            for member in members:
                if engine.recovery is None or member.host not in fleet.wires:
                    continue
                question = engine.recovery.search(self.design.contexts[member], wanted)
                answer = await fleet.wires[member.host].run(question.argv, timeout_s=question.timeout_s)
                try:
                    return question.targets(answer)
                except NoRecoveryTargetError as error:
                    reasons.append(f"{member.host}: {error}")
                    if readings[member].role in engine.leading.roles:
                        break
        raise NoRecoveryTargetError("\n".join(reasons) or f"no host of {component} answers")

    async def apply(
        self, plan: Plan, command: str = "apply", begin: Callable[[], None] = lambda: None, take_over: bool = False
    ) -> None:
        """Make the changes of a plan: an operation of one step; see `carry_out`."""
        await self.carry_out(Operation(command, (plan,)), begin, take_over)

    async def carry_out(
        self, operation: Operation, begin: Callable[[], None] = lambda: None, take_over: bool = False
    ) -> None:
        """Carry out the steps of an operation, under the lock. Running it again after any cut goes on from there.

        ``begin`` is called right before the first change of a plan; ``take_over``: also changes that end others'
        services.

        Raises StaleError when the servers changed since a plan was made, LockedError when somebody else
        is at work, RunError for what failed on a machine.
        """
        refuse_layout(self.vault.path.parent, self.design)
        for step in operation.steps:
            if isinstance(step, Plan):
                refuse_takeovers(step, take_over)
        with recorded(self.file, operation.command, self.design.digest) as run:
            async with self.operating(run, operation.command) as ctx:
                for step in operation.steps:
                    match step:
                        case Plan():
                            run.write("plan.json", step.as_json())
                            is_fresh = time.monotonic() - operation.planned_s < FRESH_PLAN_S
                            plan = step if is_fresh else await self._confirmed(ctx, step)
                            await self._converge(ctx, plan, operation.command, begin)
                        case Restart():
                            await converge.restart(ctx, step.component)
                        case MatchRelease():
                            await post_restore.match_release(ctx, step)
                        case Patch():
                            await patching.carry_out(ctx, step, self.connect)
                        case _:
                            await remote_tasks.carry_out(ctx, step)
                if any(isinstance(step, Plan) for step in operation.steps):
                    Releases.beside(self.file).settle()
                # The history that the servers keep has this run with its end.
                run.end("done")
                await self.keep_state(ctx, operation.command, interim=False)

    async def remove(self) -> None:
        """Take the cluster off its servers; the data stays. Raises LockedError, RunError."""
        with recorded(self.file, "remove", self.design.digest) as run:
            async with self.operating(run, "remove") as ctx:
                await removal.remove_cluster(ctx)
        forget_layout(self.vault.path.parent)

    async def _confirmed(self, ctx: RunContext, plan: Plan) -> Plan:
        fresh = await self._plan_on(ctx.fleet)
        if silent := [f"{host}: {why}" for host, why in fresh.unreachable.items()]:
            # Their changes are missing from it, which does not mean that they are no longer needed.
            raise UnreachableError("\n".join([*silent, "the plan could not be checked, so it was not begun"]))
        if fresh.fingerprint != plan.fingerprint:
            raise StaleError(what_changed(plan, fresh))
        return fresh

    async def _converge(self, ctx: RunContext, plan: Plan, command: str, begin: Callable[[], None]) -> None:
        # Packing a large release takes longer than servers keep the lock of somebody who is silent.
        await asyncio.to_thread(begin)
        # Before the servers get new secrets: should this computer be lost meanwhile, nobody else would have them.
        await self.keep_state(ctx, command)
        keep = partial(self.keep_state, command=command)
        await self._transition().carry_out(ctx, plan, command, self._values, keep)
        self.vault.remember(await public_keys(self.design, ctx.fleet, self.vault.public_keys))
        if not self.vault.is_apart:
            await self._part(ctx, command)

    async def _part(self, ctx: RunContext, command: str) -> None:
        """Once every server has a certificate for each purpose, have none accept the one of earlier versions."""
        rest = await self._plan_on(ctx.fleet)
        if self.vault.is_apart:
            ctx.say("every server has its new certificates: from now on each is valid for one purpose only")
            await self.keep_state(ctx, command)
            await converge.apply(replace(ctx, values=self._values()), rest)

    async def keep_state(self, ctx: RunContext, command: str, interim: bool = True) -> None:
        """Save the vault, and bring the copies of the state up to date that the servers keep."""
        key = self.vault.recovery_key
        self.vault.save()
        failures = await state.keep(self.design, ctx.fleet, self.vault.path.parent, key, command, interim)
        for host, why in failures.items():
            ctx.say(f"{host} still has an older copy of the cluster's state: {why}")

    @asynccontextmanager
    async def operating(self, run: Run, command: str) -> AsyncIterator[RunContext]:
        """Yield the context of a run, under the lock. Raises LockedError, UnreachableError, RunError."""

        def tell(event: Event) -> None:
            run.note(event)
            self.tell(event)

        async with self.connected() as fleet, locked(fleet, command) as left:
            if fleet.unreachable:
                raise UnreachableError(
                    "; ".join(fleet.unreachable.values()) + "; nothing was changed (see --without)"
                )
            # Every operation ends by writing this folder's state over that of the servers.
            stamps = [each["stamp"] for each in (await state.listings(fleet)).values()]
            state.refuse_stale(stamps, self.vault.path.parent)
            values = self._values()
            packed = Releases.beside(self.file).packed
            hidden = self.vault.hidden()
            ctx = RunContext(self.design, fleet, values, self.vault.id, packed, tell, self.gate_timeout_s, hidden)
            for host, task in left.items():
                await remote_tasks.follow(ctx, host, task)
            try:
                yield ctx
            except RunError as error:
                if stamps:
                    # Colleagues must find failures in the history, too.
                    run.end(f"failed: {error}")
                    await self.keep_state(ctx, command)
                raise

    @asynccontextmanager
    async def undisturbed(self, command: str) -> AsyncIterator[Fleet]:
        """Yield the servers; nobody else changes the cluster meanwhile. Raises LockedError."""
        async with self.connected() as fleet, locked(fleet, command):
            yield fleet

    def connected(self) -> AbstractAsyncContextManager[Fleet]:
        """Connect to the hosts for the length of a block; some or all may be unreachable."""
        return connected(self.design, self.connect, self.without)

    @asynccontextmanager
    async def reachable(self) -> AsyncIterator[Fleet]:
        """Like `connected`, but raises UnreachableError when no host answers."""
        async with self.connected() as fleet:
            fleet.require_any()
            yield fleet

    async def _plan_on(self, fleet: Fleet) -> Plan:
        plan = await self._compare(fleet)
        if plan.empty and not self.vault.is_apart and not self.without and not plan.unreachable:
            self.vault.part()
            return await self._compare(fleet)
        return plan

    async def _compare(self, fleet: Fleet) -> Plan:
        self.vault.remember(await public_keys(self.design, fleet, self.vault.public_keys))
        host_states, unreachable = await look(self.design, fleet, self._values())
        Fleet({host: fleet.wires[host] for host in host_states}, unreachable).require_any()
        self._refuse_foreign(host_states)
        state.refuse_stale((each.ledger["state"] for each in host_states.values()), self.vault.path.parent)
        plan = make_plan(self.design, host_states, unreachable, self.vault.hidden())
        moves = await self._transition().checked(fleet, host_states)
        plan = replace(plan, moves=moves, notes=(*plan.notes, *await left_behind(plan, fleet)))
        restarted = frozenset(change.member for change in plan.changes if change.effect is Effect.RESTART)
        return with_roles(plan, self.design, await roles_of(self.design, fleet, restarted)) if restarted else plan

    def _transition(self) -> Transition:
        reach = self.reach or (lambda host: self.connect(host.name))
        return transition_to(self.design, self.vault.path.parent, self.without, reach)

    def _values(self, design: Design | None = None) -> dict[str, str]:
        return {**self.vault.values_for(design or self.design, authority.now()), **self.drawn()}

    def _refuse_foreign(self, host_states: Mapping[str, HostState]) -> None:
        for host, host_state in host_states.items():
            refuse_newer(host, host_state.ledger.get("version", ""))
            if host_state.ledger["vault"] not in ("", self.vault.id):
                raise RunError(
                    f"{host} was set up with other secrets than those in {self.vault.path} (new ones would lock "
                    "everybody out of the old data): holdfast join gets them from the servers"
                )


def refuse_takeovers(plan: Plan, agreed: bool) -> None:
    """Raise RunError when a plan ends what somebody else runs and nobody has agreed, or when it cannot be ended."""
    stuck = [each for each in plan.takeovers if not each.key.endswith((".service", ".socket"))]
    if stuck:
        words = "\n".join(f"{each.member.host}: {each.what}" for each in stuck)
        raise RunError(f"{words}\nthis is not a systemd service, so stop it yourself; nothing was changed")
    if plan.takeovers and not agreed:
        words = "\n".join(f"{each.member.host}: {each.what}" for each in plan.takeovers)
        raise RunError(
            f"{words}\nnothing was changed; if it may be stopped and its data is safe, run apply --take-over"
        )

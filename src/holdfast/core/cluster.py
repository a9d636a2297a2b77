"""`Cluster`: the entry point for all queries and operations on a cluster."""

import asyncio
import time
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import AbstractAsyncContextManager, asynccontextmanager, nullcontext, suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from holdfast.common.errors import KnownError
from holdfast.common.event import Event
from holdfast.config.options.folders import builder_id, first_container_id
from holdfast.config.sources.recipe import Recipe
from holdfast.config.spec import Host
from holdfast.config.validation.references import refuse_unknown_references
from holdfast.config.validation.refusals import refuse_unsafe_applications
from holdfast.core import remote_tasks
from holdfast.core.apply import builds, converge, gate, removal
from holdfast.core.apply.builds import BuildInputs
from holdfast.core.apply.gate import observe_roles
from holdfast.core.apply.key_pairs import fetch_public_keys
from holdfast.core.context import RunContext
from holdfast.core.contract.hooks.backups import BackupListing
from holdfast.core.contract.hooks.stores import Store
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import PICTURE, RUNBOOK, Effect
from holdfast.core.contract.probes import Reading
from holdfast.core.contract.task import Task
from holdfast.core.design.design import Design
from holdfast.core.errors import RunError, UnreachableError
from holdfast.core.extensions import collect_plan_notes
from holdfast.core.fleet import Connect, Fleet, connect_fleet, inspect_hosts, list_backups, observe, survey
from holdfast.core.host_changes.transition import (
    ConnectFormerHost,
    Transition,
    forget_layout,
    read_layout,
    refuse_layout,
)
from holdfast.core.lock import locked
from holdfast.core.operation import Operation, Restart, refuse_takeovers
from holdfast.core.plan.overview import describe_edits, digest_options
from holdfast.core.plan.plan import HostState, Plan, describe_stale_plan, is_stale, make_plan, with_roles
from holdfast.core.status.root_causes import with_root_causes
from holdfast.core.status.status import NOT_ASKED, Status, derive_status
from holdfast.core.stores.comparison import StoreComparison
from holdfast.core.stores.inference import infer_stores
from holdfast.core.stores.record import read_stores, refuse_empty_starts, write_stores
from holdfast.features.sites.changes import transition_to
from holdfast.ssh.connection import Wire
from holdfast.state import authority, copies
from holdfast.state.folder import claim
from holdfast.state.formats import refuse_newer_host
from holdfast.state.history import OPTIONS_FILE, Run, read_applied_options, record_run
from holdfast.state.host_keys import record_host_keys
from holdfast.state.releases import Releases, Tree
from holdfast.state.vault import Vault

# Once the lock is held, a plan is normally made again and compared with the confirmed one. That is skipped for a plan
# younger than this. A change by another operator is still detected, because `Cluster.begin_run` compares the version
# (the *stamp*) of the servers' state with that of the local state.
FRESH_PLAN_S = 2.0


class StalePlanError(KnownError):
    """A plan no longer matches the servers; the message says what changed."""


@dataclass(frozen=True)
class Cluster:
    """A cluster file with its design (the desired state), its vault of secrets, and a way to connect to its hosts.

    - ``excluded_hosts``: the hosts that the operator has excluded with ``--without``.
    - ``render_local_values``: returns the texts that are rendered on this computer and then filled into the design's
      files: the console's diagram and its runbook.
    - ``connect_former_host``: connects to a host that is no longer in the cluster file.
    - ``is_in_repair``: whether servers were lost. A plan then does not wait for a line that accepts a risk.
    """

    file: Path
    design: Design
    vault: Vault
    connect: Connect
    on_event: Callable[[Event], None]
    gate_timeout_s: float = gate.TIMEOUT_S
    excluded_hosts: frozenset[str] = frozenset()
    render_local_values: Callable[[], Mapping[str, str]] = dict
    connect_former_host: ConnectFormerHost | None = None
    is_in_repair: bool = False

    async def plan(self) -> Plan:
        """Return the changes that bring the servers to the design, without changing anything.

        Raises UnreachableError if no host answers, and RunError if a host was set up with another vault.
        """
        refuse_layout(self.vault.path.parent, self.design)
        async with self.open_fleet() as fleet:
            plan = await copies.with_outdated_copies(await self._plan_on(fleet), fleet, self.vault)
        return replace(plan, edits=describe_edits(read_applied_options(self.file), digest_options(self.design.spec)))

    async def build(self, layer: str, recipe: Recipe, release: str, source: Tree) -> None:
        """Build a release on a host of the application; see `builds.build`. Raises RunError, UnreachableError."""
        async with self.require_fleet() as fleet:
            app_hosts = [host for host in self.design.spec.layers[layer].hosts if host in fleet.wires]
            # Always choose the same host, which still has its previous build.
            host = max(app_hosts or fleet.wires)
            releases = Releases.beside(self.file)
            secrets = self.vault.operator_secrets_of(layer, recipe.secrets)
            user_id = (first_container_id if recipe.on_server else builder_id)(self.design.spec.layers[layer])
            tables = self.design.hook_results(lambda engine: engine.releases.build_rules, layer)
            rules = next(iter(tables.values()), "")
            job = BuildInputs(release, recipe, source, secrets, releases.pieces(layer), user_id, rules)
            await builds.build(host, fleet.wires[host], job, releases, self.on_event)

    async def status(self, thorough: bool = False, fleet: Fleet | None = None) -> Status:
        """Return the current status, with the root causes of problems. An open ``fleet`` is used if there is one.

        With ``thorough``, the servers are searched for causes even if all members are healthy.
        """
        # Rendering the console's diagram and runbook is slow. A status does not need them: drift is detected from the
        # digests in each server's ledger, the record of the files that Holdfast wrote there.
        values = replace(self, render_local_values=lambda: {PICTURE: "", RUNBOOK: ""})._placeholder_values
        layout = None
        # A damaged file must not stop `status`. Every member then counts.
        with suppress(RunError):
            layout = read_layout(self.vault.path.parent)
        async with nullcontext(fleet) if fleet else self.open_fleet() as hosts:
            readings = await survey(self.design, hosts, layout)
            return derive_status(self.design, await with_root_causes(self.design, hosts, values, readings, thorough))

    async def observe(self, members: tuple[Member, ...]) -> dict[Member, Reading]:
        """Probe only the given members and return their readings. Members on excluded hosts get `NOT_ASKED`.

        Raises UnreachableError when no host answers.
        """
        async with self.require_fleet() as fleet:
            return dict.fromkeys(members, NOT_ASKED) | await observe(self.design, fleet, frozenset(members))

    async def backups(self, thorough: bool = False, folder: str = "") -> tuple[BackupListing, ...]:
        """Return every database's backups. Raises UnreachableError if no host answers.

        ``thorough`` also tests log archiving. ``folder`` selects another site's folder in the off-site storage.
        """
        async with self.require_fleet() as fleet:
            return await list_backups(self.design, fleet, thorough, folder)

    async def apply(self, plan: Plan, command: str = "apply", take_over: bool = False) -> None:
        """Apply a plan as an operation with a single step; see `carry_out`."""
        await self.carry_out(Operation(command, (plan,)), take_over=take_over)

    async def carry_out(
        self, operation: Operation, before_changes: Callable[[], None] = lambda: None, take_over: bool = False
    ) -> None:
        """Run the steps of an operation under the lock. After an interruption, running it again resumes the work.

        ``before_changes`` is called right before the first change of a plan. ``take_over`` allows changes that stop
        services which Holdfast did not start.

        Raises StalePlanError if the servers have changed since a plan was made, LockedError if another operator holds
        the lock, and RunError if a step fails on a machine.
        """
        refuse_layout(self.vault.path.parent, self.design)
        for step in operation.steps:
            if isinstance(step, Plan):
                refuse_takeovers(step, take_over)
                # Other commands may apply a plan without showing it, and the pause must be announced.
                if step.pauses and not operation.command.startswith(("apply", "replace", "restore --survivor")):
                    raise RunError("the servers run a version before 1.1: update them with holdfast apply first")
        with record_run(self.file, operation.command, self.design.digest, operation.releases) as run:
            async with self.begin_run(run, operation.command) as ctx:
                for step in operation.steps:
                    match step:
                        case Plan():
                            run.write("plan.json", step.as_json())
                            is_fresh = time.monotonic() - operation.planned_s < FRESH_PLAN_S
                            plan = step if is_fresh else await self._recheck_plan(ctx, step)
                            trial_ctx = replace(ctx, trial=operation.trial)
                            await self._converge(trial_ctx, plan, operation.command, before_changes)
                        case Restart():
                            await converge.restart(ctx, step.component)
                        case Task():
                            await remote_tasks.carry_out(ctx, step)
                        case _:
                            await step.carry_out(ctx)
                if any(isinstance(step, Plan) for step in operation.steps):
                    Releases.beside(self.file).mark_live()
                    run.write(OPTIONS_FILE, digest_options(self.design.spec))
                # End the run first, so that the history on the servers includes its outcome.
                run.end("done")
                await self.save_state(ctx, operation.command, interim=False)

    async def remove(self) -> None:
        """Remove the cluster from its servers, but keep the data. Raises LockedError, RunError."""
        with record_run(self.file, "remove", self.design.digest) as run:
            async with self.begin_run(run, "remove") as ctx:
                await removal.remove_cluster(ctx)
        forget_layout(self.vault.path.parent)

    async def _recheck_plan(self, ctx: RunContext, plan: Plan) -> Plan:
        fresh_plan = await self._plan_on(ctx.fleet)
        if failures := [f"{host}: {reason}" for host, reason in fresh_plan.unreachable.items()]:
            # The fresh plan omits unreachable hosts, although they may still need changes.
            raise UnreachableError("\n".join([*failures, "the plan could not be checked, so nothing was changed"]))
        if is_stale(plan, fresh_plan):
            raise StalePlanError(describe_stale_plan(plan, fresh_plan))
        return fresh_plan

    async def _converge(self, ctx: RunContext, plan: Plan, command: str, before_changes: Callable[[], None]) -> None:
        # `before_changes` may pack a large release. It runs in a thread, so that the heartbeat of the cluster's lock
        # continues meanwhile and the lock does not expire.
        await asyncio.to_thread(before_changes)
        folder = self.vault.path.parent
        stores = self._compare_stores(read_stores(folder) or ())
        if stores.recorded:
            write_stores(folder, stores.stores_during_apply())
        # Save the new secrets before the servers use them: they must not exist only on this computer.
        await self.save_state(ctx, command)
        await converge.pause_old_services(ctx, plan)
        push_state = partial(self.save_state, command=command)
        await self._transition().carry_out(ctx, plan, command, self._placeholder_values, push_state)
        write_stores(folder, stores.stores_after_apply())
        self.vault.store_public_keys(await fetch_public_keys(self.design, ctx.fleet, self.vault.public_keys))

    async def save_state(self, ctx: RunContext, command: str, interim: bool = True) -> None:
        """Save the vault, and update the servers' copies of the state.

        ``interim`` means that ``command`` has not succeeded yet.
        """
        self.vault.ensure_recovery_key()
        self.vault.save()
        if notice := record_host_keys(self.file, self.design.spec):
            ctx.report(notice)
        failures = await copies.push(self.design, ctx.fleet, self.vault.path.parent, command, interim)
        for host, reason in failures.items():
            ctx.report(f"{host} still has an older copy of the cluster's state: {reason}")

    @asynccontextmanager
    async def begin_run(self, run: Run, command: str) -> AsyncIterator[RunContext]:
        """Take the lock and yield the context of a run. Raises LockedError, UnreachableError, RunError."""

        def report(event: Event) -> None:
            run.append_event(event)
            self.on_event(event)

        claim(self.vault.path.parent)
        async with self.open_fleet() as fleet, locked(fleet, command) as running_tasks:
            if fleet.unreachable:
                raise UnreachableError(
                    "; ".join(fleet.unreachable.values()) + "; nothing was changed (see --without)"
                )
            # Refuse to work from an outdated state, because every operation ends by overwriting the servers' copies.
            servers_have_state = await copies.check_up_to_date(fleet, self.vault.path.parent)
            # Compute the values first: that may generate secrets, which the context must know to redact them.
            values = self._placeholder_values()
            ctx = replace(self.make_context(fleet), values=values, on_event=report)
            for host, task in running_tasks.items():
                await remote_tasks.follow(ctx, host, task)
            try:
                yield ctx
            except RunError as error:
                if servers_have_state:
                    # Save the failed run on the servers, so that other operators see it in the history.
                    run.end(f"failed: {error}")
                    await self.save_state(ctx, command)
                raise

    def make_context(self, fleet: Fleet) -> RunContext:
        """Return a context that has no placeholder values. Its events are shown but not recorded."""
        archive_path, secret_names = Releases.beside(self.file).archive_path, self.vault.secret_names()
        return RunContext(
            self.design, fleet, {}, self.vault.id, archive_path, self.on_event, self.gate_timeout_s, secret_names
        )

    @asynccontextmanager
    async def hold_lock(self, command: str) -> AsyncIterator[Fleet]:
        """Yield the fleet under the lock, so that nobody else changes the cluster. Raises LockedError."""
        claim(self.vault.path.parent)
        async with self.open_fleet() as fleet, locked(fleet, command):
            yield fleet

    def open_fleet(self) -> AbstractAsyncContextManager[Fleet]:
        """Connect to the hosts for the duration of a block; some or all may be unreachable."""
        return connect_fleet(self.design, self.connect, self.excluded_hosts)

    @asynccontextmanager
    async def require_fleet(self) -> AsyncIterator[Fleet]:
        """Like `open_fleet`, but raises UnreachableError when no host answers."""
        async with self.open_fleet() as fleet:
            fleet.require_any()
            yield fleet

    async def _plan_on(self, fleet: Fleet) -> Plan:
        self.vault.store_public_keys(await fetch_public_keys(self.design, fleet, self.vault.public_keys))
        host_states, unreachable = await inspect_hosts(self.design, fleet, self._placeholder_values())
        inspected_fleet = Fleet({host: fleet.wires[host] for host in host_states}, unreachable)
        inspected_fleet.require_any()
        self._refuse_incompatible_hosts(host_states)
        copies.refuse_stale((host.ledger["state"] for host in host_states.values()), self.vault.path.parent)
        refuse_unknown_references(self.file, self.design)
        if not self.is_in_repair:
            refuse_unsafe_applications(self.file, self.design)
        self._refuse_empty_starts()
        plan = make_plan(self.design, host_states, unreachable, self.vault.secret_names())
        transition = self._transition()
        if plan.pauses:
            transition.refuse_moves_during_pause(self.design)
        moves = await transition.check_and_describe(fleet, host_states)
        plan = replace(plan, moves=moves, notes=(*plan.notes, *await collect_plan_notes(plan, fleet)))
        restarted_members = frozenset(change.member for change in plan.changes if change.effect is Effect.RESTART)
        if not restarted_members or plan.pauses:
            return plan
        return with_roles(plan, self.design, await observe_roles(self.design, fleet, restarted_members))

    def _refuse_empty_starts(self) -> None:
        recorded = read_stores(self.vault.path.parent)
        if recorded is None and (layout := read_layout(self.vault.path.parent)):
            recorded = infer_stores(self.file, self.design, layout)
        refuse_empty_starts(self.file, self._compare_stores(recorded or ()))

    def _compare_stores(self, recorded: tuple[Store, ...]) -> StoreComparison:
        layout = read_layout(self.vault.path.parent)
        return StoreComparison(recorded, self.design, layout, self.excluded_hosts, self.is_in_repair)

    async def connect_any_host(self, host: Host) -> Wire:
        """Connect to a host, which may no longer be in the cluster file. Raises WireError."""
        return await (self.connect_former_host(host) if self.connect_former_host else self.connect(host.name))

    def _transition(self) -> Transition:
        return transition_to(self.design, self.vault.path.parent, self.excluded_hosts, self.connect_any_host)

    def _placeholder_values(self, design: Design | None = None) -> dict[str, str]:
        return {**self.vault.values_for(design or self.design, authority.now()), **self.render_local_values()}

    def _refuse_incompatible_hosts(self, host_states: Mapping[str, HostState]) -> None:
        for host, host_state in host_states.items():
            refuse_newer_host(host, host_state.ledger)
            if host_state.ledger["vault"] not in ("", self.vault.id):
                raise RunError(
                    f"{host} was set up with other secrets than those in {self.vault.path}. Replacing them would "
                    "lock everybody out of the existing data. Run holdfast join to fetch the servers' secrets"
                )

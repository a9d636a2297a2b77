"""Keep applications from mixing a restored database with what they remember of the former one.

Logins and queued jobs refer to rows by their ids. After a restore those rows are gone, or in an earlier state:
a queued job would fail, or charge a customer again. So the applications are stopped before the database is, and start
again only when their caches are empty.
"""

import asyncio
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from functools import partial
from itertools import takewhile

from holdfast.cli.terminal import say
from holdfast.common.errors import KnownError
from holdfast.config.spec import Layer
from holdfast.core.apply import gate
from holdfast.core.cluster import Cluster
from holdfast.core.context import RunContext
from holdfast.core.contract.hooks.caches import CacheOptions
from holdfast.core.contract.hooks.restore import RecoveryTarget
from holdfast.core.contract.kinds import CacheShardTerms, CacheTerms
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import Unit
from holdfast.core.contract.probes import Reading
from holdfast.core.contract.sql import SqlTerms
from holdfast.core.contract.task import Task
from holdfast.core.design.design import Design
from holdfast.core.errors import GateError, RunError
from holdfast.core.fleet import Fleet
from holdfast.core.operation import Action, OperationStep
from holdfast.features.restore.caches import empty_component, keep_cache, load_cache, name_copy, report_copy
from holdfast.features.restore.plan import find_recovery_targets
from holdfast.features.restore.releases import TIMEOUT_S, MatchRelease

# The exit code of systemctl.
NO_SUCH_UNIT = 5


@dataclass(frozen=True, slots=True)
class RestoredApplications:
    """The ``applications`` whose data the component ``database`` restores, and their ``caches``, as components."""

    design: Design
    database: str
    applications: tuple[str, ...]
    caches: tuple[str, ...]

    @property
    def marker(self) -> str:
        """The file that the applications' hosts have while a restore keeps them stopped."""
        return f"/var/lib/holdfast/restoring-{self.database}"

    def surround(
        self,
        release_steps: tuple[MatchRelease, ...],
        target: RecoveryTarget,
        tasks: tuple[Task, ...],
        is_pending: bool,
    ) -> tuple[OperationStep, ...]:
        """Return the ``tasks`` of a restore with the steps for the applications.

        Unless the restore ``is_pending``, the applications have used the restored data, so their caches are valid.
        """
        if not self.applications or not is_pending:
            return (*tasks, *release_steps)
        if not target.arguments:
            # An unfinished restore is cancelled, and the caches fit the data that comes back.
            return (*tasks, self._start_step())
        preparation = tuple(takewhile(lambda task: task.only_prepares, tasks))
        replacement = tasks[len(preparation) :]
        # The restore of a single database has no id, and no undo.
        copy_name = name_copy(self.database, target.restore_id or f"part-{time.time():.0f}")
        before: tuple[OperationStep, ...] = (*preparation, self._stop_step(), *self._keep_steps(copy_name))
        return (*before, *replacement, self._empty_step(copy_name, target), *release_steps, self._start_step())

    def _stop_step(self) -> Action:
        description = f"{self._list_layers(self.applications)}: web servers, workers and jobs stop"
        reason = "none may use the restored data with the logins and jobs of the former data"
        return Action(self._stop, description, reason, "these applications, until the restore has ended")

    def _keep_steps(self, copy_name: str) -> tuple[Action, ...]:
        """Return the step that saves the caches, if any can be saved. If that fails, the database stays as it is."""
        if not self._saved_caches:
            return ()
        description = f"the keys of {self._list_layers(self._saved_caches)} are saved on one of its hosts"
        reason = "nothing is emptied without a copy, which only root can read"
        return (Action(partial(self._keep, copy_name=copy_name), description, reason),)

    def _empty_step(self, copy_name: str, target: RecoveryTarget) -> Action:
        emptied, saved = self._emptied_caches, self._list_layers(self._saved_caches)
        description = f"caches are emptied: {self._list_layers(emptied)}" if emptied else "PHP's session files go"
        reasons = ["logins and queued jobs may refer to rows that are gone"]
        if saved and target.undone_id:
            description += f"; {saved} gets back the keys from before the last restore"
        if saved and target.restore_id:
            reasons.append(f"--undo brings back those in {saved}")
        if others := _list_clients(self.design, emptied) - set(self.applications):
            reasons.append(f"the entries of {self._list_layers(tuple(sorted(others)))} go too")
        if kept := tuple(name for name in self.caches if name not in emptied):
            reasons.append(f"because of `on_restore: keep`, stale ones stay in {self._list_layers(kept)}")
        run = partial(self._empty, copy_name=copy_name, target=target)
        return Action(run, description, "; ".join(reasons))

    @property
    def _emptied_caches(self) -> tuple[str, ...]:
        return tuple(name for name in self.caches if CacheOptions.of(self._layer(name)).on_restore != "keep")

    @property
    def _saved_caches(self) -> tuple[str, ...]:
        design = self.design
        return tuple(
            name
            for name in self._emptied_caches
            if any(design.components[name].keep_cache(design.contexts[member]) for member in design.members_of(name))
        )

    def _start_step(self) -> Action:
        description = f"{self._list_layers(self.applications)}: web servers, workers and jobs start"
        return Action(self._start_and_wait, description, "the restore has ended")

    async def are_held(self, fleet: Fleet) -> bool:
        """Return whether an interrupted restore has stopped the applications, and not started them again."""
        argv = ("test", "-e", self.marker)
        tests = (fleet.wires[host].run(argv, timeout_s=TIMEOUT_S) for host in self._hosts(fleet))
        return any(not output.exit_code for output in await asyncio.gather(*tests))

    async def start(self, fleet: Fleet) -> None:
        """Start the applications, without waiting for them. Raises RunError."""
        await start_units(self.design, fleet, self.applications)
        await asyncio.gather(*(fleet.run(host, ("rm", "-f", self.marker), TIMEOUT_S) for host in self._hosts(fleet)))

    async def _start_and_wait(self, ctx: RunContext) -> None:
        await self.start(ctx.fleet)
        try:
            await gate.wait_for(ctx, ctx.reachable_members(*self.applications))
        except GateError as error:
            # The restored data must get its backup all the same.
            ctx.report(f"the database is restored, but an application is not healthy: {error}")

    async def _stop(self, ctx: RunContext) -> None:
        mark = ("sh", "-ec", 'touch "$0"; sync "$0"', self.marker)
        await asyncio.gather(*(ctx.fleet.run(host, mark, TIMEOUT_S) for host in self._hosts(ctx.fleet)))
        await stop_units(self.design, ctx.fleet, self.applications)

    async def _keep(self, ctx: RunContext, copy_name: str) -> None:
        for name in self._saved_caches:
            await keep_cache(ctx, name, copy_name)

    async def _empty(self, ctx: RunContext, copy_name: str, target: RecoveryTarget) -> None:
        # A host that has rebooted meanwhile has started its applications again.
        await stop_units(self.design, ctx.fleet, self.applications)
        for name in (*self._emptied_caches, *self.applications):
            # Other applications may have written to the cache since it was first saved.
            await keep_cache(ctx, name, copy_name, is_final=True)
            await empty_component(ctx, name)
            if target.undone_id:
                await load_cache(ctx, name, name_copy(self.database, target.undone_id))
            if not target.restore_id:
                await report_copy(ctx, name, copy_name)

    def _hosts(self, fleet: Fleet) -> set[str]:
        members = (member for name in self.applications for member in self.design.members_of(name))
        return {member.host for member in members if member.host in fleet.wires}

    def _layer(self, component: str) -> Layer:
        return self.design.context_of(component).layer

    def _list_layers(self, components: tuple[str, ...]) -> str:
        return ", ".join(self._layer(name).name for name in components)


def find_applications(design: Design, database: str, account: str = "") -> RestoredApplications:
    """Return the applications that use the component ``database``; with ``account``, only the owner of that one."""
    applications = {
        binding.client.component
        for binding in design.bindings
        if binding.server.component == database and isinstance(binding.offer.terms, SqlTerms)
        if design.components[binding.client.component].kind == "app"
        if not account or any(need.account == account for need in design.declarations[binding.client].needs)
    }
    caches = (name for name in design.components if _list_clients(design, (name,)) & applications)
    return RestoredApplications(design, database, tuple(sorted(applications)), tuple(sorted(caches)))


def _list_clients(design: Design, caches: tuple[str, ...]) -> set[str]:
    """Return the applications that use any of these components as a cache."""
    return {
        binding.client.component
        for binding in design.bindings
        if binding.server.component in caches and isinstance(binding.offer.terms, CacheTerms | CacheShardTerms)
        if design.components[binding.client.component].kind == "app"
    }


async def start_units(design: Design, fleet: Fleet, components: tuple[str, ...]) -> None:
    """Start the components on all hosts, without waiting for them. Raises RunError."""
    await _run_for_units(design, fleet, components, lambda unit: ("systemctl", "start", "--no-block", unit.name))


async def stop_units(design: Design, fleet: Fleet, components: tuple[str, ...]) -> None:
    """Stop the components on all hosts, unless a `Unit.verify` finds that this would erase files. Raises RunError."""
    # What a timer verifies is no reason to refuse a restore: stopping it erases nothing.
    await _run_for_units(design, fleet, components, lambda unit: () if unit.name.endswith(".timer") else unit.verify)
    await _run_for_units(design, fleet, components, lambda unit: ("systemctl", "stop", unit.name))


async def _run_for_units(
    design: Design, fleet: Fleet, components: tuple[str, ...], make_argv: Callable[[Unit], tuple[str, ...]]
) -> None:
    """Run ``make_argv(unit)``, unless it is empty, for each running unit of the components. Raises RunError."""

    async def run_on(member: Member) -> None:
        for part in design.parts[member]:
            if isinstance(part, Unit) and part.running and (argv := make_argv(part)):
                output = await fleet.wires[member.host].run(argv, timeout_s=part.timeout_s)
                # A server that awaits its update lacks this version's timers, which run nothing of the application.
                is_new_timer = part.name.endswith(".timer") and output.exit_code == NO_SUCH_UNIT
                if output.exit_code and not is_new_timer:
                    raise RunError(f"{member.host}: {' '.join(argv)}: {(output.stderr or output.stdout).strip()}")

    # One component after the other, because an SSH connection allows only a few sessions at a time.
    for name in components:
        await asyncio.gather(*(run_on(member) for member in design.members_of(name) if member.host in fleet.wires))


def are_held(cluster: Cluster, applications: RestoredApplications) -> bool:
    """Return whether a restore has stopped the applications, and not started them again."""

    async def ask() -> bool:
        async with cluster.open_fleet() as fleet:
            return await applications.are_held(fleet)

    return bool(applications.applications) and asyncio.run(ask())


def find_replaced_applications(
    cluster: Cluster, engine: str, database: str, readings: Mapping[Member, Reading]
) -> RestoredApplications:
    """Return the application that gets older data if only ``database`` is restored: its owner, if it was dropped."""
    design, recovery = cluster.design, cluster.design.components[engine].recovery
    owners = find_applications(design, engine, database)
    leader = next(member for member in design.members_of(engine) if gate.is_leader(design, member, readings))

    async def is_present() -> bool:
        assert recovery
        async with cluster.require_fleet() as fleet:
            argv = recovery.has_database(design.contexts[leader], database)
            return not (await fleet.wires[leader.host].run(argv, timeout_s=TIMEOUT_S)).exit_code

    if owners.applications and not are_held(cluster, owners) and asyncio.run(is_present()):
        return replace(owners, applications=())
    return owners


@contextmanager
def released_on_failure(
    cluster: Cluster,
    applications: RestoredApplications,
    requested_target: str = "",
    finished_restore: RecoveryTarget | None = None,
) -> Iterator[None]:
    """If the block's restore fails, start the applications again, provided that the database has its former data.

    ``requested_target`` is "" for the restore of one database, which replaces nothing. ``finished_restore`` is an
    earlier restore to the same target, if there was one.
    """

    async def has_former_data() -> bool:
        readings = await cluster.observe(cluster.design.members_of(applications.database))
        newest, *_ = await find_recovery_targets(cluster, applications.database, requested_target, readings)
        return newest.restore_started_at in (None, finished_restore and finished_restore.restore_started_at)

    async def release() -> None:
        if not requested_target or await has_former_data():
            # The lock is refused to this other command while a server is still working on the restore.
            async with cluster.hold_lock(f"restart {applications.applications[0]}") as fleet:
                await applications.start(fleet)

    try:
        yield
    except KnownError:
        with suppress(KnownError):
            if are_held(cluster, applications):
                asyncio.run(release())
            if are_held(cluster, applications):
                say("the applications stay stopped: run the same command again, or holdfast restore --undo")
        raise

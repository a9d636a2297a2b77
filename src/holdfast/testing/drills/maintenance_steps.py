"""Maintenance that an operator may perform during a drill: a switchover, a release, a bad release, an apply.

A drill never changes the record of which release is live. It applies temporary designs instead. So the next apply
brings the recorded release back, even if the drill was interrupted.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from holdfast.common.event import Event
from holdfast.config.load import source_digest
from holdfast.config.sources.project_folder import ProjectFolder
from holdfast.config.sources.recipe import release_name, split_release_name
from holdfast.core.apply.gate import RESTART_TIMEOUT_S, SITE_SWITCH_TIMEOUT_S
from holdfast.core.cluster import Cluster
from holdfast.core.contract.parts import Effect, File
from holdfast.core.design.design import Design, make_design
from holdfast.core.errors import GateError, RunError
from holdfast.core.opening import closing_wire, cluster_of
from holdfast.core.plan.plan import Plan
from holdfast.features.sites.steps import find_unreachable_hosts
from holdfast.features.sites.switch import find_site_in_charge, find_term_keepers, plan_site_switch
from holdfast.features.switchover.steps import make_switchover_operation
from holdfast.host.files import write
from holdfast.state.releases import Releases
from holdfast.testing.drills.faults.targets import is_additional_layer, members_offering
from holdfast.testing.drills.maintenance import ChangeCallback, Maintenance
from holdfast.testing.drills.scenario import APPLY, BAD_RELEASE, RELEASE, SITE_FAILOVER, SITE_SWITCH, SWITCHOVER

# The timeout of the health gate for the bad release. That release can never start, so a longer wait is pointless.
BAD_RELEASE_TIMEOUT_S = 15.0
MARKER_FILE = "holdfast-drill.txt"
GOOD_RELEASE_TEXT = "Made by a drill: the live version and this note.\n"
BAD_RELEASE_TEXT = "Made by a drill: an incomplete build that lacks the application.\n"
# A drill appends this comment to a systemd unit file, to cause harmless drift.
DRIFT_COMMENT = b"# changed by a drill\n"


def maintenance_of(file: Path, design: Design) -> Mapping[str, Maintenance]:
    """Return the maintenance actions that this cluster supports during a drill, by name."""
    application = _ApplicationMaintenance(file, design)
    actions: dict[str, Maintenance] = {}
    databases = (member.component for member in members_offering(design, "sql"))
    if main_database := next((name for name in databases if not is_additional_layer(design, name)), ""):
        actions[SWITCHOVER] = Maintenance(partial(_switch_over, file, design, main_database))
    if design.spec.sources:
        actions[RELEASE] = Maintenance(application.release, application.repair)
        actions[BAD_RELEASE] = Maintenance(application.release_bad_version, application.repair)
    if application.unit_files():
        actions[APPLY] = Maintenance(application.apply, application.repair)
    if design.spec.sites:
        for name in (SITE_SWITCH, SITE_FAILOVER):
            cluster = cluster_of(file, design, SITE_SWITCH_TIMEOUT_S)
            round_trip = _SiteRoundTrip(cluster, is_failover=name == SITE_FAILOVER)
            actions[name] = Maintenance(round_trip.switch_away, round_trip.switch_back)
    return actions


@dataclass(slots=True)
class _SiteRoundTrip:
    """A switch to the other site, followed by a planned switch back.

    With ``is_failover``, the first switch treats the site in charge as lost. ``original_site`` is the site that was
    in charge before the first switch.
    """

    cluster: Cluster
    is_failover: bool
    original_site: str = ""

    async def switch_away(self, on_start: ChangeCallback) -> None:
        """Switch as ``holdfast site switch`` does, including its wait for unreachable hosts. Raises RunError."""
        design = self.cluster.design
        readings = await self.cluster.observe(find_term_keepers(design))
        self.original_site = find_site_in_charge(readings)
        other_site = next(site.name for site in design.spec.sites if site.name != self.original_site)
        unreachable_hosts = find_unreachable_hosts(readings)
        cluster = _with_start_callback(replace(self.cluster, excluded_hosts=unreachable_hosts), on_start)
        await cluster.carry_out(plan_site_switch(design, other_site, self.is_failover, readings))

    async def switch_back(self) -> None:
        """Put the original site back in charge. Raises RunError if the switch fails."""
        design = self.cluster.design
        readings = await self.cluster.observe(find_term_keepers(design))
        current_site = find_site_in_charge(readings)
        if self.original_site and self.original_site != current_site:
            await self.cluster.carry_out(
                plan_site_switch(design, self.original_site, is_other_lost=False, readings=readings)
            )


@dataclass(frozen=True, slots=True)
class _ApplicationMaintenance:
    """Maintenance actions on the application of a cluster."""

    file: Path
    design: Design

    async def release(self, on_start: ChangeCallback) -> str:
        """Release the live version plus a marker file: the same application with a new digest."""
        await self._require_applied()
        await self._apply_design(self._design_with_sources(self._unpack_with_marker), "release", on_start)
        return "the unchanged application was released again"

    async def release_bad_version(self, on_start: ChangeCallback) -> str:
        """Release a version without the application's files. Raises RunError if it passes the health gate."""
        await self._require_applied()
        try:
            bad_design = self._design_with_sources(_write_bad_release)
            await self._apply_design(bad_design, "release", on_start, BAD_RELEASE_TIMEOUT_S)
        except GateError as error:
            await self._apply_design(self.design, "rollback")
            return f"refused ({str(error).splitlines()[0]}), and the previous version was restored automatically"
        raise RunError("a version without the application became healthy: its health check proves nothing")

    async def apply(self, on_start: ChangeCallback) -> str:
        """Cause drift in a file of the application on every host, and repair it with an apply."""
        await self._require_applied()
        connect = cluster_of(self.file, self.design).connect
        for host, path in self.unit_files().items():
            async with closing_wire(await connect(host)) as wire:
                result = await wire.run(("tee", "--append", path), DRIFT_COMMENT)
            if result.exit_code:
                raise RunError(f"{host}: {path} could not be changed: {result.stderr.strip()}")
        await self._apply_design(self.design, "apply", on_start)
        return f"a changed file on {', '.join(self.unit_files())} was repaired"

    async def repair(self) -> None:
        """Apply the original design again and drop the drill's releases. Raises RunError."""
        await self._apply_design(self.design, "apply")
        Releases.beside(self.file).prune()

    def unit_files(self) -> dict[str, str]:
        """Map each application host to a unit file. Changing that file makes an apply restart the application."""
        return {
            member.host: part.path
            for member in members_offering(self.design, "http")
            for part in self.design.parts[member]
            if isinstance(part, File)
            and part.effect is Effect.RESTART
            and part.path == f"/etc/systemd/system/{part.unit}"
        }

    async def _require_applied(self) -> None:
        if not (await _make_complete_plan(cluster_of(self.file, self.design))).is_empty:
            raise RunError("there are other changes to make first: run holdfast apply")

    async def _apply_design(
        self, design: Design, verb: str, on_start: ChangeCallback = lambda: None, timeout_s: float = RESTART_TIMEOUT_S
    ) -> None:
        cluster = cluster_of(self.file, design, timeout_s)
        plan = await _make_complete_plan(cluster)
        if not plan.is_empty:
            await _with_start_callback(cluster, on_start).apply(plan, verb)

    def _design_with_sources(self, populate: Callable[[str, Path], None]) -> Design:
        """Return the design with a temporary release of each application.

        ``populate`` takes the digest of the live release and an empty folder, and writes the new release there.
        """
        spec = self.design.spec
        sources = {
            name: replace(source, digest=self._store_release(source.digest, populate))
            for name, source in spec.sources.items()
        }
        return make_design(replace(spec, sources=sources))

    def _store_release(self, digest: str, populate: Callable[[str, Path], None]) -> str:
        with TemporaryDirectory() as folder_name:
            folder = Path(folder_name)
            populate(digest, folder)
            new_digest = source_digest(ProjectFolder(folder))
            Releases.beside(self.file).store(new_digest, ProjectFolder(folder).list_files)
        # A release's name also identifies its dependencies, which stay the same.
        _, dependencies_digest = split_release_name(digest)
        return release_name(new_digest, dependencies_digest)

    def _unpack_with_marker(self, digest: str, folder: Path) -> None:
        Releases.beside(self.file).unpack(digest, folder)
        write(folder / MARKER_FILE, GOOD_RELEASE_TEXT)


async def _make_complete_plan(cluster: Cluster) -> Plan:
    """Return a cluster's plan. Raises RunError if a host did not answer."""
    plan = await cluster.plan()
    if plan.unreachable:
        raise RunError("; ".join(plan.unreachable.values()))
    return plan


def _with_start_callback(cluster: Cluster, on_start: ChangeCallback) -> Cluster:
    """Return a copy of the cluster that calls ``on_start`` on every event, to signal that the change has begun."""

    def on_event(event: Event) -> None:
        on_start()
        cluster.on_event(event)

    return replace(cluster, on_event=on_event)


async def _switch_over(file: Path, design: Design, component: str, on_start: ChangeCallback) -> None:
    cluster = _with_start_callback(cluster_of(file, design), on_start)
    site = find_site_in_charge(await cluster.observe(find_term_keepers(design))) if design.spec.sites else ""
    readings = await cluster.observe(design.at(site).members_of(component))
    await cluster.carry_out(make_switchover_operation(design, component, "", readings))


def _write_bad_release(_digest: str, folder: Path) -> None:
    write(folder / MARKER_FILE, BAD_RELEASE_TEXT)

"""What an operator may do while a drill goes on: a switchover, a release, a bad release, an apply.

The pinned release never changes: a drill's versions are designs of their own, so that whatever ends a drill, the next
apply brings the live version back.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from tempfile import TemporaryDirectory

from holdfast.cli.common import cluster_of
from holdfast.design.cluster_status import UNREACHABLE
from holdfast.design.design import Design, make_design
from holdfast.design.load import source_digest, source_files
from holdfast.drills.faults.targets import is_further, offering
from holdfast.drills.maintenance import Maintenance, UnderWay
from holdfast.drills.scenario import APPLY, BAD_RELEASE, RELEASE, SITE_FAILOVER, SITE_SWITCH, SWITCHOVER
from holdfast.model.event import Event
from holdfast.model.member import Member
from holdfast.model.parts import Effect, File
from holdfast.model.recipe import contents, release_name
from holdfast.runner.cluster import Cluster
from holdfast.runner.errors import GateError, RunError
from holdfast.runner.gate import RESTART_TIMEOUT_S, SITE_SWITCH_TIMEOUT_S
from holdfast.runner.operation import switchover_of
from holdfast.runner.plan import Plan
from holdfast.runner.releases import Releases
from holdfast.runner.site_switch import in_charge, keepers, switch

# What does not start will not start later either.
BAD_RELEASE_TIMEOUT_S = 15.0
NOTE = "holdfast-drill.txt"
LIKE_BEFORE = "Made by a drill: the live version and this note.\n"
CUT_OFF = "Made by a drill: a build that was cut off. The application is not in it.\n"
# systemd and every file that is written for it read this as a comment.
MARK = b"# changed by a drill\n"


def maintenance_of(file: Path, design: Design) -> Mapping[str, Maintenance]:
    """Return what can be done to the cluster of a file meanwhile, by name."""
    application = _Application(file, design)
    found: dict[str, Maintenance] = {}
    if leading := tuple(each for each in offering(design, "sql") if not is_further(design, each.component)):
        found[SWITCHOVER] = Maintenance(
            lambda under_way: _switch_over(_heard(cluster_of(file, design), under_way), leading)
        )
    if design.spec.sources:
        found[RELEASE] = Maintenance(application.release, application.repair)
        found[BAD_RELEASE] = Maintenance(application.release_badly, application.repair)
    if application.files():
        found[APPLY] = Maintenance(application.apply, application.repair)
    if design.spec.sites:
        for name in (SITE_SWITCH, SITE_FAILOVER):
            trip = _RoundTrip(cluster_of(file, design, SITE_SWITCH_TIMEOUT_S), lost=name == SITE_FAILOVER)
            found[name] = Maintenance(trip.there, trip.back)
    return found


@dataclass(slots=True)
class _RoundTrip:
    """A switch to the other site, and a planned one back. ``home``: the site that was in charge before."""

    cluster: Cluster
    lost: bool
    home: str = ""

    async def there(self, under_way: UnderWay) -> None:
        """Do what ``holdfast site switch`` does, including its wait for silent hosts. Raises RunError."""
        design = self.cluster.design
        readings = await self.cluster.observe(keepers(design))
        self.home = in_charge(readings)
        other = next(each.name for each in design.spec.sites if each.name != self.home)
        silent = frozenset(member.host for member, each in readings.items() if each.facts == UNREACHABLE)
        cluster = _heard(replace(self.cluster, without=silent), under_way)
        await cluster.carry_out(switch(design, other, self.lost, readings))

    async def back(self) -> None:
        """Put the first site in charge again. Raises RunError when it does not follow."""
        design = self.cluster.design
        readings = await self.cluster.observe(keepers(design))
        if self.home not in ("", in_charge(readings)):
            await self.cluster.carry_out(switch(design, self.home, False, readings))


@dataclass(frozen=True, slots=True)
class _Application:
    """The application of a cluster as its operator handles it."""

    file: Path
    design: Design

    async def release(self, under_way: UnderWay) -> str:
        """Release the live version with a note in it: another version by its digest, the same application."""
        await self._must_be_in_force()
        await self._bring(self._version(self._noted), RESTART_TIMEOUT_S, "release", under_way)
        return "the same application, released once more"

    async def release_badly(self, under_way: UnderWay) -> str:
        """Release a version without the application in it. Raises RunError when it is not refused."""
        await self._must_be_in_force()
        try:
            await self._bring(self._version(_cut_off), BAD_RELEASE_TIMEOUT_S, "release", under_way)
        except GateError as error:
            await self._bring(self.design, RESTART_TIMEOUT_S, "rollback")
            return f"refused ({str(error).splitlines()[0]}), and the version before came back by itself"
        raise RunError("a version without the application became healthy: its health check proves nothing")

    async def apply(self, under_way: UnderWay) -> str:
        """Change a file of the application on every host by hand, then apply the same design."""
        await self._must_be_in_force()
        connect = cluster_of(self.file, self.design).connect
        for host, path in self.files().items():
            wire = await connect(host)
            try:
                done = await wire.run(("tee", "--append", path), MARK)
            finally:
                await wire.close()
            if done.exit_code:
                raise RunError(f"{host}: {path} could not be changed: {done.stderr.strip()}")
        await self._bring(self.design, RESTART_TIMEOUT_S, "apply", under_way)
        return f"a changed file on {', '.join(self.files())} was repaired"

    async def repair(self) -> None:
        """Bring the design of the file back into force and forget what was released in between. Raises RunError."""
        await self._bring(self.design, RESTART_TIMEOUT_S, "apply")
        Releases.beside(self.file).drop_others()

    def files(self) -> dict[str, str]:
        """Return for every host of the application a file of it that bears a comment and restarts it."""
        return {
            member.host: part.path
            for member in offering(self.design, "http")
            for part in self.design.parts[member]
            if isinstance(part, File)
            and part.effect is Effect.RESTART
            and part.path == f"/etc/systemd/system/{part.unit}"
        }

    async def _must_be_in_force(self) -> None:
        plan = await self._plan(self.design, RESTART_TIMEOUT_S)
        if not plan.empty:
            raise RunError("there are other changes to make first: holdfast apply")

    async def _plan(self, design: Design, gate_s: float) -> Plan:
        plan = await cluster_of(self.file, design, gate_s).plan()
        if plan.unreachable:
            raise RunError("; ".join(plan.unreachable.values()))
        return plan

    async def _bring(self, design: Design, gate_s: float, verb: str, under_way: UnderWay = lambda: None) -> None:
        plan = await self._plan(design, gate_s)
        if not plan.empty:
            await _heard(cluster_of(self.file, design, gate_s), under_way).apply(plan, verb)

    def _version(self, make: Callable[[str, Path], None]) -> Design:
        """Return the design with other contents of its sources, which ``make`` puts into a folder."""
        spec = self.design.spec
        sources = {
            name: replace(source, digest=self._kept(source.digest, make)) for name, source in spec.sources.items()
        }
        return make_design(replace(spec, sources=sources))

    def _kept(self, digest: str, make: Callable[[str, Path], None]) -> str:
        with TemporaryDirectory() as name:
            folder = Path(name)
            make(digest, folder)
            made = source_digest(folder)
            Releases.beside(self.file).keep(made, lambda: source_files(folder))
        return release_name(made, contents(digest)[1])

    def _noted(self, digest: str, folder: Path) -> None:
        Releases.beside(self.file).unpack(digest, folder)
        (folder / NOTE).write_text(LIKE_BEFORE)


def _heard(cluster: Cluster, under_way: UnderWay) -> Cluster:
    """Return a cluster whose first word of a change says that it is under way."""

    def tell(event: Event) -> None:
        under_way()
        cluster.tell(event)

    return replace(cluster, tell=tell)


async def _switch_over(cluster: Cluster, members: tuple[Member, ...]) -> None:
    design = cluster.design
    site = in_charge(await cluster.observe(keepers(design))) if design.spec.sites else ""
    own = design.at(site).of(members[0].component)
    await cluster.carry_out(switchover_of(design, members[0].component, "", await cluster.observe(own)))


def _cut_off(_digest: str, folder: Path) -> None:
    (folder / NOTE).write_text(CUT_OFF)

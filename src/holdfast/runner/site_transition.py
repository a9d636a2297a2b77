"""A whole site comes or goes. Like every transition it may be cut off anywhere: the layout says how far it is."""

from collections.abc import Callable, Container, Mapping
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from pathlib import Path

from holdfast.design.design import Design
from holdfast.design.layout import Layout, layout_of
from holdfast.design.site_transition import (
    during,
    removal_of,
    removal_sentences,
    reused_numbers,
    site_obstacles,
    survivor,
)
from holdfast.design.transition import Phase, phases_of
from holdfast.model.spec import Host
from holdfast.runner import remote_tasks, removal
from holdfast.runner.context import RunContext
from holdfast.runner.fleet import Fleet, observe
from holdfast.runner.mail import stranded
from holdfast.runner.membership import COMMAND_TIMEOUT_S
from holdfast.runner.operation import backup_tasks
from holdfast.runner.plan import HostState, Plan
from holdfast.runner.site_switch import against_removal, keepers
from holdfast.runner.state import FORMER_LAYOUT
from holdfast.runner.transition import Keep, Reach, Transition, fleet_of, read_layout, refuse, returning, write_layout
from holdfast.wire.base import Wire

Values = Callable[[Design], Mapping[str, str]]


def transition_to(design: Design, folder: Path, without: frozenset[str], reach: Reach) -> Transition:
    """Return the way from the layout that an operator's folder knows to a design. Raises RunError."""
    now = read_layout(folder)
    if not now:
        if former := read_layout(folder, FORMER_LAYOUT):
            refuse(reused_numbers(former, design, str(folder / FORMER_LAYOUT)))
        return Transition(folder, (), without, reach)
    refuse(site_obstacles(now, design, without))
    if now.sites and not design.spec.sites:
        phase = removal_of(now, design)
        return SiteRemoval(folder, phases_of(survivor(phase), design, without), without, reach, phase)
    if design.spec.sites and not now.sites:
        return SiteAddition(folder, (), without, reach, now, design)
    phases = phases_of(now, design, without)
    return (
        AtTwoSites(folder, phases, without, reach, now) if now.sites else Transition(folder, phases, without, reach)
    )


@dataclass(frozen=True, slots=True)
class AtTwoSites(Transition):
    """Both sites stay."""

    now: Layout

    async def checked(self, fleet: Fleet, host_states: Mapping[str, HostState]) -> tuple[str, ...]:
        """Say what will happen, even if only the layout changes: an empty plan is not applied."""
        stale = not self.now.standby or not self.without.issuperset(self.now.outdated)
        return await Transition.checked(self, fleet, host_states) or ("record what runs at each site",) * stale

    def record(self, layout: Layout) -> None:
        """Also write down who has missed a change of hosts."""
        missed = self.without.intersection(layout.names if self.phases else self.now.outdated)
        write_layout(self.folder, replace(layout, outdated=tuple(sorted(missed))))


@dataclass(frozen=True, slots=True)
class SiteAddition(Transition):
    """A standby site starts as a new cluster does: all its members at once."""

    now: Layout
    target: Design

    async def checked(self, fleet: Fleet, host_states: Mapping[str, HostState]) -> tuple[str, ...]:
        """Raise RunError for hosts of a removed site: their old term could put their old data in charge."""
        refuse(returning(self.now.names, self.target, host_states))
        return ()

    async def carry_out(self, ctx: RunContext, plan: Plan, command: str, values: Values, keep: Keep) -> None:
        """Make the changes of a plan. Raises RunError."""
        first, second = (ctx.design.at(each.name) for each in ctx.design.spec.sites)
        if not self.now.unsettled:
            # A restore may have brought back what an earlier standby left.
            await _forget_sites(ctx, first, set(ctx.design.spec.layers).difference(self.now.layers))
            standby = ctx.design.spec.sites[1].name
            write_layout(self.folder, replace(self.now, unsettled=frozenset(second.members), standby=standby))
            await keep(ctx)
        await Transition.carry_out(self, ctx, plan, command, values, keep)


@dataclass(frozen=True, slots=True)
class SiteRemoval(Transition):
    """The site that is not in charge is cleared, and then the other one forgets that there were two.

    ``phases``: what is left of an unfinished change of hosts at the site that stays.
    """

    clearing: Phase

    def record(self, layout: Layout) -> None:
        """Also write down that the removal has not ended."""
        write_layout(self.folder, during(self.clearing, layout))

    async def checked(self, fleet: Fleet, host_states: Mapping[str, HostState]) -> tuple[str, ...]:
        """Say what will happen. Raises RunError when it is not safe now, UnreachableError for a silent old host."""
        phase = self.clearing
        if not phase.start.removed_site and not fleet.unreachable:
            async with self._whole._former(fleet) as former:
                both = _with(fleet, former)
                living = frozenset(each for each in keepers(phase.before) if each.host not in self.without)
                readings = await observe(phase.before, both, living - phase.start.unsettled)
                refuse(against_removal(phase.before, phase.released[0].site, readings))
                refuse(await stranded(phase.before, phase.after, both))
        return (*removal_sentences(phase, self.without), *await Transition.checked(self, fleet, host_states))

    async def release(self, ctx: RunContext, host: str) -> None:
        """Also delete its term, of which a design without sites knows nothing: it would overrule later sites."""
        await removal.release(replace(ctx, design=self.clearing.before), host)

    @property
    def _whole(self) -> Transition:
        """The transition that has all hosts which are still to leave, at either site."""
        phase = replace(self.clearing, released=()) if self.clearing.start.removed_site else self.clearing
        return Transition(self.folder, (phase, *self.phases), self.without, self.reach)

    async def carry_out(self, ctx: RunContext, plan: Plan, command: str, values: Values, keep: Keep) -> None:
        """Make the changes of a plan. Raises RunError."""
        phase, whole = self.clearing, self._whole
        kept, gone = (each.name for each in phase.before.spec.sites)
        async with whole._former(ctx.fleet) as former, whole._locked(ctx, former, command):
            if not phase.start.removed_site:
                site = phase.before.at(gone)
                await removal.remove_site(replace(ctx, design=site, fleet=fleet_of(site, ctx.fleet, former)))
                self.record(survivor(phase))
                await keep(ctx)
            fleet = _with(ctx.fleet, former)
            for member in (each for each in keepers(phase.before.at(kept)) if each.host in fleet.wires):
                # A host that has booted since an apply was cut off would wait for the other site for ever.
                await fleet.run(
                    member.host, phase.before.components[member.component].leading.open_gate, COMMAND_TIMEOUT_S
                )
        await Transition.carry_out(self, ctx, plan, command, values, keep)
        await _forget_sites(ctx, removal_of(during(phase, layout_of(ctx.design)), ctx.design).before.at(kept))
        # Its newest backup may be older than the last switch, and nothing remembers that switch any more.
        for task in backup_tasks(ctx.design, datetime.now(UTC), self.without):
            await remote_tasks.carry_out(ctx, task)
        write_layout(self.folder, layout_of(ctx.design))


def _with(fleet: Fleet, former: Mapping[Host, Wire]) -> Fleet:
    return Fleet({**fleet.wires, **{host.name: wire for host, wire in former.items()}}, {})


async def _forget_sites(ctx: RunContext, site: Design, new_layers: Container[str] = ()) -> None:
    for member, context in site.contexts.items():
        argv = site.components[member.component].membership.forget_sites(context)
        if argv and member.host in ctx.fleet.wires and context.layer.name not in new_layers:
            await ctx.fleet.run(member.host, argv, COMMAND_TIMEOUT_S)

"""Add or remove a whole site.

Like every change of hosts (a *transition*; see `core/host_changes/transition.py`), this may be interrupted. Its
progress is saved in the *layout*, the stored record of which members run on which hosts. To *clear* a host is to
remove Holdfast from it.
"""

from collections.abc import Container, Mapping
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from pathlib import Path

from holdfast.config.spec import Host
from holdfast.core import remote_tasks
from holdfast.core.apply import removal
from holdfast.core.context import RunContext
from holdfast.core.design.design import Design
from holdfast.core.design.layout import Layout, layout_of
from holdfast.core.extensions import find_host_change_obstacles
from holdfast.core.fleet import Fleet, observe
from holdfast.core.host_changes.membership import COMMAND_TIMEOUT_S
from holdfast.core.host_changes.phases import Phase, plan_phases
from holdfast.core.host_changes.transition import (
    ConnectFormerHost,
    GetValues,
    PushState,
    Transition,
    find_returning_hosts,
    make_phase_fleet,
    read_layout,
    refuse_unsafe_change,
    write_layout,
)
from holdfast.core.operation import backup_tasks
from holdfast.core.plan.plan import HostState, Plan
from holdfast.features.sites.change_plan import (
    describe_removal,
    layout_during_removal,
    remaining_site_layout,
    removal_phase,
    reused_number_obstacles,
    site_obstacles,
)
from holdfast.features.sites.switch import find_term_keepers, list_removal_obstacles
from holdfast.ssh.connection import Wire
from holdfast.state.copies import FORMER_LAYOUT


def transition_to(
    design: Design, folder: Path, excluded_hosts: frozenset[str], connect_former_host: ConnectFormerHost
) -> Transition:
    """Return the transition to ``design``, starting from the layout stored in ``folder``. Raises RunError."""
    layout = read_layout(folder)
    if not layout:
        if former_layout := read_layout(folder, FORMER_LAYOUT):
            refuse_unsafe_change(reused_number_obstacles(former_layout, design, str(folder / FORMER_LAYOUT)))
        return Transition(folder, (), excluded_hosts, connect_former_host)
    refuse_unsafe_change(site_obstacles(layout, design, excluded_hosts))
    if layout.sites and not design.spec.sites:
        phase = removal_phase(layout, design)
        remaining_phases = plan_phases(remaining_site_layout(phase), design, excluded_hosts)
        return SiteRemoval(folder, remaining_phases, excluded_hosts, connect_former_host, phase)
    if design.spec.sites and not layout.sites:
        return SiteAddition(folder, (), excluded_hosts, connect_former_host, layout, design)
    phases = plan_phases(layout, design, excluded_hosts)
    if layout.sites:
        return TwoSiteTransition(folder, phases, excluded_hosts, connect_former_host, layout)
    return Transition(folder, phases, excluded_hosts, connect_former_host)


@dataclass(frozen=True, slots=True)
class TwoSiteTransition(Transition):
    """A transition of a cluster that has two sites before and after it."""

    current_layout: Layout

    async def check_and_describe(self, fleet: Fleet, host_states: Mapping[str, HostState]) -> tuple[str, ...]:
        """Describe the transition.

        If no member moves but the stored layout is outdated, updating the layout is listed as a step. Otherwise the
        plan would be empty, and would not be applied.
        """
        if moves := await Transition.check_and_describe(self, fleet, host_states):
            return moves
        hosts_to_update = set(self.current_layout.outdated_hosts) - self.excluded_hosts
        return ("record the layout of each site",) if hosts_to_update else ()

    def record_layout(self, layout: Layout) -> None:
        """Record the layout. An excluded host is marked as outdated if it has missed a change of members."""
        outdated_hosts = self.excluded_hosts.intersection(
            layout.host_names if self.phases else self.current_layout.outdated_hosts
        )
        write_layout(self.folder, replace(layout, outdated_hosts=tuple(sorted(outdated_hosts))))


@dataclass(frozen=True, slots=True)
class SiteAddition(Transition):
    """A transition that adds a standby site, starting all its members at once as in a new cluster."""

    current_layout: Layout
    target: Design

    async def check_and_describe(self, fleet: Fleet, host_states: Mapping[str, HostState]) -> tuple[str, ...]:
        """Raise RunError if a new host belonged to a removed site: that host could take charge with old data."""
        refuse_unsafe_change(find_returning_hosts(self.current_layout.host_names, self.target, host_states))
        return ()

    async def carry_out(
        self, ctx: RunContext, plan: Plan, command: str, values: GetValues, push_state: PushState
    ) -> None:
        """Make the changes of a plan. Raises RunError."""
        first_site, second_site = (ctx.design.at(site.name) for site in ctx.design.spec.sites)
        if not self.current_layout.unsettled_members:
            # This is a fresh start, not the resumption of an interrupted run. If the cluster once had a standby site,
            # a restore may have brought records of that site back into the data. Remove them first.
            new_layers = set(ctx.design.spec.layers).difference(self.current_layout.layers)
            await _forget_sites(ctx, first_site, new_layers)
            standby = ctx.design.spec.sites[1].name
            write_layout(
                self.folder,
                replace(self.current_layout, unsettled_members=frozenset(second_site.members), standby_site=standby),
            )
            await push_state(ctx)
        await Transition.carry_out(self, ctx, plan, command, values, push_state)


@dataclass(frozen=True, slots=True)
class SiteRemoval(Transition):
    """A transition that clears the standby site, then turns the remaining site into a cluster without sites.

    - ``clearing_phase``: the phase in which the standby site is cleared.
    - ``phases``: the rest of an unfinished change of hosts at the remaining site, if there is one.
    """

    clearing_phase: Phase

    def record_layout(self, layout: Layout) -> None:
        """Record the layout, marking the removal as unfinished."""
        write_layout(self.folder, layout_during_removal(self.clearing_phase, layout))

    async def check_and_describe(self, fleet: Fleet, host_states: Mapping[str, HostState]) -> tuple[str, ...]:
        """Describe the removal. Raises RunError if it is unsafe now, UnreachableError if an old host is down."""
        phase = self.clearing_phase
        if not phase.start.removed_site and not fleet.unreachable:
            async with self._combined_transition._connect_former_hosts(fleet) as former_wires:
                whole_fleet = _extend_fleet(fleet, former_wires)
                live_keepers = frozenset(
                    member for member in find_term_keepers(phase.before) if member.host not in self.excluded_hosts
                )
                readings = await observe(phase.before, whole_fleet, live_keepers - phase.start.unsettled_members)
                refuse_unsafe_change(list_removal_obstacles(phase.before, phase.released[0].site, readings))
                refuse_unsafe_change(await find_host_change_obstacles(phase.before, phase.after, whole_fleet))
        return (
            *describe_removal(phase, self.excluded_hosts),
            *await Transition.check_and_describe(self, fleet, host_states),
        )

    async def clear_leaving_host(self, ctx: RunContext, host: str) -> None:
        """Clear a host using the two-site design, so that its stored term is deleted too.

        The term is a counter of site switches, and the highest term decides which site is in charge. If a site is
        added later, counting starts again, so a leftover term would overrule the new ones.
        """
        await removal.clear_leaving_host(replace(ctx, design=self.clearing_phase.before), host)

    @property
    def _combined_transition(self) -> Transition:
        """The transition that covers all hosts which have yet to leave, at either site."""
        phase = self.clearing_phase
        if phase.start.removed_site:
            phase = replace(phase, released=())
        return Transition(self.folder, (phase, *self.phases), self.excluded_hosts, self.connect_former_host)

    async def carry_out(
        self, ctx: RunContext, plan: Plan, command: str, values: GetValues, push_state: PushState
    ) -> None:
        """Make the changes of a plan. Raises RunError."""
        phase, combined_transition = self.clearing_phase, self._combined_transition
        remaining_site, removed_site = (site_spec.name for site_spec in phase.before.spec.sites)
        async with (
            combined_transition._connect_former_hosts(ctx.fleet) as former_wires,
            combined_transition._lock_former_hosts(ctx, former_wires, command),
        ):
            if not phase.start.removed_site:
                site = phase.before.at(removed_site)
                await removal.remove_site(
                    replace(ctx, design=site, fleet=make_phase_fleet(site, ctx.fleet, former_wires))
                )
                self.record_layout(remaining_site_layout(phase))
                await push_state(ctx)
            fleet = _extend_fleet(ctx.fleet, former_wires)
            for member in find_term_keepers(phase.before.at(remaining_site)):
                if member.host in fleet.wires:
                    # Let the host serve without a confirmation that its site is in charge. Otherwise, if it has
                    # rebooted during the removal, it would wait for the removed site for ever.
                    open_gate_argv = phase.before.components[member.component].leading.open_gate
                    await fleet.run(member.host, open_gate_argv, COMMAND_TIMEOUT_S)
        await Transition.carry_out(self, ctx, plan, command, values, push_state)
        # Some components that must forget the site exist only in a two-site design. Build one from the new layout.
        updated_layout = layout_during_removal(phase, layout_of(ctx.design))
        two_site_design = removal_phase(updated_layout, ctx.design).before
        await _forget_sites(ctx, two_site_design.at(remaining_site))
        # Make a new backup. The latest backup may predate the last site switch, and so lack the other site's
        # writes. The record of that switch is gone now, so a restore could no longer detect this.
        for task in backup_tasks(ctx.design, datetime.now(UTC), self.excluded_hosts):
            await remote_tasks.carry_out(ctx, task)
        write_layout(self.folder, layout_of(ctx.design))


def _extend_fleet(fleet: Fleet, former_wires: Mapping[Host, Wire]) -> Fleet:
    return Fleet({**fleet.wires, **{host.name: wire for host, wire in former_wires.items()}}, {})


async def _forget_sites(ctx: RunContext, site: Design, new_layers: Container[str] = ()) -> None:
    """Remove all traces of a second site from the data of ``site``. Skip ``new_layers``, which have no data yet."""
    for member, context in site.contexts.items():
        argv = site.components[member.component].membership.forget_sites(context)
        if argv and member.host in ctx.fleet.wires and context.layer.name not in new_layers:
            await ctx.fleet.run(member.host, argv, COMMAND_TIMEOUT_S)

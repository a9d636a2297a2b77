"""Carry out a transition: a change in which members leave or join the cluster, in one or more phases.

The *layout* is the stored record of which members run on which hosts. It is written before each step that changes it,
so the next apply can resume an interrupted transition, with the same cluster file or a different one. A member that
is still joining or leaving is marked there as *unsettled*.
"""

import json
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping
from contextlib import AsyncExitStack, asynccontextmanager, nullcontext, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from holdfast.config.spec import Host
from holdfast.core.apply import converge, removal
from holdfast.core.apply.key_pairs import ensure_key_pairs
from holdfast.core.context import RunContext
from holdfast.core.contract.probes import State
from holdfast.core.design.design import Design
from holdfast.core.design.layout import Layout, layout_of
from holdfast.core.errors import LockedError, RunError, UnreachableError
from holdfast.core.extensions import find_host_change_obstacles
from holdfast.core.fleet import Fleet, find_unlisted_backups, inspect_hosts, list_backups, observe
from holdfast.core.host_changes import membership, transfers
from holdfast.core.host_changes.phases import (
    Phase,
    describe_transition,
    displaced_hosts,
    phases_by_site,
    surviving_archives,
    transition_obstacles,
)
from holdfast.core.host_changes.transfer_plan import layout_during_transfers
from holdfast.core.lock import locked
from holdfast.core.plan.plan import HostState, Plan, make_plan
from holdfast.core.remote_tasks import follow
from holdfast.features.sites.switch import is_standby_site
from holdfast.host import files, records
from holdfast.ssh.connection import LoginError, Wire, WireError
from holdfast.ssh.known_keys import KnownKeys
from holdfast.state.copies import FORMER_LAYOUT
from holdfast.state.folder import claim
from holdfast.state.formats import find_forgotten_backup_hosts, migrate_layout
from holdfast.state.lab_state import HOST_KEYS, LAYOUT

# Opens a wire to a host that is no longer in the cluster file.
ConnectFormerHost = Callable[[Host], Awaitable[Wire]]
# Returns the values, such as passwords, for the placeholders of a design.
GetValues = Callable[[Design], Mapping[str, str]]
# Copies the operator's state to the servers.
PushState = Callable[[RunContext], Awaitable[None]]


def read_layout(folder: Path, name: str = LAYOUT) -> Layout | None:
    """Return the layout in an operator's folder; None until the first apply has finished. Raises RunError."""
    try:
        return _parse_layout((folder / name).read_text())
    except FileNotFoundError:
        return None
    except (OSError, ValueError) as error:
        raise RunError(f"{folder / name} cannot be read ({error}): fetch it again with holdfast join") from error


def _parse_layout(text: str) -> Layout:
    """Return the layout in a JSON text. Raises ValueError if it is malformed or incomplete.

    A missing key must not take its default, which could make an unsettled member count as a full copy of the data.
    """
    data = migrate_layout(records.parse(dict[str, Any], text))
    layout = records.load(Layout, data)
    if missing_keys := records.dump(layout).keys() - data.keys():
        raise ValueError(f"it lacks {', '.join(sorted(missing_keys))}")
    return layout


def write_layout(folder: Path, layout: Layout) -> None:
    """Write the layout atomically. Raises RunError.

    ``highest_folder_number``, the highest number that an off-site backup folder has ever had, is carried over from
    the previous layout, because the cluster file does not show it.
    """
    claim(folder)
    stored_layout = read_layout(folder)
    if previous_layout := stored_layout or read_layout(folder, FORMER_LAYOUT):
        layout = replace(
            layout, highest_folder_number=max(layout.highest_folder_number, previous_layout.highest_folder_number)
        )
    if stored_layout:
        # Forget the SSH host keys of hosts that have left. If such an address is used again, it belongs to a
        # reinstalled or different machine, which has another key.
        for address in {host.address for host in stored_layout.hosts} - {host.address for host in layout.hosts}:
            KnownKeys(folder / HOST_KEYS).forget(address)
    files.replace(folder.resolve() / LAYOUT, json.dumps(records.dump(layout), indent=1, sort_keys=True) + "\n", 0o600)


def forget_layout(folder: Path) -> None:
    """Forget a cluster's servers after all were lost, so that the next apply may name any other hosts."""
    if (layout_file := folder.resolve() / LAYOUT).exists():
        claim(folder)
        files.move(layout_file, layout_file.with_name(FORMER_LAYOUT))


def refuse_layout(folder: Path, design: Design) -> None:
    """Raise RunError if a design cannot be applied to the layout in a folder.

    Call this before connecting, because connecting would fail with an error that does not reveal the cause.
    """
    layout = read_layout(folder)
    refuse_tunnel_switch(layout, design)
    # After all servers were lost, check the former layout: restoring the backups needs the same engine versions.
    _refuse_other_debian(layout or read_layout(folder, FORMER_LAYOUT), design)
    if layout and layout.survivor:
        raise RunError(f"holdfast restore --survivor {layout.survivor} was interrupted: run it again first")


def _refuse_other_debian(layout: Layout | None, design: Design) -> None:
    if layout and layout.debian is not design.spec.debian:
        raise RunError(
            f"this cluster was set up on Debian {layout.debian}, and the engines of Debian {design.spec.debian} "
            f"cannot take over its data. Nothing was changed. Write `debian: {layout.debian}`, and migrate to a "
            "new cluster instead: see docs/how-to/major-upgrades.md"
        )


def refuse_tunnel_switch(layout: Layout | None, design: Design) -> None:
    """Raise RunError if a design would switch the WireGuard tunnel of a running cluster on or off."""
    if layout and layout.wireguard != design.spec.wireguard:
        raise RunError(
            f"`wireguard` cannot be switched {'off' if layout.wireguard else 'on'} in a running cluster: all hosts "
            "would change their addresses at once. Nothing was changed. "
            "Undo the edit, or see docs/how-to/wireguard.md"
        )


@dataclass(frozen=True, slots=True)
class Transition:
    """The steps from the layout in an operator's ``folder`` to a design.

    ``phases`` is empty unless members join or leave. The operator names ``excluded_hosts`` with --without.
    """

    folder: Path
    phases: tuple[Phase, ...]
    excluded_hosts: frozenset[str]
    connect_former_host: ConnectFormerHost

    def record_layout(self, layout: Layout) -> None:
        """Record the transition's progress."""
        write_layout(self.folder, layout)

    def refuse_moves_during_pause(self, design: Design) -> None:
        """Raise RunError if data would change hosts in the apply that updates a version before 1.1."""
        if any(phase.regrouped_components or phase.transfers for phase in self.phases):
            raise RunError("servers of a version before 1.1 cannot join or leave: apply the previous file first")
        if not read_layout(self.folder) and (hosts := ", ".join(find_forgotten_backup_hosts(design.spec))):
            raise RunError(
                f"the backups are on {hosts}, and this version would choose other hosts and leave them behind: "
                f"write `to: [{{hosts: [{hosts}]}}]` in the backup layer. You can move them in a later apply"
            )

    async def check_and_describe(self, fleet: Fleet, host_states: Mapping[str, HostState]) -> tuple[str, ...]:
        """Describe the steps. Raises RunError if they are unsafe now, UnreachableError if a leaving host is down."""
        if not self.phases:
            return ()
        known_hosts = {identifier for host in self.phases[0].start.hosts for identifier in (host.name, host.address)}
        reasons = [
            *transition_obstacles(self.phases, self.excluded_hosts),
            *find_returning_hosts(known_hosts, self.phases[-1].after, host_states),
        ]
        if not reasons and not fleet.unreachable:
            async with self._connect_former_hosts(fleet) as former_wires:
                old_fleet = make_phase_fleet(self.phases[0].before, fleet, former_wires)
                for phases in phases_by_site(self.phases).values():
                    site_transition = replace(self, phases=phases)
                    reasons += await site_transition._find_unhealthy_members(old_fleet)
                    reasons += await site_transition._find_endangered_backups(old_fleet)
                reasons += await find_host_change_obstacles(self.phases[0].before, self.phases[-1].after, old_fleet)
        refuse_unsafe_change(reasons)
        return describe_transition(self.phases, self.excluded_hosts)

    async def _find_unhealthy_members(self, fleet: Fleet) -> list[str]:
        first_phase = self.phases[0]
        if first_phase.start.unsettled_members:
            # An interrupted apply may have left a member unhealthy, and only continuing repairs it. The health gates
            # still protect each step.
            return []
        required_members = frozenset(
            member
            for phase in self.phases
            for name in phase.regrouped_components
            for member in first_phase.staying_members(name)
        )
        return [
            f"{member.name} must be healthy while others join or leave, but is {reading.state}: {reading.reason}. "
            "Repair it with the previous cluster file first, or power off and remove its host, using --without"
            for member, reading in sorted((await observe(first_phase.before, fleet, required_members)).items())
            if reading.state is not State.OK
        ]

    async def _find_endangered_backups(self, fleet: Fleet) -> list[str]:
        """Return an error message for each database whose backups are all in repositories that will be dropped."""
        first_phase, engines = self.phases[0], self.phases[-1].after.components
        names = [name for name in first_phase.start.archives if name in engines and engines[name].backups.inventory]
        surviving_repositories = {
            repository for name in names for repository in surviving_archives(self.phases, name)
        }
        old_repositories = [repository for name in names for repository in first_phase.start.archives[name]]
        repositories = dict(enumerate(old_repositories, start=1))
        dropped_repositories = set(old_repositories) - surviving_repositories - self.excluded_hosts
        # During a transfer the inventories cannot be compared, because the hosts use different repositories.
        if first_phase.start.transfers or not dropped_repositories:
            return []
        if await is_standby_site(first_phase.before, fleet):
            # A standby site cannot make backups, and starts with a full one when it takes over.
            return []
        inventories = await list_backups(first_phase.before, fleet, thorough=False)
        # ``repositories`` is numbered as in the previous cluster file, and the servers report the same numbers.
        backed_up_databases = {
            inventory.database
            for inventory in inventories
            if repositories.get(inventory.repository_number, inventory.location) in surviving_repositories
            and inventory.backups
        }
        # A database is missing from the inventories if its listing failed. After an interrupted apply that is
        # expected, because a half-changed member cannot list its backups.
        unlisted_databases = []
        if not first_phase.start.unsettled_members:
            unlisted_databases = find_unlisted_backups(first_phase.before, self.excluded_hosts, inventories)
        all_databases = {*unlisted_databases, *(inventory.database for inventory in inventories)}
        return [
            f"no remaining repository has a backup of {name}. "
            "Run holdfast backup run with the previous cluster file first"
            + (f"; if {name} is new, add it in a separate apply" if name in unlisted_databases else "")
            for name in sorted(all_databases - backed_up_databases)
        ]

    @asynccontextmanager
    async def _connect_former_hosts(self, fleet: Fleet) -> AsyncIterator[dict[Host, Wire]]:
        """Yield wires to the live hosts whose name and address are no longer in the cluster file."""
        displaced = displaced_hosts(self.phases[0].start, self.phases[-1].after)
        released_hosts = (host for phase in self.phases for host in phase.released)
        wires: dict[Host, Wire] = {}
        async with AsyncExitStack() as stack:
            for host in (host for host in released_hosts if host.name not in self.excluded_hosts):
                try:
                    wires[host] = await self.connect_former_host(host)
                    stack.push_async_callback(wires[host].close)
                except WireError as error:
                    if host not in displaced:
                        raise UnreachableError(
                            f"{error}\n{host.name} is being removed, but does not answer; nothing was changed. If it "
                            f"is permanently lost, make sure that it stays off and add --without {host.name}"
                        ) from error
                    if isinstance(error, LoginError) and host.address != displaced[host].address:
                        raise UnreachableError(
                            f"{error}\n{host.name} may still be running at {host.address}; nothing was changed. "
                            "Remove that cause, or switch that machine off"
                        ) from error
                    # The machine already has its new address, or a new machine has replaced it.
                    wires[host] = fleet.wires[displaced[host].name]
            yield wires

    async def carry_out(
        self, ctx: RunContext, plan: Plan, command: str, values: GetValues, push_state: PushState
    ) -> None:
        """Apply a plan. ``push_state`` copies the operator's state to the servers. Raises RunError."""
        if not self.phases:
            # Only a plain apply continues after one application has failed. During a rotation or any other command,
            # the cause of the failure probably affects all applications.
            await converge.apply(ctx, plan, keep_going=command == "apply" and not ctx.design.spec.rotation)
            self.record_layout(layout_of(ctx.design))
            return
        async with (
            self._connect_former_hosts(ctx.fleet) as former_wires,
            self._lock_former_hosts(ctx, former_wires, command),
        ):
            await converge.stop_foreign_services(ctx, plan)
            for phase in self.phases:
                old_ctx = replace(
                    ctx, design=phase.before, fleet=make_phase_fleet(phase.before, ctx.fleet, former_wires)
                )
                await self._shrink(old_ctx, phase, ctx, push_state)
                fleet = make_phase_fleet(phase.after, ctx.fleet, former_wires)
                successors = phase.successors(ctx.design)
                new_ctx = replace(
                    ctx, design=phase.after, fleet=fleet, values=values(phase.after), successors=successors
                )
                await self._grow(new_ctx, phase, push_state)

    @asynccontextmanager
    async def _lock_former_hosts(
        self, ctx: RunContext, former_wires: Mapping[Host, Wire], command: str
    ) -> AsyncIterator[None]:
        displaced = displaced_hosts(self.phases[0].start, ctx.design)
        async with AsyncExitStack() as stack:
            for host, wire in former_wires.items():
                fleet = Fleet({host.name: wire}, {})
                # A displaced host changes its name or its address. This run may already hold its lock under the new
                # name or address, so a LockedError is expected.
                with suppress(LockedError) if host in displaced else nullcontext():
                    for running_task in (await stack.enter_async_context(locked(fleet, command))).values():
                        await follow(replace(ctx, fleet=fleet), host.name, running_task)
            yield

    async def _shrink(self, old_ctx: RunContext, phase: Phase, target_ctx: RunContext, push_state: PushState) -> None:
        """Remove the members and hosts that leave in a phase. ``target_ctx`` has the design after the last phase."""
        if not phase.leaving and not phase.released:
            return
        self.record_layout(replace(phase.start, unsettled_members=phase.start.unsettled_members | phase.leaving))
        await push_state(target_ctx)
        for (site_phase,) in phases_by_site((phase,)).values():
            await membership.leave(
                replace(old_ctx, design=site_phase.before, successors=site_phase.successors(target_ctx.design)),
                site_phase,
            )
        for host in phase.released:
            if host.name in old_ctx.fleet.wires:
                await self.clear_leaving_host(old_ctx, host.name)

    async def clear_leaving_host(self, ctx: RunContext, host: str) -> None:
        """Clear a host whose members have left. Raises RunError."""
        await removal.clear_leaving_host(ctx, host)

    async def _grow(self, ctx: RunContext, phase: Phase, push_state: PushState) -> None:
        """Add the members that join in a phase, and move backups, logs and metrics to their new hosts."""
        final_layout = layout_of(phase.after)
        departed_members = (phase.leaving | phase.start.unsettled_members).difference(phase.after.members)
        interim_layout = replace(
            layout_during_transfers(phase.start, final_layout, phase.transfers),
            unsettled_members=phase.joining | departed_members,
        )
        lost_transfers, sites_with_gap = [], []
        for (site_phase,) in phases_by_site((phase,)).values():
            site_ctx = replace(ctx, design=site_phase.after)
            started_transfers = (
                transfer for transfer in site_phase.transfers if transfer in interim_layout.transfers
            )
            lost_transfers += [
                transfer for transfer in started_transfers if await transfers.has_lost_copy(site_ctx, transfer)
            ]
            await transfers.abandon_partial_copies(site_ctx, site_phase.start, site_phase.transfers)
            if transfers.report_dead_targets(site_ctx, site_phase.start, site_phase.transfers):
                sites_with_gap.append(site_phase.after)
        intact_transfers = tuple(transfer for transfer in interim_layout.transfers if transfer not in lost_transfers)
        interim_layout = replace(interim_layout, transfers=intact_transfers)
        self.record_layout(interim_layout)
        await push_state(ctx)
        if phase.joining or phase.transfers:
            await converge.install_prerequisites(ctx, await _replan(ctx))
            ctx = await ensure_key_pairs(ctx)
        if new_transfers := [transfer for transfer in phase.transfers if transfer not in interim_layout.transfers]:
            await transfers.seed(ctx, new_transfers)
            self.record_layout(replace(interim_layout, transfers=phase.transfers))
            await push_state(ctx)
        if phase.joining:
            await membership.join(ctx, phase)
        if phase.transfers:
            # Apply everything except removals ("-"): the old members must run until the new ones have caught up.
            plan = await _replan(ctx)
            await converge.apply(
                ctx, replace(plan, changes=tuple(change for change in plan.changes if change.action != "-"))
            )
            for (site_phase,) in phases_by_site((phase,)).values():
                site_ctx = replace(ctx, design=site_phase.after)
                if await transfers.catch_up(site_ctx, site_phase.transfers):
                    await transfers.take_backups(site_ctx)
            self.record_layout(replace(final_layout, unsettled_members=departed_members))
            await push_state(ctx)
        await converge.apply(ctx, await _replan(ctx))
        for site in sites_with_gap:
            await transfers.take_backups(replace(ctx, design=site))
        self.record_layout(final_layout)


def refuse_unsafe_change(reasons: Iterable[str]) -> None:
    """Raise RunError if there are any reasons against a change of hosts."""
    if all_reasons := tuple(reasons):
        raise RunError("\n  ".join(("this change of hosts is not safe; nothing was changed:", *all_reasons)))


def find_returning_hosts(known_hosts: set[str], target: Design, host_states: Mapping[str, HostState]) -> list[str]:
    """Return an error message for each new host that was once removed as dead and still runs its old members.

    ``known_hosts`` contains the names or addresses of hosts that are not new.
    """
    new_hosts = (host for host in target.spec.hosts if known_hosts.isdisjoint((host.name, host.address)))
    return [
        f"{host.name} is new, but still has members from its earlier use in this cluster. Reinstall Debian on it"
        for host in new_hosts
        if host.name in host_states and host_states[host.name].ledger["units"]
    ]


def make_phase_fleet(design: Design, fleet: Fleet, former_wires: Mapping[Host, Wire]) -> Fleet:
    """Return the fleet of an intermediate design, which may include hosts that are no longer in the cluster file."""
    wires = {host.name: former_wires.get(host) or fleet.wires.get(host.name) for host in design.spec.hosts}
    return Fleet({name: wire for name, wire in wires.items() if wire}, {})


async def _replan(ctx: RunContext) -> Plan:
    host_states, failures = await inspect_hosts(ctx.design, ctx.fleet, ctx.values)
    plan = make_plan(ctx.design, host_states, failures, ctx.secret_names)
    # A takeover stops a service that Holdfast does not manage, and needs the operator's consent. All takeovers that
    # the operator confirmed are done by now, so any takeover in this plan is unconfirmed and must be refused.
    if reasons := failures | {change.member.host: change.description for change in plan.takeovers}:
        raise RunError("; ".join(f"{host}: {reason}" for host, reason in reasons.items()))
    return plan

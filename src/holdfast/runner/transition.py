"""Carrying a transition out: members leave and join, phase by phase.

The layout is written down before each act that changes it, so the next apply goes on from there, with the same file
or with another one.
"""

import json
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path

from holdfast.design.design import Design
from holdfast.design.layout import Layout, layout_of, saved_layout
from holdfast.design.transfers import under_way
from holdfast.design.transition import (
    Phase,
    by_site,
    displaced,
    lasting_archives,
    obstacles,
    sentences,
)
from holdfast.host import files
from holdfast.model.probes import State
from holdfast.model.spec import Host
from holdfast.runner import converge, membership, removal, transfers
from holdfast.runner.context import RunContext
from holdfast.runner.errors import RunError, UnreachableError
from holdfast.runner.fleet import Fleet, list_backups, look, observe, unlisted
from holdfast.runner.key_pairs import with_keys
from holdfast.runner.lab_state import HOST_KEYS, LAYOUT
from holdfast.runner.lock import LockedError, locked
from holdfast.runner.mail import stranded
from holdfast.runner.plan import HostState, Plan, make_plan
from holdfast.runner.remote_tasks import follow
from holdfast.runner.site_switch import stands_by
from holdfast.runner.state import FORMER_LAYOUT
from holdfast.wire.base import Wire, WireError
from holdfast.wire.known_keys import KnownKeys

# Opens a wire to a host that the file no longer has.
Reach = Callable[[Host], Awaitable[Wire]]
Keep = Callable[[RunContext], Awaitable[None]]


def read_layout(folder: Path, name: str = LAYOUT) -> Layout | None:
    """Return the layout that an operator's folder knows; None before the first apply has ended. Raises RunError."""
    try:
        return saved_layout(json.loads((folder / name).read_text()))
    except FileNotFoundError:
        return None
    except (OSError, ValueError, KeyError, TypeError, AttributeError) as error:
        raise RunError(f"{folder / name} cannot be read ({error}): holdfast join gets it again") from error


def write_layout(folder: Path, layout: Layout) -> None:
    """Write the layout atomically. It inherits ``last_folder``, which no cluster file tells. Raises RunError."""
    former = read_layout(folder)
    if last := former or read_layout(folder, FORMER_LAYOUT):
        layout = replace(layout, last_folder=max(layout.last_folder, last.last_folder))
    if former:
        # A host that has left comes back reinstalled, or its address goes to another machine.
        for address in {host.address for host in former.hosts} - {host.address for host in layout.hosts}:
            KnownKeys(folder / HOST_KEYS).forget(address)
    files.replace(folder.resolve() / LAYOUT, json.dumps(layout.as_json(), indent=1, sort_keys=True) + "\n", 0o600)


def forget_layout(folder: Path) -> None:
    """Forget the servers of a cluster: none of them is left, and the next apply may name any others."""
    if (layout := folder.resolve() / LAYOUT).exists():
        files.move(layout, layout.with_name(FORMER_LAYOUT))


def refuse_layout(folder: Path, design: Design) -> None:
    """Raise RunError if no apply leads from a folder's layout to a design. Servers would only seem not to answer."""
    now = read_layout(folder)
    refuse_tunnel_switch(now, design)
    if now and now.survivor:
        raise RunError(f"holdfast restore --survivor {now.survivor} was interrupted: run it again first")


def refuse_tunnel_switch(now: Layout | None, design: Design) -> None:
    """Raise RunError for a design that has a tunnel when the running cluster has none, or the other way round."""
    if now and now.wireguard != design.spec.wireguard:
        raise RunError(
            f"wireguard cannot be switched {'off' if now.wireguard else 'on'} in a running cluster: all hosts would "
            "change their addresses at once. Nothing was changed. Undo the edit, or see docs/how-to/wireguard.md"
        )


@dataclass(frozen=True, slots=True)
class Transition:
    """The way from the layout that an operator's ``folder`` knows to a design; most applies have no ``phases``."""

    folder: Path
    phases: tuple[Phase, ...]
    without: frozenset[str]
    reach: Reach

    def record(self, layout: Layout) -> None:
        """Write down how far it is."""
        write_layout(self.folder, layout)

    async def checked(self, fleet: Fleet, host_states: Mapping[str, HostState]) -> tuple[str, ...]:
        """Say what will happen. Raises RunError when it is not safe now, UnreachableError for a silent old host."""
        if not self.phases:
            return ()
        known = {word for host in self.phases[0].start.hosts for word in (host.name, host.address)}
        reasons = [*obstacles(self.phases, self.without), *returning(known, self.phases[-1].after, host_states)]
        if not reasons and not fleet.unreachable:
            async with self._former(fleet) as former:
                old = fleet_of(self.phases[0].before, fleet, former)
                for phases in by_site(self.phases).values():
                    site = replace(self, phases=phases)
                    reasons += [*await site._sick(old), *await site._empty_archives(old)]
                reasons += await stranded(self.phases[0].before, self.phases[-1].after, old)
        refuse(reasons)
        return sentences(self.phases, self.without)

    async def _sick(self, fleet: Fleet) -> list[str]:
        first = self.phases[0]
        if first.start.unsettled:
            # A cut apply may have left a member half changed, and only continuing repairs it. The gates still hold.
            return []
        needed = frozenset(each for phase in self.phases for name in phase.regrouped for each in first.staying(name))
        return [
            f"{member.name} must be healthy while others join or leave, and is {reading.state}: {reading.reason}. "
            "Repair it with the previous file first, or switch its host off and remove it as dead"
            for member, reading in sorted((await observe(first.before, fleet, needed)).items())
            if reading.state is not State.OK
        ]

    async def _empty_archives(self, fleet: Fleet) -> list[str]:
        """Name data whose backups are all in repositories that are given up."""
        first, engines = self.phases[0], self.phases[-1].after.components
        names = [name for name in first.start.archives if name in engines and engines[name].backups.inventory]
        lasting = {place for name in names for place in lasting_archives(self.phases, name)}
        places = dict(enumerate((place for name in names for place in first.start.archives[name]), start=1))
        # In the middle of a transfer, hosts differ in which repositories they know.
        if first.start.transfers or not set(places.values()) - lasting - self.without:
            return []
        if await stands_by(first.before, fleet):
            # It can make none now, and begins with a full one when it takes over.
            return []
        found = await list_backups(first.before, fleet, thorough=False)
        # Servers number the repositories as the previous file did.
        safe = {each.database for each in found if places.get(each.number, each.place) in lasting and each.backups}
        # A listing that has failed names nothing. Nor does one of a member that a cut apply has left half changed.
        unknown = () if first.start.unsettled else unlisted(first.before, self.without, found)
        return [
            f"no remaining repository has a backup of {name}. Run holdfast backup run with the previous file first"
            + ("; if it is new, add it with another apply" if name in unknown else "")
            for name in sorted({*unknown, *(each.database for each in found)} - safe)
        ]

    @asynccontextmanager
    async def _former(self, fleet: Fleet) -> AsyncIterator[dict[Host, Wire]]:
        """Yield wires to the living hosts that the file no longer has by their name and address."""
        changed = displaced(self.phases[0].start, self.phases[-1].after)
        wires: dict[Host, Wire] = {}
        async with AsyncExitStack() as stack:
            for host in (each for phase in self.phases for each in phase.released if each.name not in self.without):
                try:
                    wires[host] = await self.reach(host)
                    stack.push_async_callback(wires[host].close)
                except WireError as error:
                    if host not in changed:
                        raise UnreachableError(
                            f"{error}\n{host.name} is to leave, but does not answer; nothing was changed. If it "
                            f"is dead for good, make sure that it stays off and add --without {host.name}"
                        ) from error
                    # The machine has its new address already, or a new one stands there.
                    wires[host] = fleet.wires[changed[host].name]
            yield wires

    async def carry_out(
        self, ctx: RunContext, plan: Plan, command: str, values: Callable[[Design], Mapping[str, str]], keep: Keep
    ) -> None:
        """Make the changes of a plan. ``keep`` copies the operator's state to the servers. Raises RunError."""
        if not self.phases:
            await converge.apply(ctx, plan)
            self.record(layout_of(ctx.design))
            return
        async with self._former(ctx.fleet) as former, self._locked(ctx, former, command):
            await converge.take_over(ctx, plan)
            for phase in self.phases:
                old = replace(ctx, design=phase.before, fleet=fleet_of(phase.before, ctx.fleet, former))
                await self._shrink(old, phase, ctx, keep)
                fleet, successors = fleet_of(phase.after, ctx.fleet, former), phase.successors(ctx.design)
                new = replace(ctx, design=phase.after, fleet=fleet, values=values(phase.after), successors=successors)
                await self._grow(new, phase, keep)

    @asynccontextmanager
    async def _locked(self, ctx: RunContext, former: Mapping[Host, Wire], command: str) -> AsyncIterator[None]:
        changed = displaced(self.phases[0].start, ctx.design)
        async with AsyncExitStack() as stack:
            for host, wire in former.items():
                fleet = Fleet({host.name: wire}, {})
                # We hold the lock of that machine already, under its new name or address.
                with suppress(*((LockedError,) if host in changed else ())):
                    for left in (await stack.enter_async_context(locked(fleet, command))).values():
                        await follow(replace(ctx, fleet=fleet), host.name, left)
            yield

    async def _shrink(self, old: RunContext, phase: Phase, target: RunContext, keep: Keep) -> None:
        if not phase.leaving and not phase.released:
            return
        self.record(replace(phase.start, unsettled=phase.start.unsettled | phase.leaving))
        await keep(target)
        for (site,) in by_site((phase,)).values():
            await membership.leave(replace(old, design=site.before, successors=site.successors(target.design)), site)
        for host in phase.released:
            if host.name in old.fleet.wires:
                await self.release(old, host.name)

    async def release(self, ctx: RunContext, host: str) -> None:
        """Clear a host whose members have left. Raises RunError."""
        await removal.release(ctx, host)

    async def _grow(self, ctx: RunContext, phase: Phase, keep: Keep) -> None:
        end = layout_of(phase.after)
        gone = (phase.leaving | phase.start.unsettled).difference(phase.after.members)
        meanwhile = replace(under_way(phase.start, end, phase.transfers), unsettled=phase.joining | gone)
        lost = []
        for (site,) in by_site((phase,)).values():
            near = replace(ctx, design=site.after)
            begun = (each for each in site.transfers if each in meanwhile.transfers)
            lost += [each for each in begun if await transfers.is_lost(near, each)]
            await transfers.abandon(near, site.start, site.transfers)
            transfers.tell_dead_targets(near, site.start, site.transfers)
        meanwhile = replace(meanwhile, transfers=tuple(each for each in meanwhile.transfers if each not in lost))
        self.record(meanwhile)
        await keep(ctx)
        if phase.joining or phase.transfers:
            await converge.prepare(ctx, await _plan(ctx))
            ctx = await with_keys(ctx)
        if unseeded := [each for each in phase.transfers if each not in meanwhile.transfers]:
            await transfers.seed(ctx, unseeded)
            self.record(replace(meanwhile, transfers=phase.transfers))
            await keep(ctx)
        if phase.joining:
            await membership.join(ctx, phase)
        if phase.transfers:
            # The old members run until the new ones have caught up.
            plan = await _plan(ctx)
            await converge.apply(
                ctx, replace(plan, changes=tuple(each for each in plan.changes if each.action != "-"))
            )
            for (site,) in by_site((phase,)).values():
                await transfers.catch_up(replace(ctx, design=site.after), site.transfers)
            self.record(replace(end, unsettled=gone))
            await keep(ctx)
        await converge.apply(ctx, await _plan(ctx))
        self.record(end)


def refuse(reasons: Iterable[str]) -> None:
    """Raise RunError if there are any reasons against a change of hosts."""
    if found := tuple(reasons):
        raise RunError("\n  ".join(("this change of hosts is not safe; nothing was changed:", *found)))


def returning(known: set[str], target: Design, host_states: Mapping[str, HostState]) -> list[str]:
    """Name new hosts that were removed as dead once: they run what the others have forgotten.

    ``known``: names or addresses of hosts that are not new.
    """
    new = (host for host in target.spec.hosts if known.isdisjoint((host.name, host.address)))
    return [
        f"{host.name} is new, but still has members of this cluster from before. Reinstall its operating system"
        for host in new
        if host.name in host_states and host_states[host.name].ledger["units"]
    ]


def fleet_of(design: Design, fleet: Fleet, former: Mapping[Host, Wire]) -> Fleet:
    """Return the wires to the hosts of a design on the way, which may have some that the file no longer has."""
    wires = {host.name: former.get(host) or fleet.wires.get(host.name) for host in design.spec.hosts}
    return Fleet({name: wire for name, wire in wires.items() if wire}, {})


async def _plan(ctx: RunContext) -> Plan:
    host_states, failures = await look(ctx.design, ctx.fleet, ctx.values)
    plan = make_plan(ctx.design, host_states, failures, ctx.hidden)
    # Those that the operator agreed to are over.
    if reasons := failures | {each.member.host: each.what for each in plan.takeovers}:
        raise RunError("; ".join(f"{host}: {reason}" for host, reason in reasons.items()))
    return plan

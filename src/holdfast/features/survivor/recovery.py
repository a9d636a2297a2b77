"""Recover a cluster from its only surviving server, after all other servers were lost.

The steps are:
- `assess_losses` reports what may be lost.
- `give_up_lost_hosts` records the operator's decision.
- `detach` stops all members, locks the lost hosts out and makes the data independent of them.

An ordinary apply then starts a cluster of one server. From `give_up_lost_hosts` to the end of `detach`, the layout
(the stored record of what runs where) names the survivor, and every other change is refused.
"""

import asyncio
import time
from collections.abc import Collection
from dataclasses import replace

from holdfast.config.options.storage import offsite_folder_of
from holdfast.config.spec import Host
from holdfast.core import remote_tasks
from holdfast.core.apply import converge, removal
from holdfast.core.apply.acting import act_on_hosts, install_program
from holdfast.core.cluster import Cluster
from holdfast.core.context import RunContext
from holdfast.core.contract.hooks.survivor import Survival
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import File
from holdfast.core.contract.programs import is_launcher
from holdfast.core.contract.task import Task
from holdfast.core.contract.thresholds import DATA_TIMEOUT_S
from holdfast.core.design.design import Design
from holdfast.core.design.layout import Layout, layout_of
from holdfast.core.errors import RunError
from holdfast.core.fleet import inspect_hosts
from holdfast.core.host_changes import membership
from holdfast.core.host_changes.phases import Phase, plan_phases
from holdfast.core.host_changes.transition import write_layout
from holdfast.ssh.connection import SilenceError, WireError
from holdfast.state import copies
from holdfast.state.formats import needs_pause
from holdfast.state.history import record_run

ASSESS_TIMEOUT_S = 3600.0
# This script takes an address and ports as its arguments, and prints the ports that accept a connection. It fails
# unless every other port was really tried: an error of the survivor itself must not count as silence.
OPEN_PORTS_SCRIPT = """
import errno, socket, sys
from concurrent.futures import ThreadPoolExecutor

address, *ports = sys.argv[1:]
# This sends nothing, but fails if there is no route to the address.
socket.socket(type=socket.SOCK_DGRAM).connect((address, 1))

def is_open(port):
    try:
        socket.create_connection((address, int(port)), timeout=5).close()
    except (TimeoutError, ConnectionRefusedError):
        return False
    except OSError as error:
        if error.errno not in (errno.EHOSTUNREACH, errno.EHOSTDOWN, errno.ENETUNREACH):
            raise
        return False
    return True

with ThreadPoolExecutor(len(ports) + 1) as pool:
    print(*(port for port, accepts in zip(ports, pool.map(is_open, ports)) if accepts))
"""


def format_command(survivor: str) -> str:
    """Return the command text stored with the lock and tasks. A later run uses it to find unfinished work."""
    return f"restore --survivor {survivor}"


def make_departure_phase(layout: Layout, single_host_design: Design) -> Phase:
    """Return the phase that shrinks a layout to the single host of ``single_host_design``.

    The lost hosts are listed in ``Phase.released``.
    """
    survivor = single_host_design.spec.hosts[0].name
    lost_hosts = layout.host_names - {survivor}
    return plan_phases(layout, single_host_design, frozenset(lost_hosts))[0]


def collect_survival_commands(design: Design) -> dict[Member, Survival]:
    """Return the commands that assess and detach each member's data, for the engines that define them."""
    return design.hook_results(lambda engine: engine.membership.survive)


def refuse_missing_copies(design: Design, phase: Phase) -> None:
    """Raise RunError if the survivor lacks a complete copy of any data that the cluster requires."""
    for member, survival in collect_survival_commands(phase.after).items():
        # A member that offers no service in the current design only votes, and has no data.
        offers_service = member in design.declarations and design.declarations[member].offers
        is_data_required = bool(survival.assess_argv)
        if is_data_required and not (offers_service and member.host in phase.start.settled_copies(member.component)):
            raise RunError(
                f"{member.host} has no complete copy of layer {phase.after.contexts[member].layer.name}; nothing was "
                "changed. Bring back a host that has one, or restore the backups (docs/how-to/backups.md)"
            )


async def has_early_version(cluster: Cluster) -> bool:
    """Return whether a host that answers was set up before version 1.1. Raises UnreachableError."""
    async with cluster.require_fleet() as fleet:
        host_states, _ = await inspect_hosts(cluster.design, fleet, {}, only_members=frozenset())
    return any(needs_pause(host_state.ledger) for host_state in host_states.values())


async def assess_losses(cluster: Cluster, phase: Phase, known_off: Collection[str] = ()) -> list[str]:
    """Return lines that describe what may be lost. Changes nothing except Holdfast's programs on the survivor.

    ``known_off`` names the hosts that the operator knows to be off, in case SSH cannot tell.

    Raises RunError if a lost host answers or the survivor's data is unusable; also LockedError and UnreachableError.
    """
    refuse_missing_copies(cluster.design, phase)
    survivor = phase.after.spec.hosts[0].name
    async with cluster.hold_lock(format_command(survivor)) as fleet:
        fleet.require_any()
        await copies.check_up_to_date(fleet, cluster.vault.path.parent)
        ctx = cluster.make_context(fleet)
        await _refuse_live_hosts(cluster, ctx, phase, known_off)
        await _update_programs(ctx, survivor)

        async def assess_member(member: Member, argv: tuple[str, ...]) -> list[str]:
            layer = phase.after.contexts[member].layer.name
            output = await ctx.fleet.wires[survivor].run(argv, timeout_s=ASSESS_TIMEOUT_S)
            if output.exit_code:
                reason = ctx.redact(output.stderr.strip())
                raise RunError(f"layer {layer} cannot be recovered on {survivor}: {reason}; nothing was changed")
            return [f"{layer}: {line}" for line in ctx.redact(output.stdout).splitlines()]

        commands = {
            member: survival.assess_argv for member, survival in collect_survival_commands(phase.after).items()
        }
        reports = await asyncio.gather(*(assess_member(member, argv) for member, argv in commands.items() if argv))
    return [line for lines in reports for line in lines]


async def _refuse_live_hosts(
    cluster: Cluster, ctx: RunContext, phase: Phase, known_off: Collection[str] = ()
) -> None:
    checks = (_is_alive(cluster, ctx, phase, host, host.name in known_off) for host in phase.released)
    results = await asyncio.gather(*checks)
    if live_hosts := [host.name for host, is_alive in zip(phase.released, results, strict=True) if is_alive]:
        raise RunError(
            f"still answering: {', '.join(live_hosts)}; nothing was changed. These hosts may have newer data: "
            "repair the cluster (holdfast diagnose), or switch off every host that you want to give up"
        )


async def _is_alive(cluster: Cluster, ctx: RunContext, phase: Phase, host: Host, is_known_off: bool) -> bool:
    """Return whether a host accepts the operator's connection, or one of its engines answers the survivor.

    Raises RunError if either check cannot decide. With ``is_known_off``, any failure of SSH counts as silence.
    """
    peers = (
        peer for member in phase.before.members_on(host.name) for peer in phase.before.declarations[member].peers
    )
    ports = sorted({str(peer.port) for peer in peers if peer.protocol == "tcp" and not peer.transient})
    (survivor_wire,) = ctx.fleet.wires.values()
    output = await survivor_wire.run(
        ("python3", "-Xutf8", "-I", "-c", OPEN_PORTS_SCRIPT, host.address, *ports),
        timeout_s=membership.COMMAND_TIMEOUT_S,
    )
    if output.exit_code:
        raise _unknown_state_error(host, output.stderr.strip().rpartition("\n")[2])
    if output.stdout.strip():
        return True
    try:
        direct_wire = await cluster.connect_any_host(host)
    except WireError as error:
        if isinstance(error, SilenceError) or is_known_off:
            return False
        hint = f". If {host.name} is off and something else answers for it, add --without {host.name}"
        raise _unknown_state_error(host, str(error), hint) from error
    await direct_wire.close()
    return True


def _unknown_state_error(host: Host, reason: str, hint: str = "") -> RunError:
    return RunError(
        f"cannot tell whether {host.name} is alive: {reason}; nothing was changed. Remove that cause, or switch "
        f"{host.name} off, and run the command again{hint}"
    )


async def _update_programs(ctx: RunContext, survivor: str) -> None:
    """Install this version of Holdfast's program on the survivor, with the launcher scripts that call it.

    An apply normally does this, but no apply can run while the cluster has no quorum.
    """
    await install_program(ctx, (survivor,))
    launchers = {}
    for member in ctx.design.members_on(survivor):
        # Skip the files that belong to a unit: the next apply writes them together with that unit's settings.
        files = [part for part in ctx.design.parts[member] if isinstance(part, File) and not part.unit]
        launchers[member] = [file for file in files if is_launcher(file)]
    await act_on_hosts(ctx, launchers)


def give_up_lost_hosts(cluster: Cluster, phase: Phase) -> None:
    """Record in the operator's folder that all other hosts are lost. Idempotent."""
    write_layout(cluster.vault.path.parent, replace(phase.start, survivor=phase.after.spec.hosts[0].name))
    for host in phase.released:
        cluster.vault.give_up_host(host.name, host.public if phase.start.wireguard else host.address, time.time())
    cluster.vault.save()


async def detach(cluster: Cluster, layout: Layout) -> None:
    """Make the only host of ``cluster`` independent of the others in ``layout``, and leave its members stopped.

    Idempotent. Raises RunError, LockedError, UnreachableError.
    """
    design, phase = cluster.design, make_departure_phase(layout, cluster.design)
    survivor = design.spec.hosts[0].name
    command = format_command(survivor)
    with record_run(cluster.file, command, design.digest) as run:
        async with cluster.begin_run(run, command) as ctx:
            await cluster.save_state(ctx, command)
            await _update_programs(ctx, survivor)
            ctx.report(f"stopping the members on {survivor}")
            # The members are disabled too, so that none starts with its old configuration after a power cut.
            removed_components = layout.members.keys() - design.components
            for name in dict.fromkeys((*removal.stop_order(phase.before), *removed_components)):
                await removal.stop_member(ctx, Member(name, survivor))
            # Applying the system components, such as the firewall, locks the lost hosts out. That step waits until
            # the survivor is healthy, which it cannot be while its members are trying to start without a quorum.
            # That is why the members were stopped first.
            ctx.report(f"locking out {', '.join(host.name for host in phase.released)}")
            await converge.apply_system_components(ctx)
            for host, argv in membership.list_forget_commands(phase):
                if host == survivor:
                    await ctx.fleet.run(host, argv, membership.COMMAND_TIMEOUT_S)
            for member, survival in collect_survival_commands(design).items():
                description = f"detaching {member.name} from the lost hosts"
                task = Task(
                    member,
                    survival.detach_argv,
                    description,
                    reason="",
                    interruption="",
                    pending=lambda _readings: (),
                    timeout_s=DATA_TIMEOUT_S,
                    always_runs=True,
                )
                await remote_tasks.carry_out(ctx, task)
            # The survivor writes its off-site backups to a new folder. Record the number of that folder, so that a
            # cluster that is rebuilt later does not start from the outdated backups in the old folder.
            folder_number = design.spec.site_number if offsite_folder_of(design.spec) else 0
            write_layout(cluster.vault.path.parent, replace(layout_of(design), highest_folder_number=folder_number))
            run.end("done")
            await cluster.save_state(ctx, command)

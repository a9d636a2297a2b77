"""Install package updates on the hosts: send each host a `PatchOrder`, and report progress while it updates."""

import asyncio
import json
import time
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace

from holdfast.common.event import Event
from holdfast.core import agent
from holdfast.core.agent import HelperError
from holdfast.core.context import RunContext
from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import Reading, parse_json_object
from holdfast.core.design.design import Design
from holdfast.core.errors import RunError
from holdfast.core.fleet import Connect, Fleet, run_on_hosts
from holdfast.features.patch.types import PROGRAM, PatchOrder, PendingUpdates, Update
from holdfast.host import records
from holdfast.host.commands import NOT_FOUND
from holdfast.ssh.connection import Wire, WireError, single_chunk

# A server with a lot of memory spends minutes in its firmware's self-test when it reboots.
REBOOT_TIMEOUT_S = 900.0
# apt may have to wait for its lock, and then for a slow mirror.
ANSWER_TIMEOUT_S = 900.0
RECONNECT_INTERVAL_S = 2.0


@dataclass(frozen=True, slots=True)
class Patch:
    """A step in which a host installs or rolls back updates. The last three fields are display text, as in `Task`."""

    host: str
    order: PatchOrder
    connect: Connect
    description: str
    reason: str
    interruption: str

    async def carry_out(self, ctx: RunContext) -> None:
        """Patch the host. Raises RunError."""
        await _patch_host(ctx, self)


async def call_patch_tool(wire: Wire, verb: str, request: object) -> str:
    """Call a host's patch program and return its stdout. Raises HelperError, WireError."""
    result = await wire.run(("env", PROGRAM, verb), json.dumps(request).encode(), ANSWER_TIMEOUT_S)
    if result.exit_code == NOT_FOUND:
        raise HelperError("it is not set up for patching yet: run holdfast apply first")
    if result.exit_code:
        raise HelperError(result.stderr.strip())
    return result.stdout


def plan_patch_steps(
    design: Design,
    status_by_host: Mapping[str, PendingUpdates],
    readings: Mapping[Member, Reading],
    order: PatchOrder,
    connect: Connect,
) -> tuple[Patch, ...]:
    """Return a step for each host that needs one.

    Hosts with an unfinished patch come first. Hosts that are most disruptive to restart, such as leaders, come last.
    """
    due_hosts = [host for host, status in status_by_host.items() if status.is_due]
    hosts = find_hosts_to_roll_back(status_by_host) if order.roll_back else due_hosts
    # A host's ``last_turn`` records its latest patching. If that is unfinished, reuse the ID of the interrupted run,
    # so that a later rollback covers all hosts of that run.
    run_id = next(
        (status.last_turn.run_id for status in status_by_host.values() if status.last_turn.unfinished), order.run_id
    )
    interruptions = {host: _list_interruptions(design, host, readings) for host in hosts}

    def make_step(host: str) -> Patch:
        status = status_by_host[host]
        package_versions = tuple(update.apt_argument for update in status.updates if update.new)
        if order.roll_back:
            description = f"{host}: roll back to the previous versions"
            reversed_updates = (Update(update.name, update.new, update.old) for update in status.last_turn.updates)
            reason = _format_updates(reversed_updates)
        else:
            description, reason = f"{host}: patch and restart", _explain_patch(status)
        host_order = replace(order, run_id=run_id, package_versions=package_versions)
        return Patch(host, host_order, connect, description, reason, "; ".join(interruptions[host]))

    def sort_key(host: str) -> tuple[bool, int, str]:
        return not status_by_host[host].last_turn.unfinished, len(interruptions[host]), host

    return tuple(map(make_step, sorted(hosts, key=sort_key)))


def find_hosts_to_roll_back(status_by_host: Mapping[str, PendingUpdates]) -> list[str]:
    """Return the hosts whose patch is unfinished, or that still have the versions from the latest patch run."""
    last_patches = {host: status.last_turn for host, status in status_by_host.items()}
    latest = max(last_patches.values(), key=lambda last_patch: last_patch.begun_s)
    versions = {update.apt_argument for update in latest.updates}
    # A run that is interrupted between two hosts is resumed under another ID. Two runs therefore count as one if they
    # installed at least one package version in common.
    run_ids = {latest.run_id} | {
        last_patch.run_id
        for last_patch in last_patches.values()
        if versions & {update.apt_argument for update in last_patch.updates}
    }
    return [
        host
        for host, last_patch in last_patches.items()
        if last_patch.unfinished
        or (last_patch.run_id in run_ids and last_patch.updates and not last_patch.is_rollback)
    ]


def _format_updates(updates: Iterable[Update]) -> str:
    return ", ".join(f"{update.name} {update.old or '(new)'} → {update.new or '(removed)'}" for update in updates)


def _explain_patch(status: PendingUpdates) -> str:
    reasons = (
        "its last patch run failed and will be retried" if status.last_turn.unfinished else "",
        _format_updates(status.updates),
        f"outdated code is still in use by {', '.join(status.outdated_services)}" if status.outdated_services else "",
        f"it will reboot: {status.reboot_reason}" if status.reboot_reason else "it will reboot if an update needs it",
    )
    return "; ".join(filter(None, reasons))


def _list_interruptions(design: Design, host: str, readings: Mapping[Member, Reading]) -> list[str]:
    interruptions = []
    for member in design.members_on(host):
        engine, role = design.components[member.component], readings[member].role
        if len(design.contexts[member].peers) == 1:
            if engine.vital and not engine.system:
                interruptions.append(f"{member.component} runs only here, and is unavailable until it has restarted")
        elif engine.leading.switchover and role in engine.leading.roles:
            interruptions.append(
                f"{member.name} switches over ({engine.leading.switchover(design.contexts[member], '').interruption})"
            )
        elif role == "holder":  # This member holds the floating address.
            interruptions.append("the floating address moves (open downloads and streams end)")
    return interruptions


async def _patch_host(ctx: RunContext, step: Patch) -> None:
    """Send a host its `PatchOrder` and follow its progress. Raises RunError, WireError."""

    def report(event: Event) -> None:
        ctx.on_event(replace(event, text=ctx.redact(event.text)))

    try:
        await call_patch_tool(ctx.fleet.wires[step.host], "begin", records.dump(step.order))
    except HelperError as error:
        raise RunError(f"{step.host}: {error}") from error
    if failure := await follow(ctx.fleet, step.host, step.connect, report):
        raise RunError(ctx.redact(failure))


async def find_patching_hosts(fleet: Fleet) -> list[str]:
    """Return the hosts that are still being patched, by an interrupted run or by the schedule."""
    orders, _ = await run_on_hosts(fleet, lambda _host, wire: call_patch_tool(wire, "order", {}))
    return [host for host, order in orders.items() if parse_json_object(order)]


async def follow(fleet: Fleet, host: str, connect: Connect, report: Callable[[Event], None]) -> str:
    """Report a host's progress until its patching has ended; return the failure message, or "" on success.

    After a reboot, the host's connection in ``fleet`` is replaced. Raises RunError if the host does not come back.
    """
    message_count, last_event_s = 0, time.monotonic()
    while True:
        with suppress(WireError):
            async for line in fleet.wires[host].lines((PROGRAM, "follow", str(message_count)), single_chunk(b"")):
                event, last_event_s = agent.parse_event(line), time.monotonic()
                if "text" in event:
                    message_count += 1
                    report(Event(f"{host}: {event['text']}"))
                elif event.get("failure"):
                    return f"{host}: {event['failure']}\nThe run has stopped. {event['remedy']}"
                elif "failure" in event:
                    # The final event has an empty failure if the patching has succeeded.
                    return ""
        await fleet.wires[host].close()
        fleet.wires[host] = await _reconnect(host, connect, report, last_event_s)


async def _reconnect(host: str, connect: Connect, report: Callable[[Event], None], since_s: float) -> Wire:
    has_reported = False
    while (elapsed_s := time.monotonic() - since_s) < REBOOT_TIMEOUT_S:
        text = f"waiting for {host} to answer again  {elapsed_s:.0f} s / {REBOOT_TIMEOUT_S:.0f} s"
        report(Event(text, is_progress=has_reported))
        has_reported = True
        await asyncio.sleep(RECONNECT_INTERVAL_S)
        with suppress(WireError):
            return await connect(host)
    raise RunError(
        f"{host} has not come back within {REBOOT_TIMEOUT_S:.0f} s, so the run stopped. Check its console: the "
        "boot menu still has the previous kernel. Once it is up, continue with holdfast host patch, or add --rollback"
    )

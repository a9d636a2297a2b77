"""Patching, from the operator's side: a host gets its order, does the work, and is followed to the end."""

import asyncio
import json
import time
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import asdict, replace

from holdfast.design.design import Design
from holdfast.model.event import Event
from holdfast.model.member import Member
from holdfast.model.probes import Reading, object_in
from holdfast.model.updates import PROGRAM, Order, Pending, Update
from holdfast.runner import agent
from holdfast.runner.agent import AskError
from holdfast.runner.context import RunContext
from holdfast.runner.errors import RunError
from holdfast.runner.fleet import Connect, Fleet, each_host
from holdfast.runner.operation import Patch
from holdfast.runner.remote_tasks import without_secrets
from holdfast.wire.base import Wire, WireError, once

# Servers with much memory spend minutes in their firmware.
REBOOT_TIMEOUT_S = 900.0
# apt may have to wait for its lock, and then for a slow mirror.
ANSWER_TIMEOUT_S = 900.0
PAUSE_S = 2.0
NOT_FOUND = 127


async def ask(wire: Wire, verb: str, request: object) -> str:
    """Return what a host's patch program answers. Raises AskError, WireError."""
    done = await wire.run(("env", PROGRAM, verb), json.dumps(request).encode(), ANSWER_TIMEOUT_S)
    if done.exit_code == NOT_FOUND:
        raise AskError("it is not set up for patching yet: run holdfast apply first")
    if done.exit_code:
        raise AskError(done.stderr.strip())
    return done.stdout


def steps(
    design: Design, pending: Mapping[str, Pending], readings: Mapping[Member, Reading], order: Order
) -> tuple[Patch, ...]:
    """Return a step for each host that needs one: an unfinished host first, hosts that lead last."""
    hosts = to_roll_back(pending) if order.back else [host for host, each in pending.items() if each.due]
    # A run that is taken up again stays one run, so that a rollback covers all of it.
    run = next((each.last.run for each in pending.values() if each.last.unfinished), order.run)
    costs = {host: _interruptions(design, host, readings) for host in hosts}

    def step(host: str) -> Patch:
        own = pending[host]
        pinned = tuple(each.pinned for each in own.updates if each.new)
        what = f"{host}: roll back to the previous versions" if order.back else f"{host}: patch and restart"
        why = (
            _changes(Update(each.name, each.new, each.old) for each in own.last.updates) if order.back else _why(own)
        )
        return Patch(host, replace(order, run=run, pinned=pinned), what, why, "; ".join(costs[host]))

    def place(host: str) -> tuple[bool, int, str]:
        return not pending[host].last.unfinished, len(costs[host]), host

    return tuple(map(step, sorted(hosts, key=place)))


def to_roll_back(pending: Mapping[str, Pending]) -> list[str]:
    """Return the hosts that still have what the latest run installed."""
    turns = {host: each.last for host, each in pending.items()}
    latest = max(turns.values(), key=lambda turn: turn.begun_s)
    versions = {each.pinned for each in latest.updates}
    # A run that was cut off between two hosts went on under another name.
    runs = {latest.run} | {turn.run for turn in turns.values() if versions & {each.pinned for each in turn.updates}}
    return [
        host
        for host, turn in turns.items()
        if turn.unfinished or (turn.run in runs and turn.updates and not turn.back)
    ]


def _changes(updates: Iterable[Update]) -> str:
    return ", ".join(f"{each.name} {each.old or '(new)'} → {each.new or '(removed)'}" for each in updates)


def _why(own: Pending) -> str:
    reasons = (
        "its last patch run failed and is retried" if own.last.unfinished else "",
        _changes(own.updates),
        f"old files are in use by {', '.join(own.outdated)}" if own.outdated else "",
        f"it reboots: {own.reboot}" if own.reboot else "it reboots if an update needs that",
    )
    return "; ".join(filter(None, reasons))


def _interruptions(design: Design, host: str, readings: Mapping[Member, Reading]) -> list[str]:
    found = []
    for member in design.on(host):
        engine, role = design.components[member.component], readings[member].role
        if len(design.contexts[member].peers) == 1:
            if engine.vital and not engine.system:
                found.append(f"{member.component} runs only here, and is unavailable until it has restarted")
        elif engine.leading.switchover and role in engine.leading.roles:
            found.append(
                f"{member.name} switches over ({engine.leading.switchover(design.contexts[member], '').interrupts})"
            )
        elif role == "holder":
            found.append("the floating address moves (open downloads and streams end)")
    return found


async def carry_out(ctx: RunContext, step: Patch, connect: Connect) -> None:
    """Give a host its order, and follow it. Raises RunError, WireError."""

    def tell(event: Event) -> None:
        ctx.tell(replace(event, text=without_secrets(ctx, event.text)))

    try:
        await ask(ctx.fleet.wires[step.host], "begin", asdict(step.order))
    except AskError as error:
        raise RunError(f"{step.host}: {error}") from error
    if failure := await follow(ctx.fleet, step.host, connect, tell):
        raise RunError(without_secrets(ctx, failure))


async def at_work(fleet: Fleet) -> list[str]:
    """Return the hosts that still have an order, of an interrupted run or of the schedule."""
    orders, _ = await each_host(fleet, lambda _host, wire: ask(wire, "order", {}))
    return [host for host, order in orders.items() if object_in(order)]


async def follow(fleet: Fleet, host: str, connect: Connect, tell: Callable[[Event], None]) -> str:
    """Tell what a host does until its order has ended; return why it failed, or "".

    After a reboot the fleet gets a new wire. Raises RunError when the host does not come back.
    """
    heard, heard_s = 0, time.monotonic()
    while True:
        with suppress(WireError):
            async for line in fleet.wires[host].lines((PROGRAM, "follow", str(heard)), once(b"")):
                event, heard_s = agent.event_of(line), time.monotonic()
                if "text" in event:
                    heard += 1
                    tell(Event(f"{host}: {event['text']}"))
                elif "failure" in event:
                    return (
                        f"{host}: {event['failure']}\nThe run has stopped. {event['remedy']}"
                        if event["failure"]
                        else ""
                    )
        await fleet.wires[host].close()
        fleet.wires[host] = await _reconnect(host, connect, tell, heard_s)


async def _reconnect(host: str, connect: Connect, tell: Callable[[Event], None], since_s: float) -> Wire:
    again = False
    while (elapsed_s := time.monotonic() - since_s) < REBOOT_TIMEOUT_S:
        tell(
            Event(f"waiting for {host} to answer again  {elapsed_s:.0f} s / {REBOOT_TIMEOUT_S:.0f} s", waiting=again)
        )
        again = True
        await asyncio.sleep(PAUSE_S)
        with suppress(WireError):
            return await connect(host)
    raise RunError(
        f"{host} has not come back within {REBOOT_TIMEOUT_S:.0f} s, so the run stopped. Check its console: the "
        "boot menu still has the previous kernel. Once it is up, continue with holdfast patch, or add --rollback"
    )

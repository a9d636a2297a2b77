"""One host's turn: prepare, leave, install, restart or reboot, return.

Each phase is written down before it begins and is safe to repeat, so the turn goes on after a reboot or a power cut.
"""

import signal
import socket
import time
import traceback
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from itertools import zip_longest

from holdfast.host import commands, files
from holdfast.host.errors import Failed
from holdfast.host.waiting import FOREVER, polls, wait_until
from holdfast.model.progress import GateClock
from holdfast.model.updates import Order, Phase, Turn, Update

from . import apt, gate, queries, restarts
from .gate import ClusterHealth
from .pending import note_open, pending
from .state import CLAIM, COMMAND_TIMEOUT_S, Drain, Facts, GivenOrder, Outcome, forget, last_turn, save, say

PAUSE_S, LOCK_PAUSE_S = 2.0, 5.0
# A service that starts and then crashes is healthy for a moment.
STEADY_S = 5.0
# An application that is sick for a moment, as while its workers move, must not be excused for a whole turn.
RECOVERY_S = 20.0
# The pace of a member that catches up is reported this often.
REPORT_S = 30.0
# No scheduled turn begins later than this: the quiet hours are over.
WINDOW_S = 4 * 3600.0
# systemd ends a service that does not stop in its own time; workers may have hours.
STOP_S = 86400.0
TOUCHED = "holdfast patch --rollback brings the former versions back; holdfast patch tries again"
UNTOUCHED = "No update was installed on this host"


def work(facts: Facts, given: GivenOrder) -> None:
    """Carry out an order, and write down how it ended."""
    order, failure = given.order, ""
    try:
        _carry_out(facts, given)
    except Exception as error:
        # Whatever went wrong, the host must not stay out of use.
        traceback.print_exc()
        failure = str(error) if isinstance(error, Failed) else repr(error)
    turn = last_turn()
    if turn.unfinished:
        # The lock stays, so no other host gets the update. What still works here counts for the quorums again.
        _enter(turn, Phase.FAILED)
        _resume(facts)
    CLAIM.unlink(missing_ok=True)
    if facts.dcs and not turn.unfinished:
        _unlock(facts, order)
    with suppress(Failed):
        note_open()
    remedy = TOUCHED if turn.unfinished else UNTOUCHED
    save("result", Outcome(failure, remedy, order.scheduled))
    forget("order")


def _carry_out(facts: Facts, given: GivenOrder) -> None:
    order, turn = given.order, last_turn()
    if turn.phase in (Phase.DONE, Phase.FAILED):
        turn = _begin(facts, given, turn)
    if not turn.unfinished:
        say("nothing to do")
        return
    CLAIM.touch()
    if has_left := turn.phase is Phase.INSTALLING:
        _leave(facts, order)
        if turn.updates:
            say(f"{'rolling back' if turn.back else 'installing'} {', '.join(each.name for each in turn.updates)}")
            apt.install(turn.updates, turn.back, order.timeout_s)
        turn = _enter(turn, Phase.RESTARTING)
    if turn.phase is Phase.RESTARTING:
        # Installing takes minutes: another host may have died meanwhile, and its roles may have come here.
        _leave(facts, order, settled=has_left)
        turn = _restart(facts, turn)
    _return(facts, order, turn)
    apt.keep_only(turn.updates)
    _enter(turn, Phase.DONE)
    say("healthy again")


def _enter(turn: Turn, phase: Phase) -> Turn:
    entered = replace(turn, phase=phase)
    # Downloads and what the scripts of packages wrote: nobody else flushes them, and the next phase counts on them.
    files.flush(*files.SYSTEM)
    save("turn", entered)
    return entered


def _begin(facts: Facts, given: GivenOrder, last: Turn) -> Turn:
    """Do all that interrupts nobody, and return the new turn; the last one when there is nothing to do."""
    order = given.order
    earlier = last.updates if order.back or last.unfinished else ()
    fresh = () if order.back else apt.feasible(pending().updates) if order.scheduled else apt.resolve(order.pinned)
    if not (earlier or fresh or last.unfinished or restarts.outdated() or restarts.reboot_reason()):
        return last
    updates = merged(earlier, fresh)
    if not order.back:
        apt.prepare(updates)
    if order.scheduled:
        _lock(facts, given.given_s)
    # Claim first, then look: of two hosts that begin at once, at least one sees the other.
    CLAIM.touch()
    versions = {each.pinned for each in updates}

    def objections(now: ClusterHealth) -> list[str]:
        if order.back or last.unfinished:
            return gate.against_leaving(now, order.despite)
        return gate.against_beginning(now, order.scheduled, order.despite, versions)

    view = _wait(facts, order.timeout_s, objections)
    if view.ailing and not (order.back or last.unfinished):
        time.sleep(RECOVERY_S)
        view = _wait(facts, order.timeout_s, objections)
    if order.scheduled and (again := view.rejected & versions):
        raise Failed(f"{', '.join(sorted(again))} was rolled back, so only holdfast patch installs it again")
    base = last if order.back or last.unfinished else Turn(order.run, time.time())
    standbys = last.standbys if last.unfinished else dict(view.standbys)
    ailing = last.ailing if last.unfinished else view.ailing
    excused = gate.excused(view, last, order.back, order.despite)
    turn = replace(base, updates=updates, back=order.back, excused=excused, standbys=standbys, ailing=ailing)
    for each in view.sick:
        if each.application and each.is_excused(turn):
            say(f"going on although {each.name} is sick: {each.reason or each.state}")
    return _enter(turn, Phase.INSTALLING)


def merged(earlier: Iterable[Update], fresh: Iterable[Update]) -> tuple[Update, ...]:
    """Return the updates of a failed turn and of its next try as one: the way back leads to before both."""
    found = {each.name: each for each in earlier}
    return tuple((found | {each.name: replace(each, old=found.get(each.name, each).old) for each in fresh}).values())


def _lock(facts: Facts, given_s: float) -> None:
    """Wait for the lock. Raises Failed when its holder has failed, or the window is over."""
    told = ""
    # The window goes by the wall clock: the host may have been off since the order.
    for _ in polls(FOREVER, LOCK_PAUSE_S):
        if time.time() >= given_s + WINDOW_S:
            break
        try:
            holder = queries.ask_dcs(facts, "lock")["holder"]
            if holder == facts.host:
                return
            why, stopped = f"{holder} has the lock", queries.ask(queries.Progress, facts, holder, "progress").failed
        except Failed as error:
            why, stopped = str(error), False
        if stopped:
            raise Failed(f"patching has stopped at {holder}")
        if why != told:
            say(f"waiting: {why}")
            told = why
    raise Failed(f"its turn did not come within {WINDOW_S / 3600:g} hours: {told or 'the host was off'}")


def _unlock(facts: Facts, order: Order) -> None:
    """Release the lock if this host has it. When the dcs stays away, the next order does it."""
    for _ in polls(order.timeout_s, LOCK_PAUSE_S):
        with suppress(Failed):
            queries.ask_dcs(facts, "unlock")
            return


def _leave(facts: Facts, order: Order, settled: bool = False) -> None:
    """Move roles and customers to the other hosts. ``settled``: the drains have had their time already."""
    begun_s = time.monotonic()
    view = _wait(facts, FOREVER, lambda now: gate.running_jobs(now, time.monotonic() - begun_s))
    against_leaving = partial(gate.against_leaving, despite=order.despite)
    if against_leaving(view):
        view = _wait(facts, order.timeout_s, against_leaving)
    leading = {each.component for each in view.members if each.host == facts.host and each.leads}
    for member in facts.members:
        if member.switchover and member.name in leading:
            say(member.switchover.what)
            commands.output(member.switchover.argv, member.switchover.timeout_s)
            # Also keeps two interruptions from adding up to one long one.
            _wait(
                facts,
                order.timeout_s,
                lambda now: against_leaving(now) + gate.missing_standbys(now, view.standbys),
            )
    for member in facts.members:
        if member.drain:
            _drain(member.drain, settled)


def _drain(drain: Drain, settled: bool) -> None:
    commands.output(drain.out, COMMAND_TIMEOUT_S)
    if not settled:
        time.sleep(drain.settle_s)


def _restart(facts: Facts, turn: Turn) -> Turn:
    """End all that may run old code. Does not return when that takes a reboot.

    All members stop, not only those with a replaced library: scripts and unit files leave no such trace, and an
    update that keeps a service from starting must show now, at the first host.
    """
    say("stopping the cluster's services on this host")
    commands.output(("systemctl", "daemon-reload"), COMMAND_TIMEOUT_S)
    for name in reversed(facts.services):
        commands.systemctl("stop", "--", name, timeout_s=STOP_S)
    why = "the update took a reboot, too" if turn.back and turn.rebooted else ""
    why = why or restarts.reboot_reason() or restarts.restart_outdated()
    turn = _enter(replace(turn, rebooted=turn.rebooted or bool(why)), Phase.RETURNING)
    if why:
        say(f"rebooting: {why}")
        commands.output(("systemctl", "reboot", "--check-inhibitors=no"), COMMAND_TIMEOUT_S)
        signal.pause()
    return turn


def _resume(facts: Facts) -> None:
    """Start all members as a boot does, and end the drains; the gate tells what did not work."""
    if facts.services:
        commands.systemctl("reset-failed", "--", *facts.services)
        commands.systemctl("start", "--no-block", "--", *facts.services)
    for member in facts.members:
        if member.drain:
            commands.run(member.drain.back, COMMAND_TIMEOUT_S)


def _return(facts: Facts, order: Order, turn: Turn) -> None:
    """Put the host back into use, and wait until it counts again. Raises Failed with the last journal lines."""

    def objections(view: ClusterHealth) -> list[str]:
        wanted = [
            name
            for each in facts.members
            if f"{each.name}@{facts.host}" not in turn.excused and each.application not in turn.ailing
            for name in each.services
            if f"{each.name}@{facts.host} {name}" not in turn.excused
        ]
        return [*(f"{name} does not run" for name in _idle(wanted)), *_sshd(facts), *gate.against_ending(view, turn)]

    say("starting the cluster's services")
    _resume(facts)
    try:
        _wait(facts, order.timeout_s, objections)
        time.sleep(STEADY_S)
        _wait(facts, order.timeout_s, objections)
    except Failed as error:
        units = [f"--unit={name}" for name in _idle(facts.services)]
        journal = commands.run(("journalctl", "--no-pager", "--lines=12", *units), COMMAND_TIMEOUT_S).stdout
        raise Failed(f"{error}\n{journal if units else ''}".strip()) from error


def _idle(services: Sequence[str]) -> list[str]:
    states = commands.systemctl("is-active", "--", *services).stdout.split()
    return [name for name, state in zip_longest(services, states) if state != "active"]


def _sshd(facts: Facts) -> list[str]:
    """An update that locks operators out must not reach a second host."""
    with suppress(OSError), socket.create_connection((facts.addresses[facts.host], facts.ssh_port), 10):
        return []
    return ["sshd does not answer"]


def _wait(facts: Facts, timeout_s: float, objections: Callable[[ClusterHealth], list[str]]) -> ClusterHealth:
    """Return the first view without objections. Raises Failed. The timeout restarts while a member makes progress."""
    gate_clock, told, told_s = GateClock(timeout_s, time.monotonic()), "", 0.0

    def passes() -> ClusterHealth | None:
        nonlocal told, told_s
        if not (found := objections(view := queries.health(facts))):
            return view
        work, now_s = {member.name: member.work for member in view.sick if member.work}, time.monotonic()
        gate_clock.update(work.items(), any(member.lasting for member in view.members), now_s)
        if gate_clock.is_over:
            raise Failed(f"{gate_clock.failure}: {'; '.join(found)}")
        if found[0] != told or (work and now_s - told_s >= REPORT_S):
            told, told_s = found[0], now_s
            say(f"waiting: {told}" + (f"  {gate_clock.describe(work)}" if timeout_s < FOREVER else ""))
        return None

    return wait_until("the cluster's health", passes, FOREVER, PAUSE_S)

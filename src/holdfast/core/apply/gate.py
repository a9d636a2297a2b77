"""Health gates: wait until members are healthy, and keep reporting the reason for the wait.

A *member* is one component on one host. A *reading* is the result of its health probes.
"""

import asyncio
import time
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace

from holdfast.common.event import Event
from holdfast.common.progress import GateClock, Progress
from holdfast.core import agent
from holdfast.core.context import RunContext
from holdfast.core.contract.hooks.logs import LogLine, LogQuery
from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import APPLY_REMEDY, Reading, State
from holdfast.core.contract.task import Pending, possible_leaders
from holdfast.core.design.design import Design
from holdfast.core.errors import GateError, UnreachableError
from holdfast.core.fleet import Fleet, observe, probes_of
from holdfast.core.service.requests import DISK_TRAFFIC, DiskTrafficRequest
from holdfast.core.status.journals import search_journal
from holdfast.core.status.log_excerpts import RECENT_S, JournalLine, failure_line, is_noise, without_json
from holdfast.core.status.status import NON_VITAL_WAIT_S
from holdfast.ssh.connection import WireError

# How long a changed member may stay unhealthy without making progress, unless `--timeout` is given.
TIMEOUT_S = 180.0
# Restarts and switchovers use RESTART_TIMEOUT_S instead. A switch to the other site uses SITE_SWITCH_TIMEOUT_S.
RESTART_TIMEOUT_S, SITE_SWITCH_TIMEOUT_S = 60.0, 120.0
# The pause between polls. Most members are back quickly, so FAST_PAUSE_S applies during the first FAST_POLLING_S.
PAUSE_S, FAST_PAUSE_S, FAST_POLLING_S = 0.5, 0.1, 2.0
# How long workers must keep running before an apply succeeds. The longer time applies after one has exited.
STABLE_S, STABLE_AFTER_EXIT_S = 5.0, 15.0
# An application that has been down for this long gets its error shown, while the gate goes on waiting.
EXPLAIN_AFTER_S = 30.0
# If a member stays unhealthy, the end of its journal is shown, and a longer part is searched for an error.
SHOWN_LINES, SEARCHED_LINES, MAX_LINE_LENGTH = 12, 1000, 500
JOURNAL_TIMEOUT_S = 30.0


def unhealthy_members(readings: Mapping[Member, Reading]) -> tuple[Member, ...]:
    """Return the members that are not healthy."""
    return tuple(member for member, reading in readings.items() if reading.state is not State.OK)


def awaits_apply(reading: Reading) -> bool:
    """Return whether a member is running but needs an apply to become healthy."""
    return reading.state is State.DEGRADED and reading.remedy == APPLY_REMEDY


def recovering_members(readings: Mapping[Member, Reading]) -> tuple[Member, ...]:
    """Return the unhealthy members that may recover by themselves."""
    return tuple(member for member in unhealthy_members(readings) if not awaits_apply(readings[member]))


def members_receiving_copy(readings: Mapping[Member, Reading]) -> tuple[Member, ...]:
    """Return the members that are receiving a full copy of their data."""
    return tuple(member for member, reading in readings.items() if reading.is_full_copy)


def members_in_roles(readings: Mapping[Member, Reading], roles: tuple[str, ...]) -> tuple[Member, ...]:
    """Return the members that have one of the given roles."""
    return tuple(member for member, reading in readings.items() if reading.role in roles)


def is_leader(design: Design, member: Member, readings: Mapping[Member, Reading]) -> bool:
    """Return whether a member is known to have a leading role."""
    return member in readings and readings[member].role in design.components[member.component].leading.roles


def refuse_unknown_leader(readings: Mapping[Member, Reading], roles: tuple[str, ...]) -> None:
    """Raise UnreachableError if the leader is unknown.

    That is the case if no member reports one of the leader's ``roles``, and some member's probe timed out.
    """
    if candidates := possible_leaders(readings, roles):
        raise UnreachableError(
            f"cannot tell whether {candidates[0].name} leads: {readings[candidates[0]].reason}. "
            "Try again. If that member hangs, stop it on its host first"
        )


async def wait_for(
    ctx: RunContext, members: Iterable[Member], select_pending: Pending = unhealthy_members
) -> dict[Member, Reading]:
    """Wait until ``select_pending`` selects no member, and return the last readings.

    By default that means until all members are healthy. A member that no customer depends on is reported and skipped
    after a short wait. The timeout restarts whenever a pending member makes progress with its data.

    Raises GateError with the reason and the last journal lines.
    """
    watched_members = tuple(members)
    if not watched_members:
        return {}
    started_s = time.monotonic()
    gate_clock = GateClock(ctx.gate_timeout_s, started_s)
    shown_reasons, explained_components = set[tuple[Member, str]](), set[str]()
    while True:
        readings = await observe_members(ctx, watched_members)
        pending = {member: readings[member] for member in select_pending(readings)}
        if not pending:
            return readings
        progress_by_member = await _measure_progress(ctx, pending)
        gate_clock.update(progress_by_member.items(), bool(members_receiving_copy(pending)), time.monotonic())
        vital_hosts = {member.host for member in pending if ctx.design.components[member.component].vital}
        _raise_if_disconnected(ctx.fleet, vital_hosts)
        if gate_clock.idle_s > min(NON_VITAL_WAIT_S, ctx.gate_timeout_s) and not vital_hosts:
            ctx.report(f"continuing without {_describe_pending(pending)}: no customer depends on it")
            return readings
        if gate_clock.has_timed_out:
            raise GateError(await _explain_timeout(ctx, pending, gate_clock.timeout_message))
        # A program that keeps exiting alternates between a few reasons. Each of them gets a lasting line only once.
        reasons = {(member, _describe_reading(reading)) for member, reading in pending.items()}
        text = f"waiting for {_describe_pending(pending)}  {gate_clock.describe(progress_by_member)}"
        is_explained = gate_clock.idle_s > EXPLAIN_AFTER_S and await _report_errors(
            ctx, pending, explained_components
        )
        ctx.on_event(Event(text, is_progress=reasons <= shown_reasons and not is_explained))
        shown_reasons |= reasons
        polls_fast = time.monotonic() - started_s < FAST_POLLING_S and not members_receiving_copy(pending)
        await asyncio.sleep(FAST_PAUSE_S if polls_fast else PAUSE_S)


async def _report_errors(ctx: RunContext, pending: Mapping[Member, Reading], explained_components: set[str]) -> bool:
    """Report why applications are down, once for each, and return whether anything was reported.

    ``explained_components`` is updated in place.
    """
    has_reported = False
    for member, reading in pending.items():
        is_application = ctx.design.components[member.component].kind == "app"
        if is_application and reading.state is State.DOWN and member.component not in explained_components:
            explained_components.add(member.component)
            log_lines = await _read_journal(ctx, member.host, _probed_units(ctx, member))
            # Older errors may be those of the previous release, while this one merely starts slowly.
            new_lines = [line for line in log_lines if line.at.timestamp() > time.time() - EXPLAIN_AFTER_S]
            for text in await _describe_error(ctx, member, new_lines):
                ctx.report(ctx.redact(text)[:MAX_LINE_LENGTH])
                has_reported = True
    return has_reported


async def _measure_progress(ctx: RunContext, pending: Mapping[Member, Reading]) -> dict[str, Progress]:
    """Return, by member name, the progress of work whose duration grows with the data, such as a full copy."""
    progress_by_member = {}
    for member, reading in pending.items():
        if (progress := reading.gate_progress) is None:
            continue
        if progress.done_bytes is None and (wire := ctx.fleet.wires.get(member.host)):
            with suppress(WireError, agent.HelperError):
                answer = await agent.ask(wire, DISK_TRAFFIC, DiskTrafficRequest(units=_probed_units(ctx, member)))
                progress = replace(progress, done_bytes=answer["disk_bytes"])
        progress_by_member[member.name] = progress
    return progress_by_member


def _probed_units(ctx: RunContext, member: Member) -> tuple[str, ...]:
    return tuple(dict.fromkeys(unit for probe in probes_of(ctx.design, member) for unit in probe.units))


def _raise_if_disconnected(fleet: Fleet, awaited_hosts: set[str]) -> None:
    """Raise GateError if all awaited hosts are disconnected. Reconnecting would not restore the lost lock."""
    if awaited_hosts and all(host in fleet.wires and fleet.wires[host].is_lost() for host in awaited_hosts):
        raise GateError(
            f"lost the connection to {', '.join(sorted(awaited_hosts))}. "
            "Run this command again when holdfast status shows that the connection is back"
        )


async def needs_steps(ctx: RunContext, member: Member) -> bool:
    """Wait until a member either is healthy or needs another step of an apply. Raises GateError.

    Returns True if the member needs a step.
    """
    return awaits_apply((await wait_for(ctx, (member,), recovering_members))[member])


async def wait_until_stable(ctx: RunContext, members: Iterable[Member]) -> None:
    """Wait until the members' workers have kept running for some seconds. Raises GateError.

    A worker answers no health check, so one that exits soon after each start looks healthy in between.
    """
    last_changes: dict[Member, tuple[Mapping[str, int], float]] = {}

    def is_stable(member: Member, reading: Reading) -> bool:
        if not reading.restart_counts:
            return True
        counts, since_s = last_changes.get(member, ({}, 0.0))
        if reading.state is not State.OK or reading.restart_counts != counts:
            last_changes[member] = (reading.restart_counts, time.monotonic())
            return False
        stable_s = STABLE_AFTER_EXIT_S if any(counts.values()) else STABLE_S
        return time.monotonic() - since_s >= min(stable_s, ctx.gate_timeout_s / 2)

    await wait_for(ctx, members, lambda readings: tuple(m for m in readings if not is_stable(m, readings[m])))


async def count_standbys(ctx: RunContext, component: str) -> int:
    """Return the number of a component's standbys: the replicas that acknowledge its leader's commits."""
    roles = ctx.design.components[component].leading.standby_roles
    return len(members_in_roles(await observe_members(ctx, ctx.design.members_of(component)), roles)) if roles else 0


async def wait_for_standbys(ctx: RunContext, component: str, count: int) -> None:
    """Wait until a component has ``count`` standbys again; see `count_standbys`. Raises GateError.

    A restarted replica is healthy before it can acknowledge commits. Interrupting another replica during that time
    would stop all writes.
    """
    leading = ctx.design.components[component].leading

    def select_pending(readings: Mapping[Member, Reading]) -> tuple[Member, ...]:
        if len(members_in_roles(readings, leading.standby_roles)) >= count:
            return ()
        leader_and_standbys = members_in_roles(readings, leading.standby_roles + leading.roles)
        return tuple(member for member in readings if member not in leader_and_standbys)

    if count:
        await wait_for(ctx, ctx.design.members_of(component), select_pending)


async def observe_members(ctx: RunContext, members: tuple[Member, ...]) -> dict[Member, Reading]:
    """Probe only the given members and return their readings."""
    hosts = {member.host for member in members}
    wires = {host: wire for host, wire in ctx.fleet.wires.items() if host in hosts}
    unreachable = {host: ctx.fleet.unreachable.get(host, "no connection") for host in hosts - set(wires)}
    return await observe(ctx.design, Fleet(wires, unreachable), frozenset(members))


async def observe_roles(design: Design, fleet: Fleet, members: frozenset[Member]) -> dict[Member, Reading]:
    """Return the readings of members that are about to be restarted, including their roles.

    Raises UnreachableError if the probe of one of them timed out and that member may be the leader.
    """
    readings = await observe(design, fleet, members)
    for name in sorted({member.component for member, reading in readings.items() if reading.timed_out}):
        group, roles = design.members_of(name), design.components[name].leading.roles
        if roles and len(group) > 1:
            group_readings = await observe(design, fleet, frozenset(group))
            if members.intersection(possible_leaders(group_readings, roles)):
                refuse_unknown_leader(group_readings, roles)
            readings |= {member: group_readings[member] for member in members & group_readings.keys()}
    return readings


def _describe_pending(pending: Mapping[Member, Reading]) -> str:
    return "; ".join(f"{member.name} ({_describe_reading(reading)})" for member, reading in pending.items())


def _describe_reading(reading: Reading) -> str:
    if reading.reason:
        return reading.reason
    if counts := reading.restart_counts:
        exits = [f"{program} has exited {count} times" for program, count in counts.items() if count]
        return ", ".join(exits) or "its workers must keep running"
    return f"its role is {reading.role}" if reading.role else str(reading.state)


async def _explain_timeout(ctx: RunContext, pending: Mapping[Member, Reading], headline: str) -> str:
    texts = []
    for member, reading in pending.items():
        # A web server's lines would crowd out those of a worker that keeps exiting.
        exited_units = tuple(unit for unit, count in reading.restart_counts.items() if count)
        units = exited_units if exited_units and reading.state is not State.DOWN else _probed_units(ctx, member)
        log_lines = await _read_journal(ctx, member.host, units)
        # A program that keeps exiting would otherwise show only the end of its stack trace, and systemd's restarts.
        own_lines = [line for line in log_lines if not is_noise(_to_journal_line(line))] or log_lines
        shown = (f"{line.at.astimezone():%H:%M:%S} {without_json(line.text)}" for line in own_lines[-SHOWN_LINES:])
        excerpt = "\n".join(shown) or "(none)"
        texts.append(f"last journal lines of {member.name}:\n{excerpt}")
        # Show the error separately, because the last lines often contain only the end of a stack trace.
        texts += await _describe_error(ctx, member, log_lines)
    details = ctx.redact("\n".join(texts))
    detail_lines = (line[:MAX_LINE_LENGTH] for line in details.split("\n"))
    return "\n".join((f"{headline}: {_describe_pending(pending)}", *detail_lines))


async def _describe_error(ctx: RunContext, member: Member, log_lines: Sequence[LogLine]) -> list[str]:
    """Return a member's last error and its likely cause, as far as its log shows them. Secrets are not masked."""
    texts = []
    if error := _find_error_line(log_lines):
        texts.append(f"last error of {member.name}: {without_json(error)}")
    recent_lines = (line for line in log_lines if (log_lines[-1].at - line.at).total_seconds() < RECENT_S)
    if cause := await _explain_failure(ctx, member, [without_json(line.text) for line in recent_lines]):
        texts.append(f"likely cause: {cause}")
    return texts


async def _explain_failure(ctx: RunContext, member: Member, lines: list[str]) -> str:
    """Return the engine's own explanation of why a member does not start; "" if it has none."""
    diagnostics, context = ctx.design.components[member.component].diagnostics, ctx.design.contexts[member]
    if (argv := diagnostics.failure_evidence(context)) and (wire := ctx.fleet.wires.get(member.host)):
        with suppress(WireError):
            lines = [*lines, *(await wire.run(argv, timeout_s=JOURNAL_TIMEOUT_S)).stdout.splitlines()]
    return diagnostics.explain_failure(context, [line[:MAX_LINE_LENGTH] for line in lines])


async def fetch_last_error(ctx: RunContext, host: str, unit: str) -> str:
    """Return the journal line that best explains why a unit failed; "" if there is none."""
    return ctx.redact(_find_error_line(await _read_journal(ctx, host, (unit,))))[:MAX_LINE_LENGTH]


def _find_error_line(log_lines: Iterable[LogLine]) -> str:
    return failure_line([_to_journal_line(line) for line in log_lines])


def _to_journal_line(line: LogLine) -> JournalLine:
    return JournalLine(line.at.timestamp(), line.unit, line.text)


async def _read_journal(ctx: RunContext, host: str, units: tuple[str, ...]) -> tuple[LogLine, ...]:
    """Return the last journal lines of the given units; empty if they cannot be read."""
    if units and (wire := ctx.fleet.wires.get(host)):
        with suppress(WireError):
            return await search_journal(host, wire, LogQuery(units=units, limit=SEARCHED_LINES), JOURNAL_TIMEOUT_S)
    return ()

"""Patch one host: prepare, leave service, install, restart or reboot, and return to service.

Hosts are patched one at a time, and one host's pass through these steps is called its *turn*.
Each phase is recorded before it begins and is safe to repeat, so the turn resumes after a reboot or a power cut.
"""

import signal
import time
import traceback
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from itertools import zip_longest

from holdfast.common.progress import GateClock
from holdfast.features.patch.types import PatchOrder, Phase, Turn, Update
from holdfast.host import commands, files, interruptions
from holdfast.host.errors import HostError
from holdfast.host.peers import accepts_connections
from holdfast.host.waiting import FOREVER, polls, wait_until

from . import apt, gate, local_work, migrations, queries, restarts
from .gate import ClusterHealth
from .pending import find_pending, record_pending_updates
from .state import (
    CLAIM_FILE,
    COMMAND_TIMEOUT_S,
    STOP_TIMEOUT_S,
    Drain,
    Outcome,
    PatcherSettings,
    SavedRequest,
    last_turn,
    log_progress,
    remove_state,
    save_state,
)

HEALTH_POLL_INTERVAL_S, LOCK_POLL_INTERVAL_S = 2.0, 5.0
# After the host has returned to service, its health is checked a second time after this delay. A service that starts
# and then crashes is healthy for a moment.
RECHECK_DELAY_S = 5.0
# How long an unhealthy application gets to recover before a turn begins. A problem that still exists after this time
# is ignored for the whole turn, so the wait must outlast brief problems.
APP_RECOVERY_WAIT_S = 20.0
# The interval of progress reports while a member catches up.
REPORT_INTERVAL_S = 30.0
# A scheduled turn must begin within this time of its request. After that, the maintenance window is over.
MAINTENANCE_WINDOW_S = 4 * 3600.0
# How long a scheduled turn waits for running work while it holds up other hosts and operators: at its first attempt,
# and at later ones, which follow the end of the work that was in the way. It then steps back, and stops nothing.
FIRST_WORK_TIMEOUT_S, LATER_WORK_TIMEOUT_S = 15.0, 600.0
REMEDY_AFTER_CHANGES = (
    "holdfast host patch --rollback restores the previous versions; holdfast host patch tries again"
)
REMEDY_WITHOUT_CHANGES = "No update was installed on this host"


class WorkRunningError(HostError):
    """A scheduled turn cannot begin, because it would interrupt the work in ``names``."""

    def __init__(self, names: Sequence[str]) -> None:
        super().__init__(
            f"{', '.join(names)} was still running at the end of the {MAINTENANCE_WINDOW_S / 3600:g} hours for "
            "patching. Give `patch` another time, or run holdfast host patch"
        )
        self.names = names


def run_request(settings: PatcherSettings, saved_request: SavedRequest, is_first_attempt: bool = True) -> None:
    """Carry out a patch request, and record its outcome.

    A scheduled request that has had to wait for running work stays saved. The caller must then try it again, with
    the settings of that time.
    """
    request, failure = saved_request.request, ""
    try:
        try:
            _carry_out(settings, saved_request, FIRST_WORK_TIMEOUT_S if is_first_attempt else LATER_WORK_TIMEOUT_S)
        except WorkRunningError as error:
            _step_back(settings, saved_request, error.names)
            return
    except Exception as error:
        # Catch every error, because the cleanup below must return the host to service.
        traceback.print_exc()
        failure = str(error) if isinstance(error, HostError) else repr(error)
    turn = last_turn()
    if turn.unfinished:
        # The turn has failed. The dcs lock stays held, so that no other host installs the update. The members are
        # started anyway, because some may still work and can rejoin their quorums.
        _enter_phase(turn, Phase.FAILED)
        _start_members(settings)
    local_work.LEAVING_FILE.unlink(missing_ok=True)
    CLAIM_FILE.unlink(missing_ok=True)
    if settings.dcs_endpoints and not turn.unfinished:
        _release_lock(settings, request)
    with suppress(HostError):
        record_pending_updates()
    remedy = REMEDY_AFTER_CHANGES if turn.unfinished else REMEDY_WITHOUT_CHANGES
    save_state("result", Outcome(failure, remedy, request.scheduled))
    remove_state("order")


def _step_back(settings: PatcherSettings, saved_request: SavedRequest, work_names: Sequence[str]) -> None:
    """Let other hosts and operators go first until some work has ended. Raises WorkRunningError if it does not."""
    local_work.LEAVING_FILE.unlink(missing_ok=True)
    CLAIM_FILE.unlink(missing_ok=True)
    _release_lock(settings, saved_request.request)
    log_progress(f"other hosts go first, until {', '.join(work_names)} has finished")
    if remaining := local_work.wait_for_end(settings, work_names, saved_request.requested_at + MAINTENANCE_WINDOW_S):
        raise WorkRunningError(remaining)


def _carry_out(settings: PatcherSettings, saved_request: SavedRequest, work_timeout_s: float) -> None:
    request, turn, began_s = saved_request.request, last_turn(), time.time()
    if turn.phase in (Phase.DONE, Phase.FAILED):
        turn = _begin_turn(settings, saved_request, turn, work_timeout_s)
    if not turn.unfinished:
        log_progress("nothing to do")
        return
    CLAIM_FILE.touch()
    must_install = turn.phase is Phase.INSTALLING
    if must_install:
        turn = replace(turn, cut_work=_leave_service(settings, request))
        if turn.updates:
            migrations.stop_updated_applications(settings, turn)
            package_names = ", ".join(update.name for update in turn.updates)
            log_progress(f"{'rolling back' if turn.is_rollback else 'installing'} {package_names}")
            apt.install(turn.updates, turn.is_rollback, request.timeout_s)
        turn = _enter_phase(turn, Phase.RESTARTING)
    if turn.phase is Phase.RESTARTING:
        # Leave service again. During the installation, this host may have taken over the roles of a host that died.
        _leave_service(settings, request, is_drained=must_install)
        if any(migrations.list_pending(settings)) and not turn.is_rollback:
            _wait_for_gate(settings, request.timeout_s, gate.objections_to_migrate)
        migrations.run_pending(settings, turn)
        turn = _restart(settings, turn, began_s)
    _return_to_service(settings, request, turn)
    apt.prune_rollback_packages(turn.updates)
    _enter_phase(turn, Phase.DONE)
    log_progress("healthy again")


def _enter_phase(turn: Turn, phase: Phase) -> Turn:
    new_turn = replace(turn, phase=phase)
    # The next phase relies on downloads and on files written by package scripts, which nothing else flushes.
    files.flush(*files.SYSTEM_FOLDERS)
    save_state("turn", new_turn)
    return new_turn


def _begin_turn(
    settings: PatcherSettings, saved_request: SavedRequest, previous_turn: Turn, work_timeout_s: float
) -> Turn:
    """Prepare a turn without interrupting any service, and return it; ``previous_turn`` if there is nothing to do.

    Raises WorkRunningError if the request is a scheduled one, and running work outlasts ``work_timeout_s``.
    """
    request = saved_request.request
    continues_previous_turn = request.roll_back or previous_turn.unfinished
    earlier_updates = previous_turn.updates if continues_previous_turn else ()
    new_updates = _select_updates(request)
    has_work = earlier_updates or new_updates or previous_turn.unfinished
    if not (has_work or restarts.find_outdated_services() or restarts.reboot_reason()):
        return previous_turn
    updates = merge_updates(earlier_updates, new_updates)
    if not request.roll_back:
        apt.prepare(updates)
    if request.scheduled:
        _acquire_lock(settings, saved_request.requested_at)
    # The claim file tells other hosts that this host is being patched. Create it before querying them: if two hosts
    # begin at once, at least one of them then sees the other's claim.
    CLAIM_FILE.touch()
    versions = {update.apt_argument for update in updates}

    def objections(health: ClusterHealth) -> list[str]:
        if continues_previous_turn:
            return gate.objections_to_leave(health, request.ignored_applications)
        return gate.objections_to_begin(health, request.scheduled, request.ignored_applications, versions)

    cluster_health = _wait_for_gate(settings, request.timeout_s, objections)
    if cluster_health.unhealthy_applications and not continues_previous_turn:
        time.sleep(APP_RECOVERY_WAIT_S)
        cluster_health = _wait_for_gate(settings, request.timeout_s, objections)
    if request.scheduled and (rolled_back := cluster_health.rejected_versions & versions):
        raise HostError(
            f"{', '.join(sorted(rolled_back))} was rolled back, so scheduled patching does not install it. "
            "To install it again, run holdfast host patch"
        )
    if request.scheduled and (work_names := local_work.become_idle(settings, work_timeout_s)):
        raise WorkRunningError(work_names)
    turn = previous_turn if continues_previous_turn else Turn(request.run_id, time.time())
    if not previous_turn.unfinished:
        # Record the health that the turn must restore. The retry of a failed turn skips this, because it must restore
        # the health from before the first attempt.
        unhealthy_applications = cluster_health.unhealthy_applications
        turn = replace(
            turn, standby_counts=dict(cluster_health.standbys), unhealthy_applications=unhealthy_applications
        )
    excused_members = gate.list_excused_members(
        cluster_health, previous_turn, request.roll_back, request.ignored_applications
    )
    turn = replace(turn, updates=updates, is_rollback=request.roll_back, ignored_members=excused_members)
    for member in cluster_health.unhealthy_members:
        if member.application and member.is_excused(turn):
            log_progress(f"continuing although {member.name} is unhealthy: {member.reason or member.state}")
    return _enter_phase(turn, Phase.INSTALLING)


def _select_updates(request: PatchOrder) -> tuple[Update, ...]:
    """Return the new updates that a request installs; none for a rollback. Raises HostError."""
    if request.roll_back:
        return ()
    if request.scheduled:
        return apt.filter_feasible(find_pending().updates)
    return apt.resolve_changes(request.package_versions)


def merge_updates(earlier_updates: Iterable[Update], new_updates: Iterable[Update]) -> tuple[Update, ...]:
    """Merge the updates of a failed turn and its retry. A rollback then restores the versions from before both."""
    by_name = {update.name: update for update in earlier_updates}
    for update in new_updates:
        by_name[update.name] = replace(update, old=by_name.get(update.name, update).old)
    return tuple(by_name.values())


def _acquire_lock(settings: PatcherSettings, requested_at: float) -> None:
    """Wait for the dcs lock. Raises HostError if the holder's turn has failed, or the maintenance window is over."""
    logged_reason = ""
    # The window is measured in wall-clock time, because the host may have been off since the request.
    for _ in polls(FOREVER, LOCK_POLL_INTERVAL_S):
        if time.time() >= requested_at + MAINTENANCE_WINDOW_S:
            break
        try:
            holder = queries.query_dcs(settings, "lock")["holder"]
            if holder == settings.host:
                return
            reason = f"{holder} has the lock"
            holder_failed = queries.query_host(queries.PatchStatus, settings, holder, "progress").has_failed
        except HostError as error:
            reason, holder_failed = str(error), False
        if holder_failed:
            raise HostError(f"patching has stopped at {holder}")
        if reason != logged_reason:
            log_progress(f"waiting: {reason}")
            logged_reason = reason
    raise HostError(
        f"its turn did not come within {MAINTENANCE_WINDOW_S / 3600:g} hours: {logged_reason or 'the host was off'}"
    )


def _wait_for_file_locks(settings: PatcherSettings) -> None:
    """Wait for the locks on shared files that a restart would end. One may be held for ever, so each has a limit."""
    limits_s: dict[str, float] = {}
    for waited_s in polls(FOREVER, HEALTH_POLL_INTERVAL_S):
        earlier_limits_s, limits_s = limits_s, gate.endangered_locks(queries.query_health(settings), limits_s)
        if not limits_s:
            return
        locks, limit_s = f"a lock on a shared file, held through {', '.join(limits_s)}", max(limits_s.values())
        if waited_s >= limit_s:
            log_progress(f"no longer waiting for {locks}: `lock_wait` ({limit_s:.0f} s) has passed")
            return
        if limits_s != earlier_limits_s:
            log_progress(f"waiting for {locks}  {waited_s:.0f} s / {limit_s:.0f} s")


def _release_lock(settings: PatcherSettings, request: PatchOrder) -> None:
    """Release the dcs lock if this host holds it. If the dcs stays unreachable, the next request releases it."""
    for _ in polls(request.timeout_s, LOCK_POLL_INTERVAL_S):
        with suppress(HostError):
            queries.query_dcs(settings, "unlock")
            return


def _leave_service(settings: PatcherSettings, request: PatchOrder, is_drained: bool = False) -> tuple[str, ...]:
    """Wait for running work, hand over this host's leaders and single workers, and drain its traffic.

    ``is_drained`` means that an earlier call has drained the host, so there is no need to wait for traffic to end.
    Returns the notes of the drains.
    """
    if not is_drained:
        _wait_for_file_locks(settings)
    if not local_work.LEAVING_FILE.exists():
        # A scheduled turn gets here only if a power cut has interrupted it. It is too late to step back then.
        for name in local_work.become_idle(settings, MAINTENANCE_WINDOW_S if request.scheduled else None):
            log_progress(f"{name} has had its time, and is cut unless it ends before the services stop")
    objections_to_leave = partial(gate.objections_to_leave, ignored_apps=request.ignored_applications)
    cluster_health = _wait_for_gate(settings, request.timeout_s, objections_to_leave)
    led_components = {
        member.component for member in cluster_health.members if member.host == settings.host and member.is_leader
    }
    for member in settings.members:
        if member.switchover and member.name in led_components:
            log_progress(member.switchover.description)
            commands.output(member.switchover.argv, member.switchover.timeout_s)
            # Wait until the new leader has as many standbys as the old one had. This also keeps the interruptions of
            # two switchovers from adding up to one long outage.
            _wait_for_gate(
                settings,
                request.timeout_s,
                lambda health: objections_to_leave(health) + gate.missing_standbys(health, cluster_health.standbys),
            )
    for member in settings.members:
        if member.guard_unit and gate.is_served_elsewhere(cluster_health, member.application):
            commands.systemctl("stop", "--", member.guard_unit, timeout_s=STOP_TIMEOUT_S)
    notes = [_drain(member.drain, is_drained) for member in settings.members if member.drain]
    return tuple(filter(None, notes))


def _drain(drain: Drain, is_drained: bool) -> str:
    if note := commands.output(drain.drain_argv, COMMAND_TIMEOUT_S + drain.waits_s).strip():
        log_progress(note)
    if not is_drained:
        time.sleep(drain.settle_s)
    return note


def _restart(settings: PatcherSettings, turn: Turn, began_s: float) -> Turn:
    """Stop all members, and restart the other services that run old code. Does not return if it reboots the host.

    Stopping only the members that use a replaced library is not enough, because changed scripts and unit files cannot
    be detected that way. Also, an update that keeps a service from starting must be noticed on the first host.
    The work that was killed since the Unix time ``began_s`` is named in the log.
    """
    log_progress("stopping the cluster's services on this host")
    commands.output(("systemctl", "daemon-reload"), COMMAND_TIMEOUT_S)
    # Left running, an operator's command would be restarted for a replaced library, and so run twice.
    for name in (local_work.SESSION_UNITS, *reversed(settings.services)):
        commands.systemctl("stop", "--", name, timeout_s=STOP_TIMEOUT_S)
    # Nobody may be watching, so the notes stay for `holdfast status`.
    for note in interruptions.read_since(began_s).values():
        log_progress(note)
    if turn.is_rollback and turn.rebooted:
        reason = "the update that is being rolled back needed a reboot"
    else:
        reason = restarts.reboot_reason() or restarts.restart_outdated()
    turn = _enter_phase(replace(turn, rebooted=turn.rebooted or bool(reason)), Phase.RETURNING)
    if reason:
        log_progress(f"rebooting: {reason}")
        commands.output(("systemctl", "reboot", "--check-inhibitors=no"), COMMAND_TIMEOUT_S)
        signal.pause()
    return turn


def _start_members(settings: PatcherSettings) -> None:
    """Start all members as at boot, and undo the drains. Errors are left for the health gate to report."""
    local_work.LEAVING_FILE.unlink(missing_ok=True)
    if settings.services:
        commands.systemctl("reset-failed", "--", *settings.services)
        commands.systemctl("start", "--no-block", "--", *settings.services)
    for member in settings.members:
        if member.drain:
            commands.run(member.drain.undrain_argv, COMMAND_TIMEOUT_S)


def _return_to_service(settings: PatcherSettings, request: PatchOrder, turn: Turn) -> None:
    """Return the host to service, and wait until it is healthy. Raises HostError with the last journal lines."""

    def objections(cluster_health: ClusterHealth) -> list[str]:
        required_services = []
        for member in settings.members:
            member_name = f"{member.name}@{settings.host}"
            if member_name in turn.ignored_members or member.application in turn.unhealthy_applications:
                continue
            # `ignored_members` lists a single ignored service as "MEMBER SERVICE".
            required_services += [
                service for service in member.services if f"{member_name} {service}" not in turn.ignored_members
            ]
        return [
            *(f"{name} is not running" for name in _inactive_services(required_services)),
            *_sshd_objections(settings),
            *gate.objections_to_finish(cluster_health, turn),
        ]

    log_progress("starting the cluster's services")
    _start_members(settings)
    try:
        _wait_for_gate(settings, request.timeout_s, objections)
        time.sleep(RECHECK_DELAY_S)
        _wait_for_gate(settings, request.timeout_s, objections)
    except HostError as error:
        units = [f"--unit={name}" for name in _inactive_services(settings.services)]
        journal = commands.run(("journalctl", "--no-pager", "--lines=12", *units), COMMAND_TIMEOUT_S).stdout
        raise HostError(f"{error}\n{journal if units else ''}".strip()) from error


def _inactive_services(services: Sequence[str]) -> list[str]:
    states = commands.systemctl("is-active", "--", *services).stdout.split()
    return [name for name, state in zip_longest(services, states) if state != "active"]


def _sshd_objections(settings: PatcherSettings) -> list[str]:
    """Object if sshd is unreachable: an update that locks operators out must not reach a second host."""
    ssh_address = (settings.addresses[settings.host], settings.ssh_port)
    return [] if accepts_connections(ssh_address, timeout_s=10) else ["sshd does not answer"]


def _wait_for_gate(
    settings: PatcherSettings, timeout_s: float, objections: Callable[[ClusterHealth], list[str]]
) -> ClusterHealth:
    """Poll the cluster's health until ``objections`` returns none, and return that health. Raises HostError.

    The timeout starts again whenever a recovering member makes progress.
    """
    gate_clock, logged_reason, logged_at = GateClock(timeout_s, time.monotonic()), "", 0.0

    def poll() -> ClusterHealth | None:
        nonlocal logged_reason, logged_at
        cluster_health = queries.query_health(settings)
        if not (reasons := objections(cluster_health)):
            return cluster_health
        progress = {member.name: member.progress for member in cluster_health.unhealthy_members if member.progress}
        now_s = time.monotonic()
        gate_clock.update(progress.items(), any(member.is_full_copy for member in cluster_health.members), now_s)
        if gate_clock.has_timed_out:
            raise HostError(f"{gate_clock.timeout_message}: {'; '.join(reasons)}")
        if reasons[0] != logged_reason or (progress and now_s - logged_at >= REPORT_INTERVAL_S):
            logged_reason, logged_at = reasons[0], now_s
            details = f"  {gate_clock.describe(progress)}" if timeout_s < FOREVER else ""
            log_progress(f"waiting: {logged_reason}{details}")
        return None

    return wait_until("the cluster's health", poll, FOREVER, HEALTH_POLL_INTERVAL_S)

"""app-single SETTINGS [SUBCOMMAND]: the guard that runs certain programs of an application on one host only.

These *single programs* are the scheduled jobs, the workers with the option ``single``, and the web server if the
whole application has that option. The guards of all hosts compete for one lock in the dcs (etcd), which they reach
through services called *brokers*.

The guard that holds the lock starts a systemd target, which contains those programs and the scheduler of the jobs.
It then keeps renewing the lock's lease. If it cannot, it kills these programs before the lease expires. Only after
the expiry can another guard start them. `instance.py` has the stricter rules for a web server.

Without a subcommand, the program runs the guard. The subcommands are:

- ``schedule``: start the jobs when they are due; see `jobs.py`.
- ``began JOB``, ``ended JOB``: record a run of a job in the dcs.
- ``status``: print the JSON that the probe reads.
- ``fence``: kill the programs; systemd runs it whenever the guard has exited.
- ``move [HOST]``: hand the lock to that host, or to any other.
"""

import json
import signal
import sys
import threading
import time
from contextlib import suppress
from pathlib import Path

from holdfast.engines.app.service.guard_base import (
    GuardSettings,
    JsonObject,
    LockStore,
    is_about_to_restart,
    log,
    restart_marker,
    systemctl,
)
from holdfast.engines.app.service.instance import LockPolicy, choose_policy, has_failed_recently, move_instance
from holdfast.engines.app.service.jobs import list_busy_units, record_job_event, run_scheduler, take_over_records
from holdfast.host import collectors, records
from holdfast.host.dcs import DcsError
from holdfast.host.errors import HostError
from holdfast.host.notify import notify

# The interval between renewals of the lease, and the shorter one after a failed attempt.
RENEW_S, RETRY_S = 2.0, 0.5
# All units are killed if no renewal has succeeded for this long. This leaves a margin before the lease expires,
# because an attempt to renew takes up to `REQUEST_TIMEOUT_S` for each broker.
FENCE_AFTER_S = 5.0
# The unit properties that `read_status` reports.
UNIT_PROPERTIES = "Id,ActiveState,SubState,NRestarts,ExecMainStatus"


def watch(settings: GuardSettings) -> None:
    """Take the lock whenever it is free, until this service stops."""
    store, stop_requested = LockStore(settings), threading.Event()
    policy = choose_policy(settings, store)
    signal.signal(signal.SIGTERM, lambda *_: stop_requested.set())
    # Kill whatever a previous guard left running: another host may have taken over already.
    kill_units(settings, policy)
    # If a restart was announced, this was it.
    restart_marker(settings).unlink(missing_ok=True)
    notify("READY=1")
    while not stop_requested.is_set():
        notify("WATCHDOG=1")
        with suppress(DcsError):
            if policy.may_take(is_about_to_restart(settings)) and (lease := store.take(policy.lease_s)):
                hold_lease(store, settings, policy, lease, stop_requested)
        stop_requested.wait(policy.poll_s)


def hold_lease(
    store: LockStore, settings: GuardSettings, policy: LockPolicy, lease: str, stop_requested: threading.Event
) -> None:
    """Run the single programs for as long as the lease is held. Raises DcsError only while none of them runs."""
    take_over_records(store, settings)
    policy.prepare()
    # Renew the lease before starting anything. Taking the lock and reading the job records may have taken so long
    # that the lease has expired, or would expire before this guard could kill the programs again.
    notify("WATCHDOG=1")
    renewed_at = time.monotonic()
    if not store.renew(lease) or time.monotonic() - renewed_at > FENCE_AFTER_S:
        log("cannot renew the lease in time: starting nothing")
        return
    policy.permit_start(renewed_at)
    log("this host holds the lock now, and starts the single programs")
    systemctl("start", "--no-block", settings.target)
    if reason := keep_renewing(store, policy, lease, renewed_at, stop_requested):
        log(f"{reason}: killing the single programs before another host takes over")
    else:
        systemctl("stop", settings.target, *settings.units)
    kill_units(settings, policy)
    policy.choose_successor()
    store.release(lease)


def keep_renewing(
    store: LockStore, policy: LockPolicy, lease: str, renewed_at: float, stop_requested: threading.Event
) -> str:
    """Renew the lease until the service is stopped (returns ""), or the programs must be killed (returns why).

    ``renewed_at`` is the monotonic time at which the last successful renewal was requested.
    """
    delay_s = RENEW_S
    while not stop_requested.wait(delay_s):
        notify("WATCHDOG=1")
        requested_at = time.monotonic()
        try:
            if not store.renew(lease):
                return "the lease has expired"
            if reason := policy.extend(requested_at):
                return reason
            renewed_at, delay_s = requested_at, RENEW_S
        except DcsError as error:
            log(str(error))
            delay_s = RETRY_S
        if time.monotonic() - renewed_at > FENCE_AFTER_S:
            return "cannot renew the lease"
    return ""


def kill_units(settings: GuardSettings, policy: LockPolicy) -> None:
    """Kill the single programs, and return when they are gone."""
    # Stop first, so that systemd does not restart a program that has been killed.
    systemctl("stop", "--no-block", settings.target)
    systemctl("kill", "--signal=KILL", *settings.units)
    systemctl("stop", settings.target, *settings.units)
    # Killed units count as failed, which would mark this host as degraded while the programs run elsewhere.
    systemctl("reset-failed", *settings.units)
    policy.clean_up()


def _read_unit_states(units: list[str]) -> list[dict[str, str]]:
    """Return the `UNIT_PROPERTIES` of each unit."""
    unit_states = []
    for block in systemctl("show", f"--property={UNIT_PROPERTIES}", *units).split("\n\n"):
        assignments = (line.partition("=") for line in block.splitlines())
        unit_states.append({name: value for name, _, value in assignments})
    return unit_states


def read_status(settings: GuardSettings) -> JsonObject:
    """Return the lock's holder and each job's last run. The holder also reports its units and its running jobs."""
    store = LockStore(settings)
    host = store.read("host")
    units = [unit for unit in settings.units if "*" not in unit] if host == settings.host else []
    unit_states = _read_unit_states(units) if units else []
    jobs = {name: json.loads(store.read(f"jobs/{name}") or "{}") for name in settings.jobs}
    running_jobs = {name: job.stop_within_s for name, job in settings.jobs.items() if units and list_busy_units(job)}
    return {"host": host, "here": host == settings.host, "units": unit_states, "jobs": jobs, "busy": running_jobs}


def collect_instance(settings_file: str, gate_file: str, collector: str, options: JsonObject) -> JsonObject:
    """Collect the health of an application with the option ``single``. Raises HostError, OSError.

    The result has the keys of `read_status`, and these:

    - ``guard``: the state of the guard's unit.
    - ``gave_up``: whether this host recently released the lock because the web server kept exiting.
    - ``health``: the result of calling the function ``collector`` of `host/collectors.py` with ``options``. Only the
      lock's holder reports it. If ``gate_file`` is given, that file must exist too; it is missing at a standby site,
      where the web server does not run.
    """
    settings = records.read(GuardSettings, Path(settings_file))
    if not settings.instance:
        raise HostError("this host is not set up for a single instance yet")
    try:
        status = read_status(settings)
    except DcsError as error:
        raise HostError(str(error)) from error
    status["guard"] = systemctl("is-active", settings.instance.guard_unit).strip()
    status["gave_up"] = has_failed_recently(settings.instance)
    if status["here"] and (not gate_file or Path(gate_file).exists()):
        try:
            status["health"] = getattr(collectors, collector)(**options)
        except (HostError, OSError) as error:
            status["health"] = {"error": str(error)}
    return status


def main(settings_file: str, *arguments: str) -> None:
    """Run the subcommand given on the command line. Raises DcsError, HostError."""
    settings = records.read(GuardSettings, Path(settings_file))
    match arguments:
        case []:
            watch(settings)
        case ["schedule"]:
            run_scheduler(settings)
        case ["status"]:
            log(json.dumps(read_status(settings)))
        case ["fence"]:
            kill_units(settings, choose_policy(settings, LockStore(settings)))
        case ["move", *successor]:
            move_instance(settings, "".join(successor))
        case [event, job]:
            record_job_event(settings, event, job)


if __name__ == "__main__":
    try:
        main(*sys.argv[1:])
    except DcsError as dcs_error:
        sys.exit(str(dcs_error))

"""app-single SETTINGS [began JOB | ended JOB | status]: the guard that runs single workers and jobs on one host.

A *single* worker must run on only one host at a time, like a scheduled job. The guards of all hosts compete for one
lock in the dcs, which they reach through services called *brokers*.

The guard that holds the lock starts a systemd target, which contains all single workers and the timers of the jobs.
It then keeps renewing the lock's lease. If it cannot, it kills these programs long before the lease expires. Only
after the expiry can another guard start them, so they never run on two hosts at once.

Without a subcommand, the program runs the guard. A job's unit calls ``began`` and ``ended`` to record each run in the
dcs. ``status`` prints the JSON that the probe reads.
"""

import json
import os
import re
import signal
import sys
import threading
import time
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, NamedTuple

from holdfast.host import commands, records
from holdfast.host.dcs import DcsError, DcsGateway
from holdfast.host.notify import notify
from holdfast.host.peers import client_tls_context
from holdfast.host.waiting import FOREVER
from holdfast.model.stored_keys import stored_keys

JsonObject = dict[str, Any]
# The lifetime of the lease, and the interval between renewals.
LEASE_S, RENEW_S = 10, 2.0
# All units are killed if no renewal has succeeded for this long. This leaves a margin before the lease expires,
# because an attempt to renew takes up to `REQUEST_TIMEOUT_S` for each broker.
FENCE_AFTER_S = 5.0
# How often a guard that does not hold the lock tries to take it.
POLL_S = 2.0
REQUEST_TIMEOUT_S, CALENDAR_TIMEOUT_S = 0.6, 60.0
# Taking the lock gets a longer timeout: it needs two disk writes in the dcs, and if the response is missed, the lock
# stays taken until the lease ends.
TAKE_TIMEOUT_S = 2.0
# The unit properties that `read_status` reports.
UNIT_PROPERTIES = "Id,ActiveState,SubState,NRestarts,ExecMainStatus"
# The result that is recorded for a job which was stopped before it finished, by a release or another restart.
STOPPED = "stopped"


@stored_keys(calendar="at")
class Job(NamedTuple):
    """A scheduled job: its calendar expression, its unit, and how long a restart waits for it."""

    calendar: str
    unit: str
    stop_within_s: int


@stored_keys(tls_dir="tls")
class GuardSettings(NamedTuple):
    """The guard's settings.

    - ``lock``: the name of the lock.
    - ``tls_dir``: the folder with the guard's certificates.
    - ``endpoints``: the addresses of the brokers.
    - ``target``: the systemd target that groups the ``units`` that run on one host only.
    """

    lock: str
    host: str
    tls_dir: str
    endpoints: list[str]
    target: str
    units: list[str]
    jobs: dict[str, Job]


class LockStore:
    """The application's lock and job records in the dcs, accessed through the brokers: see `LockTerms`."""

    def __init__(self, settings: GuardSettings) -> None:
        # Certificates are read again for each connection.
        self._brokers = DcsGateway(
            settings.endpoints, "", lambda: client_tls_context(settings.tls_dir), timeout_s=REQUEST_TIMEOUT_S
        )
        self._lock = settings.lock

    def take(self) -> str:
        """Take the lock and return its lease, or "" if another host holds it. Raises DcsError."""
        if self.read("host"):
            return ""
        # A broker that fails moves to the end of the list, so the first one is the one that has just answered.
        broker = DcsGateway(self._brokers.endpoints[:1], "", self._brokers.context, timeout_s=TAKE_TIMEOUT_S)
        return str(broker.post("/take", {"lock": self._lock, "lease_s": LEASE_S})["lease"])

    def renew(self, lease: str) -> bool:
        """Renew a lease; return False when it has ended. Raises DcsError."""
        return bool(self._post("/renew", lease=lease)["held"])

    def release(self, lease: str) -> None:
        """End a lease. Raises DcsError."""
        self._post("/release", lease=lease)

    def read(self, name: str) -> str:
        """Return the text stored under a name, or "" if there is none. Raises DcsError."""
        return str(self._post("/read", name=name)["text"])

    def write(self, name: str, text: str) -> None:
        """Store a text under a name. Raises DcsError."""
        self._post("/write", name=name, text=text)

    def _post(self, path: str, **fields: str) -> JsonObject:
        return self._brokers.post(path, {"lock": self._lock} | fields)


def systemctl(*arguments: str) -> str:
    """Run systemctl and return its stdout, even if it fails.

    Raises HostError only if systemctl cannot be started. The guard then exits, and systemd kills the guarded units.
    """
    # No timeout: `systemctl stop` waits for a running job, and systemd's watchdog ends a guard that hangs.
    result = commands.systemctl(*arguments, timeout_s=FOREVER)
    return result.stdout_or_raise() if result.exit_code == commands.NOT_FOUND else result.stdout


def log(text: str) -> None:
    """Print a line at once. Under systemd it goes to the journal."""
    print(text, flush=True)


def watch(settings: GuardSettings) -> None:
    """Take the lock whenever it is free, until this service stops."""
    store, stop_requested = LockStore(settings), threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: stop_requested.set())
    # Kill whatever a previous guard left running: another host may have taken over already.
    systemctl("kill", "--signal=KILL", *settings.units)
    systemctl("stop", settings.target)
    notify("READY=1")
    while not stop_requested.is_set():
        notify("WATCHDOG=1")
        with suppress(DcsError):
            if lease := store.take():
                hold_lease(store, settings, lease, stop_requested)
        stop_requested.wait(POLL_S)


def hold_lease(store: LockStore, settings: GuardSettings, lease: str, stop_requested: threading.Event) -> None:
    """Run the single workers and jobs for as long as the lease is held. Raises DcsError only before they start."""
    overdue_units = find_overdue_jobs(store, settings)
    # Renew the lease before starting anything. Taking the lock and reading the job records may have taken so long
    # that the lease has expired, or would expire before this guard could kill the programs again.
    notify("WATCHDOG=1")
    renewed_at = time.monotonic()
    if not store.renew(lease) or time.monotonic() - renewed_at > FENCE_AFTER_S:
        log("cannot renew the lease in time: starting nothing")
        return
    log("this host runs the single workers and jobs now")
    systemctl("start", "--no-block", settings.target, *overdue_units)
    while not stop_requested.wait(RENEW_S):
        notify("WATCHDOG=1")
        requested_at = time.monotonic()
        try:
            renewed_at = requested_at if store.renew(lease) else 0.0
        except DcsError as error:
            log(str(error))
        if time.monotonic() - renewed_at > FENCE_AFTER_S:
            log("cannot renew the lease: killing the single workers and jobs before another host takes over")
            systemctl("stop", "--no-block", settings.target)
            systemctl("kill", "--signal=KILL", *settings.units)
            systemctl("stop", settings.target, *settings.units)
            return
    systemctl("stop", settings.target, *settings.units)
    with suppress(DcsError):
        store.release(lease)


def find_overdue_jobs(store: LockStore, settings: GuardSettings) -> list[str]:
    """Return the units of the overdue jobs, and record which jobs died with their host.

    A job is overdue if its time came while no host held the lease, or if a restart interrupted it. In a job's
    record, the key ``due`` holds the time from which the next start is calculated.
    """
    overdue_units, now = [], datetime.now(UTC)
    for name, job in settings.jobs.items():
        last_run = json.loads(store.read(f"jobs/{name}") or "{}")
        if last_run.get("began") and not last_run.get("ended"):
            last_run |= {"ended": now.isoformat(), "result": "cut off"}
            log(f"job {name} was interrupted on {last_run['host']}")
        if last_run.get("result") == STOPPED:
            log(f"job {name} was interrupted on {last_run['host']} by a restart: it runs again")
            overdue_units.append(job.unit)
        elif last_run and next_due(job.calendar, datetime.fromisoformat(last_run["due"])) < now:
            overdue_units.append(job.unit)
        else:
            last_run["due"] = now.isoformat()
        store.write(f"jobs/{name}", json.dumps(last_run))
    return overdue_units


def next_due(calendar: str, after: datetime) -> datetime:
    """Return the first time after ``after`` at which a schedule is due, or ``datetime.max`` if it never is."""
    argv = ("systemd-analyze", "calendar", f"--base-time={after:%Y-%m-%d %H:%M:%S} UTC", calendar)
    stdout = commands.run(argv, CALENDAR_TIMEOUT_S, env=os.environ | {"TZ": "UTC"}).stdout
    if match := re.search(r"Next elapse: +\w+ ([\d-]+ [\d:.]+)", stdout):
        return datetime.fromisoformat(match[1]).replace(tzinfo=UTC)
    return datetime.max.replace(tzinfo=UTC)


def record_job_event(settings: GuardSettings, event: str, name: str) -> None:
    """Record in the dcs that a job began, or that it ended and with which result."""
    store, now, calendar = LockStore(settings), datetime.now(UTC), settings.jobs[name].calendar
    with suppress(DcsError):
        last_run: JsonObject = json.loads(store.read(f"jobs/{name}") or "{}")
        if event == "began":
            last_run = start_record(last_run, calendar, now) | {"host": settings.host}
        else:
            outcome = {"result": os.environ.get("SERVICE_RESULT", ""), "status": os.environ.get("EXIT_STATUS", "")}
            if is_stopping(settings.target):
                outcome["result"] = STOPPED
            last_run |= end_record(last_run, calendar, now) | outcome
        store.write(f"jobs/{name}", json.dumps(last_run))


def is_stopping(target: str) -> bool:
    """Return whether the target is being stopped, as for a release, a restart or a shutdown."""
    # The property holds the ID of systemd's pending operation on the target. Without one it is empty or 0.
    return systemctl("show", "--property=Job", "--value", target).strip() not in ("", "0")


def start_record(last_run: JsonObject, calendar: str, now: datetime) -> JsonObject:
    """Return the record of a job that starts now. The key ``late_s`` holds how long ago the job was due."""
    due = next_due(calendar, datetime.fromisoformat(last_run["due"])) if "due" in last_run else now
    return {"began": now.isoformat(), "due": now.isoformat(), "late_s": max(int((now - due).total_seconds()), 0)}


def end_record(last_run: JsonObject, calendar: str, now: datetime) -> JsonObject:
    """Return the fields to add when a job ends.

    If the job missed its next start because it was still running, the key ``left_out`` holds that start time.
    """
    due = next_due(calendar, datetime.fromisoformat(last_run["began"])) if "began" in last_run else now
    return {"ended": now.isoformat()} | ({"left_out": due.isoformat()} if due < now else {})


def read_status(settings: GuardSettings) -> JsonObject:
    """Return the lock's holder and each job's last run. The holder also reports its units and its running jobs."""
    store = LockStore(settings)
    host = store.read("host")
    units = settings.units if host == settings.host else []
    blocks = systemctl("show", f"--property={UNIT_PROPERTIES}", *units).split("\n\n") if units else []
    unit_states = [dict(line.partition("=")[::2] for line in block.splitlines()) for block in blocks]
    jobs = {name: json.loads(store.read(f"jobs/{name}") or "{}") for name in settings.jobs}
    active_units = {
        unit_state["Id"] for unit_state in unit_states if unit_state["ActiveState"] in ("activating", "active")
    }
    running_jobs = {name: job.stop_within_s for name, job in settings.jobs.items() if job.unit in active_units}
    return {"host": host, "here": host == settings.host, "units": unit_states, "jobs": jobs, "busy": running_jobs}


def main() -> None:
    """Run the subcommand given on the command line."""
    settings = records.parse(GuardSettings, Path(sys.argv[1]).read_text())
    if sys.argv[2:3] == ["status"]:
        try:
            log(json.dumps(read_status(settings)))
        except DcsError as error:
            sys.exit(str(error))
    elif len(sys.argv) > 2:
        record_job_event(settings, sys.argv[2], sys.argv[3])
    else:
        watch(settings)


if __name__ == "__main__":
    main()

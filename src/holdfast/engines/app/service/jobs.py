"""Start scheduled jobs on the host that holds the lock (see `single.py`), and record their runs in the dcs.

In a job's record, the key ``due`` holds the time from which the next start is calculated.
"""

import json
import os
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path

from holdfast.engines.app.service.calendars import next_due
from holdfast.engines.app.service.guard_base import (
    GuardSettings,
    Job,
    JsonObject,
    LockStore,
    is_about_to_restart,
    log,
    systemctl,
)
from holdfast.host import interruptions
from holdfast.host.dcs import DcsError
from holdfast.host.waiting import FOREVER, polls

# The result that is recorded for a job which was stopped before it finished, by a release or another restart.
STOPPED = "stopped"
# A run whose command has exited does not hold up the next one, unless this many runs still have background processes.
RUNS_MAX = 10
# The name that `supervise.sh.j2` gives its process when the command has exited.
LINGERING = b"holdfast-linger\n"
# Its exit code if it is stopped after the command has succeeded.
BACKGROUND_STOPPED = 247
POLL_S = 0.5
# As for cron, a clock that goes back by more than this has been corrected, and the new time counts at once.
CLOCK_CORRECTION = timedelta(hours=3)


def take_over_records(store: LockStore, settings: GuardSettings) -> None:
    """Record which jobs were running on a host when it failed, and since when new jobs exist. Raises DcsError."""
    now = datetime.now(UTC).isoformat()
    for name in settings.jobs:
        last_run = {"due": now} | _read_record(store, name)
        if last_run.get("began") and not last_run.get("ended"):
            last_run |= {"ended": now, "result": "cut off"}
            log(f"job {name} was interrupted on {last_run['host']}")
        store.write(f"jobs/{name}", json.dumps(last_run))


def _read_record(store: LockStore, name: str) -> JsonObject:
    return dict(json.loads(store.read(f"jobs/{name}") or "{}"))


def first_due(last_run: JsonObject, calendar: str, now: datetime) -> datetime:
    """Return when a job is due after a takeover: at once if a restart stopped it, or its time has come meanwhile."""
    if last_run.get("result") == STOPPED:
        return now
    return next_due(calendar, min(datetime.fromisoformat(last_run.get("due", now.isoformat())), now))


def run_scheduler(settings: GuardSettings) -> None:
    """Start each job when it is due, until this service is stopped. Raises DcsError, HostError."""
    store, started_at = LockStore(settings), datetime.now(UTC)
    due = {
        name: first_due(_read_record(store, name), job.calendar, started_at) for name, job in settings.jobs.items()
    }
    previous_time = started_at
    # systemd stops this service when the host gives up the lock.
    for _ in polls(FOREVER, POLL_S):
        now = datetime.now(UTC)
        for name, job in settings.jobs.items():
            # The job stays due, here and in its record, so whoever holds the lock after the restart runs it.
            if due[name] <= now and is_about_to_restart(settings):
                continue
            if due[name] <= now and not start_job(job):
                text = f"job {name} was still running when it was due again, so that run was left out"
                interruptions.record(settings.lock, f"{job.unit}.overran", text)
            if due[name] <= now or previous_time - now > CLOCK_CORRECTION:
                due[name] = next_due(job.calendar, now)
        previous_time = now


def start_job(job: Job) -> bool:
    """Start a run in the job's first idle unit. Returns False if an earlier run prevents that."""
    units = [job.unit, *(job.further_units.replace("*", str(number)) for number in range(2, RUNS_MAX + 1))]
    busy_units = list_busy_units(job)
    idle_units = [unit for unit in units if unit not in busy_units]
    if not idle_units or not all(map(_is_lingering, busy_units)):
        return False
    systemctl("start", "--no-block", idle_units[0])
    return True


def list_busy_units(job: Job) -> list[str]:
    """Return the units in which runs of a job have not ended yet."""
    options = ("--plain", "--no-legend", "--state=activating,deactivating")
    return [line.split()[0] for line in systemctl("list-units", *options, job.unit, job.further_units).splitlines()]


def _is_lingering(unit: str) -> bool:
    """Return whether the command of a job's unit has exited, so that at most background processes are left."""
    lines = systemctl("show", "--property=ActiveState,ControlGroup", unit).splitlines()
    properties = {name: value for name, _, value in (line.partition("=") for line in lines)}
    if properties["ActiveState"] != "activating":
        return True
    names = []
    # The unit, or any of its processes, may end meanwhile.
    with suppress(OSError):
        for pid in Path(f"/sys/fs/cgroup{properties['ControlGroup']}/cgroup.procs").read_text().split():
            with suppress(OSError):
                names.append(Path("/proc", pid, "comm").read_bytes())
    return LINGERING in names


def record_job_event(settings: GuardSettings, event: str, name: str) -> None:
    """Record in the dcs that a job began, or that it ended and with which result."""
    store, now, job = LockStore(settings), datetime.now(UTC), settings.jobs[name]
    outcome = {"result": os.environ.get("SERVICE_RESULT", ""), "status": os.environ.get("EXIT_STATUS", "")}
    advice = "its `stop_within` says how long a release or a patch waits for it"
    is_stopped = event == "ended" and is_stopping(settings.target)
    if is_stopped and outcome["status"] == str(BACKGROUND_STOPPED):
        outcome = {"result": "success", "status": "0"}
        interruptions.record(settings.lock, job.unit, f"background processes of job {name} were stopped; {advice}")
    elif is_stopped:
        outcome["result"] = STOPPED
        interruptions.record(settings.lock, job.unit, f"job {name} was stopped, and starts again; {advice}")
    elif outcome["result"] == "oom-kill":
        interruptions.record(settings.lock, job.unit, f"job {name} was killed for lack of memory; see `memory_limit`")
    with suppress(DcsError):
        last_run = _read_record(store, name)
        if event == "began":
            last_run = start_record(last_run, job.calendar, now) | {"host": settings.host}
        else:
            last_run |= {"ended": now.isoformat()} | outcome
        store.write(f"jobs/{name}", json.dumps(last_run))


def is_stopping(target: str) -> bool:
    """Return whether the target is being stopped, as for a release, a restart or a shutdown."""
    # The property holds the ID of systemd's pending operation on the target. Without one it is empty or 0.
    return systemctl("show", "--property=Job", "--value", target).strip() not in ("", "0")


def start_record(last_run: JsonObject, calendar: str, now: datetime) -> JsonObject:
    """Return the record of a job that starts now. The key ``late_s`` holds how long ago the job was due.

    Times that passed during the last run do not count: those runs were left out.
    """
    earlier_times = [datetime.fromisoformat(last_run[key]) for key in ("due", "ended") if key in last_run]
    is_complete = last_run.get("result") not in ("cut off", STOPPED)
    due = next_due(calendar, earlier_times[-1 if is_complete else 0]) if earlier_times else now
    return {"began": now.isoformat(), "due": now.isoformat(), "late_s": max(int((now - due).total_seconds()), 0)}

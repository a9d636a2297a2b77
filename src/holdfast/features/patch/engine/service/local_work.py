"""Find the work on this host that patching would interrupt, and wait for it."""

import json
import time
from collections.abc import Collection
from pathlib import Path

from holdfast.core.contract.hooks.running_work import HOST_LEAVING_FILE, SETTLE_S, WorkWait
from holdfast.host import commands
from holdfast.host.health import collect_readings
from holdfast.host.waiting import FOREVER, polls

from .state import PatcherSettings, log_progress

LEAVING_FILE = Path(HOST_LEAVING_FILE)
POLL_INTERVAL_S = 2.0
SESSION_UNITS = "holdfast-session-*.service"
# The work that no probe reports, by its units, and how long a patch by hand waits for it.
OTHER_WORK = {
    SESSION_UNITS: "a command of `holdfast app`",
    "holdfast-task.service": "a task of an interrupted command",
    "pgbackrest-upkeep.service": "a backup by pgBackRest",
    "restic-upkeep.service": "a backup by restic",
}
OTHER_WORK_LIMIT_S = 600.0


def find_running_work(settings: PatcherSettings) -> tuple[dict[str, float], bool]:
    """Return the limit (seconds) of each piece of running work, and whether all probes answered. Raises HostError."""
    guarded = {member.name for member in settings.members if member.guard_unit}
    probes = [probe for probe in json.loads(Path(settings.probes_file).read_text()) if probe["member"] in guarded]
    readings = collect_readings(probes, scale_timeout=True) if probes else {}
    limits_s = {
        f"{job} of {name}": limit_s
        for name, reading in readings.items()
        for job, limit_s in reading.restart_waits_s.items()
    }
    for units, description in OTHER_WORK.items():
        # These are sub-states. A unit that only waits for its next attempt is "activating" too.
        listing = commands.systemctl("list-units", "--plain", "--no-legend", "--state=start,running", units)
        if listing.stdout_or_raise().strip():
            limits_s[description] = OTHER_WORK_LIMIT_S
    return limits_s, not any(reading.timed_out for reading in readings.values())


def become_idle(settings: PatcherSettings, limit_s: float | None = None) -> list[str]:
    """Wait for running work, and leave new work held back. Return the work that has outlasted its limit.

    ``limit_s`` replaces the work's own limits. Raises HostError.
    """
    wait, is_holding, logged = WorkWait(), False, list[str]()
    # Each piece of work has a limit, and none begins once this host holds it back.
    for _ in polls(FOREVER, SETTLE_S):
        limits_s, is_complete = find_running_work(settings)
        wait.update(limits_s if limit_s is None else dict.fromkeys(limits_s, limit_s), is_complete, time.monotonic())
        if is_holding and not wait.awaited:
            break
        if wait.is_time_to_hold:
            LEAVING_FILE.touch()
            is_holding = True
        if wait.awaited and wait.awaited != logged:
            logged = wait.awaited
            log_progress(f"waiting for {', '.join(logged)} to finish  {wait.describe_time()}")
    return wait.overdue


def wait_for_end(settings: PatcherSettings, names: Collection[str], until_s: float) -> list[str]:
    """Wait for the named work to end, at most until a Unix time; return what still runs. Raises HostError."""
    remaining = list(names)
    # The time is that of the wall clock, like the maintenance window.
    for _ in polls(FOREVER, POLL_INTERVAL_S):
        if time.time() >= until_s:
            break
        limits_s, is_complete = find_running_work(settings)
        if not (remaining := [name for name in remaining if name in limits_s or not is_complete]):
            break
    return remaining

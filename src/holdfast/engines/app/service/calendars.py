"""When a job is due: systemd's syntax, with the rules of Debian's cron for the days on which the clocks change.

A systemd timer leaves out a time that is skipped in spring. In autumn it pauses for the repeated hour, or runs a job
twice if the timer is restarted then. So systemd is asked only about times in UTC, which stand for local ones.
"""

import os
import re
from datetime import UTC, datetime, timedelta, tzinfo
from pathlib import Path
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from holdfast.host import commands

ANALYZE, TIMEOUT_S = ("systemd-analyze", "calendar"), 60.0
NEVER = datetime.max.replace(tzinfo=UTC)
HOST_ZONE_FILE = Path("/etc/localtime")


def next_due(calendar: str, after: datetime) -> datetime:
    """Return the first time after ``after`` at which a schedule is due, or `NEVER`. Raises HostError.

    A job at a fixed time runs once: right after the change if its time is skipped, and the first time if its time is
    repeated. A job with ``*`` or a step in its hour or minute follows the clock.
    """
    stdout = commands.output((*ANALYZE, calendar), TIMEOUT_S)
    match = re.search(r"(?m)Normalized form: (.* (\S+):\S+) ?(\S*)$", stdout)
    assert match
    pattern, follows_clock, zone = match[1], bool({"*", "/"} & set(match[2])), _find_zone(match[3])
    local_after = after.astimezone(zone)
    # During the hour that is repeated, the two offsets differ.
    offsets = {local_after.replace(fold=fold).utcoffset() or timedelta() for fold in (0, 1)}
    due_times = [NEVER]
    for offset in offsets:
        local_time: datetime | None = (after.astimezone(UTC) + offset).replace(tzinfo=None)
        while local_time and (local_time := _next_local_time(pattern, local_time)):
            if later_times := [time for time in _run_times(local_time, zone, follows_clock) if time > after]:
                due_times += later_times
                break
    return min(due_times)


def _run_times(local_time: datetime, zone: tzinfo, follows_clock: bool) -> list[datetime]:
    """Return the times at which a job runs that is due when the clocks of ``zone`` show ``local_time``."""
    first, second = (local_time.replace(tzinfo=zone, fold=fold).astimezone(UTC) for fold in (0, 1))
    if first <= second:
        return [first, second] if follows_clock else [first]
    # The clocks skip this time.
    return [] if follows_clock else _run_times(local_time.replace(second=0) + timedelta(minutes=1), zone, False)


def _next_local_time(pattern: str, after: datetime) -> datetime | None:
    argv = (*ANALYZE, f"--base-time={after:%Y-%m-%d %H:%M:%S}.999999 UTC", f"{pattern} UTC")
    stdout = commands.run(argv, TIMEOUT_S, env=os.environ | {"TZ": "UTC"}).stdout_or_raise()
    match = re.search(r"Next elapse: +\w+ ([\d-]+ [\d:]+)", stdout)
    return datetime.fromisoformat(match[1]) if match else None


def _find_zone(name: str) -> tzinfo:
    """Return the zone of that name. For "" or an abbreviation such as CEST, it is the host's zone."""
    try:
        return UTC if name == "UTC" else ZoneInfo(name)
    except (ZoneInfoNotFoundError, ValueError):
        if not HOST_ZONE_FILE.exists():
            return UTC
        with HOST_ZONE_FILE.open("rb") as file:
            return ZoneInfo.from_file(file)

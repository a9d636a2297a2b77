"""The schedule of backups, retries, restore tests and expiry, for every engine. Times are Unix times."""

from collections.abc import Iterable, Sequence
from datetime import UTC, datetime

HOUR_S = 3600.0
DAY_S = 24 * HOUR_S
WEEK_S = 7 * DAY_S
# The tolerated clock skew between hosts. A time further in the future comes from a wrong clock.
SKEW_S = HOUR_S
# The longest normal pause between two backups, which are made at least daily.
MAX_PAUSE_S = DAY_S + HOUR_S
# After a failed retry, the next one waits this many times as long as the failed one took. Retries thus
# take at most a tenth of the host's time.
RETRY_FACTOR = 10
MIN_RETRY_S, MAX_RETRY_S = 60.0, DAY_S
# The weekly restore test begins this many hours after the daily backup.
RESTORE_TEST_DELAY_H = 2
WEEKDAYS = ("Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun")


def last_scheduled(now: float, schedule: str) -> float:
    """Return when the daily backup was last scheduled to begin. ``schedule``: HH:MM in UTC."""
    hour, minute = map(int, schedule.split(":"))
    today = datetime.fromtimestamp(now, UTC).replace(hour=hour, minute=minute, second=0, microsecond=0).timestamp()
    return today if today <= now else today - DAY_S


def is_backup_due(now: float, schedule: str, newest_begun_at: float) -> bool:
    """Return whether no backup has begun since the last scheduled time.

    ``newest_begun_at`` is the time at which the newest backup began, or 0 if there is no backup.
    """
    return newest_begun_at < last_scheduled(now, schedule)


def is_due(now: float, last_run: float, period_s: float) -> bool:
    """Return whether a periodic job is due.

    The job is due slightly early, so that timer jitter cannot skip a run. It is also due if ``last_run`` lies far in
    the future, because such a time comes from a wrong clock.
    """
    return now - last_run > period_s - min(period_s / 6, HOUR_S) or last_run > now + SKEW_S


def retry_at(begun_at: float, failed_at: float, *, was_retry: bool) -> float:
    """Return when a failed backup may be retried. Backups started by an operator do not wait for this time.

    The first retry comes soon, because a single failure usually means that a host restarted during the backup.
    """
    backoff_s = RETRY_FACTOR * (failed_at - begun_at) if was_retry else 0.0
    return failed_at + min(max(backoff_s, MIN_RETRY_S), MAX_RETRY_S)


def retention_start(backup_times: Iterable[float], now: float, keep_s: float) -> float:
    """Return the earliest Unix time that must remain restorable.

    ``backup_times`` are the times of the backups that had no errors. Normally the result lies ``keep_s`` before
    ``now``. However, a long pause between two backups counts as only one day, so that neither an outage nor a forward
    jump of the clock expires many backups at once.
    """
    start = now - keep_s
    # Walk back through the backups. Each overlong pause moves the start back by its excess over a normal pause.
    next_time = now
    for previous_time in sorted((moment for moment in backup_times if moment <= now), reverse=True):
        if next_time - MAX_PAUSE_S <= start:
            break
        start -= max(next_time - previous_time - MAX_PAUSE_S, 0)
        next_time = previous_time
    return start


def restore_test_calendar(schedule: str, hosts: Sequence[str], host: str) -> str:
    """Return the ``OnCalendar`` value of a host's weekly restore test. Hosts are spread over the weekdays."""
    hour, _, minute = schedule.partition(":")
    day = WEEKDAYS[hosts.index(host) * len(WEEKDAYS) // len(hosts)]
    return f"{day} {(int(hour) + RESTORE_TEST_DELAY_H) % 24:02d}:{minute} UTC"


def format_utc_second(seconds: float) -> str:
    """Format a Unix time for messages."""
    return f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%d %H:%M:%S} UTC"

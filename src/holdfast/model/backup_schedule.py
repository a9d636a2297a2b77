"""When backups, their retries, restore tests and expiry are due, for every engine. Times are seconds since 1970."""

from collections.abc import Iterable, Sequence
from datetime import UTC, datetime

HOUR_S = 3600.0
DAY_S = 24 * HOUR_S
WEEK_S = 7 * DAY_S
# By so much the clocks of two hosts may differ. A time further in the future is from a wrong clock.
SKEW_S = HOUR_S
# Backups are made at least daily.
MAX_PAUSE_S = DAY_S + HOUR_S
# The last resort of a wait for work that cannot be watched, such as a lock or a statement: a day for each terabyte.
# A command that does the work itself gets `DATA_STALL` of `host/activity.py`.
DATA_TIMEOUT_S = 7 * DAY_S
# A failed retry waits this many times as long as it ran, so retries take a tenth of the host's time at most.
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


def is_backup_due(now: float, schedule: str, newest_begun: float) -> bool:
    """Tell whether no backup has begun since the last scheduled time. ``newest_begun``: 0 if there is none."""
    return newest_begun < last_scheduled(now, schedule)


def is_due(now: float, last: float, period_s: float) -> bool:
    """Tell whether a periodic job is due. It may be a little early: else a timer's jitter would skip a whole turn."""
    return now - last > period_s - min(period_s / 6, HOUR_S) or last > now + SKEW_S


def retry_at(begun: float, failed: float, *, was_retry: bool) -> float:
    """Return when a failed backup may be retried. An operator's own command never waits for that.

    The first retry comes soon: a single failure mostly means that a host restarted in the middle.
    """
    backoff_s = RETRY_FACTOR * (failed - begun) if was_retry else 0.0
    return failed + min(max(backoff_s, MIN_RETRY_S), MAX_RETRY_S)


def retention_start(backup_times: Iterable[float], now: float, keep_s: float) -> float:
    """Return the Unix time back to which backups must reach, given the times of the clean ones.

    A long pause between backups counts as one day. So neither an outage nor a clock that jumps ahead makes many
    backups expire at once.
    """
    start = now - keep_s
    later = now
    for earlier in sorted((at for at in backup_times if at <= now), reverse=True):
        if later - MAX_PAUSE_S <= start:
            break
        start -= max(later - earlier - MAX_PAUSE_S, 0)
        later = earlier
    return start


def restore_test_calendar(schedule: str, hosts: Sequence[str], host: str) -> str:
    """Return the ``OnCalendar`` of a host's weekly restore test. The hosts' nights are spread over the week."""
    hour, _, minute = schedule.partition(":")
    day = WEEKDAYS[hosts.index(host) * len(WEEKDAYS) // len(hosts)]
    return f"{day} {(int(hour) + RESTORE_TEST_DELAY_H) % 24:02d}:{minute} UTC"


def utc(seconds: float) -> str:
    """Return a time as messages show it."""
    return f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%d %H:%M:%S} UTC"

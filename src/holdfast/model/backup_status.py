"""What `holdfast status` says of backups, and after how long, for every engine. Times are seconds since 1970.

A ``subject`` completes "the backup …": "of postgres", "on b". A time of 0 stands for never, which is not yet a fault.
"""

from collections.abc import Iterable, Iterator, Mapping
from datetime import UTC, datetime
from typing import Any

from holdfast.model.backup_schedule import HOUR_S
from holdfast.model.warnings import Code, Warned

# The timers of databases run at least once a minute; the one for files hourly, and a large backup takes its time.
STALLED_AFTER_S, FILES_STALLED_AFTER_S = 600.0, 4 * HOUR_S
# A daily backup of this age was missed.
OVERDUE_AFTER_S = 30 * HOUR_S
# A repository that was away for a moment gets what it missed within half a minute.
ARCHIVE_LAG_S = 120.0
# The cluster's state is uploaded within half a minute of a change, with all new releases.
STATE_LAG_S = 600.0
# Restore tests as `host.restore_tests.RestoreTest` records them, each with its subject.
RestoreTests = Iterable[tuple[str, Mapping[str, Any]]]


def minute(seconds: float) -> str:
    """Return a time as `status` shows it."""
    return f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%d %H:%M} UTC"


def stalled(last_run: float, now: float, after_s: float = STALLED_AFTER_S) -> Iterator[Warned]:
    """Warn of a timer that no longer runs."""
    if last_run and now - last_run > after_s:
        yield Code.BACKUP_TIMER_STALLED, f"the backup timer has not run since {minute(last_run)}"


def failed(subject: str, why: str, newest: float = 0) -> Iterator[Warned]:
    """Warn of a backup that has failed, if there is a reason ``why``."""
    if why:
        last = f" (the last good one is from {minute(newest)})" if newest else ""
        yield Code.BACKUP_FAILED, f"the backup {subject} failed{last}: {why}"


def overdue(subject: str, newest: float, now: float) -> Iterator[Warned]:
    """Warn of a daily backup that was missed."""
    if newest and now - newest > OVERDUE_AFTER_S:
        yield Code.BACKUP_OVERDUE, f"the newest backup {subject} is from {minute(newest)}"


def not_archived(what: str, where: str, since: float, now: float, why: str = "") -> Iterator[Warned]:
    """Warn of WAL or binlog that has not reached a repository for too long."""
    if since and now - since > ARCHIVE_LAG_S:
        yield Code.ARCHIVING_FAILING, f"{what} has not reached {where} since {minute(since)}" + (why and f": {why}")


def failed_restore_tests(tests: RestoreTests) -> Iterator[Warned]:
    """Warn of every repository whose last restore test has failed."""
    for subject, each in tests:
        if each["why"]:
            at = minute(each["at"])
            yield Code.RESTORE_TEST_FAILED, f"the backup {subject} failed its restore test at {at}: {each['why']}"


def proven(tests: RestoreTests) -> dict[str, str]:
    """Return the fact that says when a restore test last passed; none if none has run."""
    times = [each.get("proven", 0) for _, each in tests]
    return {"proven": str(max(times))} if times else {}


def state_fault(repository: str, upload: Mapping[str, Any]) -> str:
    """Return why a repository lacks the cluster's state, or "".

    ``upload``: the record of the last attempt: ``why`` it failed, or that the repository is ``foreign``.
    """
    if upload.get("foreign"):
        # While a server keeps a state, `join` takes that one and asks no storage.
        return (
            f"{repository} has the backups and the state of another vault, which are left alone: to go on with them, "
            "reinstall the servers and run holdfast join in a fresh folder; to start over, use another repository"
        )
    why = upload.get("why")
    return f"{repository} lacks the cluster's state, with the key of the backups: {why}" if why else ""

"""The backup warnings of `holdfast status` and their thresholds, for every engine. Times are Unix times.

The parameter ``subject`` says which backup is meant. It follows the words "the backup" in a message, so it is a
phrase such as "of postgres" or "on b". A time of 0 means that the event has never happened, and causes no warning.
"""

from collections.abc import Iterable, Iterator, Mapping
from datetime import UTC, datetime
from typing import Any

from holdfast.core.contract.hooks.canary_result import TRUSTED_FOR_S, Verdict
from holdfast.core.contract.probes import Answer, Reading, State
from holdfast.core.contract.warnings import Code, CodedWarning, by_code
from holdfast.engines.backup.schedule import DAY_S, HOUR_S

# A database's backup timer runs at least once a minute. It counts as stalled if it has not run for this long.
STALLED_AFTER_S = 600.0
# The timer for backups of files gets more time, because it runs only hourly and waits while a large backup is made.
FILES_STALLED_AFTER_S = 4 * HOUR_S
# If the newest backup is this old, a daily backup was missed.
OVERDUE_AFTER_S = 30 * HOUR_S
# Archiving of WAL or binlog causes a warning once it has been failing for this long. The time allows for a brief
# outage, and for half a minute to catch up afterwards.
ARCHIVE_LAG_S = 120.0
# A repository causes a warning once it has lacked the cluster's newest state for this long. The upload starts within
# half a minute of a change, but it may take minutes because the state includes all new releases.
STATE_LAG_S = 600.0
# Pairs of a subject and the JSON form of a `host.restore_tests.RestoreTest`. In that form, "at" is the start of the
# last test, "why" is the reason for its failure, and "proven" is the start of the last test that passed.
RestoreTests = Iterable[tuple[str, Mapping[str, Any]]]


def format_utc_minute(seconds: float) -> str:
    """Format a Unix time to the minute, as `status` shows it."""
    return f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%d %H:%M} UTC"


def stalled_timer_warnings(last_run: float, now: float, after_s: float = STALLED_AFTER_S) -> Iterator[CodedWarning]:
    """Warn of a timer that no longer runs."""
    if last_run and now - last_run > after_s:
        yield Code.BACKUP_TIMER_STALLED, f"the backup timer has not run since {format_utc_minute(last_run)}"


def failed_backup_warnings(subject: str, reason: str, last_good_at: float = 0) -> Iterator[CodedWarning]:
    """Warn of a failed backup, unless ``reason`` is empty. ``last_good_at`` is the time of the last good backup."""
    if reason:
        note = f" (the last good one is from {format_utc_minute(last_good_at)})" if last_good_at else ""
        yield Code.BACKUP_FAILED, f"the backup {subject} failed{note}: {reason}"


def overdue_backup_warnings(subject: str, newest_at: float, now: float) -> Iterator[CodedWarning]:
    """Warn of a daily backup that was missed."""
    if newest_at and now - newest_at > OVERDUE_AFTER_S:
        yield Code.BACKUP_OVERDUE, f"the newest backup {subject} is from {format_utc_minute(newest_at)}"


def archiving_warnings(
    log_name: str, repository: str, failing_since: float, now: float, reason: str = ""
) -> Iterator[CodedWarning]:
    """Warn of WAL or binlog that has not reached a repository for too long."""
    if failing_since and now - failing_since > ARCHIVE_LAG_S:
        message = f"{log_name} has not reached {repository} since {format_utc_minute(failing_since)}"
        yield Code.ARCHIVING_FAILING, f"{message}: {reason}" if reason else message


def restore_test_warnings(tests: RestoreTests) -> Iterator[CodedWarning]:
    """Warn of every repository whose last restore test has failed."""
    for subject, record in tests:
        if record["why"]:
            message = f"the backup {subject} failed its restore test at {format_utc_minute(record['at'])}"
            yield Code.RESTORE_TEST_FAILED, f"{message}: {record['why']}"


def restore_test_fact(tests: RestoreTests) -> dict[str, str]:
    """Return the time of the last successful restore test as an entry of `Reading.facts`; {} if no test has run.

    The name of the fact is "proven". `backup_tasks.restore_test_task` reads it to detect that its test has passed.
    """
    times = [record.get("proven", 0) for _, record in tests]
    return {"proven": str(max(times))} if times else {}


def state_upload_problem(repository: str, upload: Mapping[str, Any]) -> str:
    """Return the reason why a repository lacks the cluster's state (its vault and releases), or "".

    ``upload`` is the record of the last upload. Its key "why" holds the error. Its key "foreign" is true if the
    repository belongs to a cluster with another vault.
    """
    if upload.get("foreign"):
        # `holdfast join` fetches the state from a repository only if no server has a copy of the state. This
        # cluster's servers have a copy, so the advice is to reinstall them first.
        return (
            f"{repository} holds the backups and state of a cluster with another vault; they are left unchanged. "
            "To keep using them, reinstall the servers and run `holdfast join` in a fresh folder; "
            "to start over, use another repository"
        )
    reason = upload.get("why")
    return f"{repository} lacks the cluster's state, which holds the backup key: {reason}" if reason else ""


def read_protection(answer: Answer) -> Reading:
    """Warn of each of the ``storages`` that the ``results`` of its canary do not show to be protected.

    The state stays OK, because no gate may wait for something that only the storage's owner can change.
    """
    warnings = []
    for number, storage in answer["storages"].items():
        result = answer["results"].get(number)
        if not result:
            why = "it has not been tried yet"
        elif result["verdict"] != Verdict.PROTECTED:
            why = result["why"]
        elif abs(answer["now"] - result["at_s"]) > TRUSTED_FOR_S + DAY_S:
            why = "it has not been tried for over a week"
        else:
            continue
        warnings.append(
            (Code.STORAGE_UNPROTECTED, f"{storage['location']} is not known to be safe from deletion: {why}")
        )
    return Reading(State.OK, warnings=by_code(warnings))

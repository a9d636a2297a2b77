"""Turn the answer of pgBackRest's probe into a reading."""

from collections.abc import Iterator, Mapping
from typing import Any

from holdfast.core.contract.probes import Answer, Reading, State
from holdfast.core.contract.warnings import Code, CodedWarning, by_code
from holdfast.engines.backup import status
from holdfast.engines.backup.schedule import DAY_S


def read_backup(answer: Answer, locations: Mapping[str, str]) -> Reading:
    """Return the reading for the data that `service/probe.py` collects.

    ``locations`` has the location of each repository that the host serves, by number. The answer has these keys:

    - ``databases``: Unix times for each database on the host: when its oldest unarchived WAL was written (``waits``),
      since when each repository lacks WAL (``misses``), when its copy for inspection was started (``copy``), and when
      its last partial restore ended (``given``).
    - ``last_run``: a `LastRun` of `service/backups.py`. Its key ``kept`` maps "DATABASE REPOSITORY_NUMBER" to a
      `BackupState`, in which ``why`` is the last error, ``newest`` is the end of the newest good backup, and
      ``flagged`` is the reason why the newest backup is unreliable.
    - ``uploads``: an `UploadResult` of `service/cluster_state.py` for each repository.
    - ``tests``: a `RestoreTest` of `host/restore_tests.py` for each database and repository.
    - ``units``: the state of the unit that makes backups, if the host has one.
    - ``term``: the time of the last site switch, taken from the file that names the site in charge.
    """
    now = int(answer["now"])
    switched_at = max(answer.get("term", {}).values(), default=0)
    databases, last_run = answer.get("databases", {}), answer.get("last_run", {})
    upload_results, makes_backups = answer.get("uploads", {}), "units" in answer
    test_results = answer.get("tests", {})
    tests = [(f"of {name}", result) for name, results in test_results.items() for result in results.values()]
    faults = (
        *_archiving_faults(databases, now),
        *(_backup_faults(last_run, answer["units"][0], now, switched_at) if makes_backups else ()),
        *status.restore_test_warnings(tests),
    )
    upload_problems = (
        status.state_upload_problem(location, upload_results.get(number, {}))
        for number, location in locations.items()
    )
    problems = (*filter(None, upload_problems), *(text for _, text in faults))
    newest_ends = [backup_state["newest"] for backup_state in last_run.get("kept", {}).values()]
    facts = {"newest_backup": str(int(min(newest_ends)))} if newest_ends else {}
    for name, times in databases.items():
        facts |= {f"{key} of {name}": str(times[key]) for key in ("copy", "given") if key in times}
    facts |= status.restore_test_fact(tests)
    is_all_backed_up = bool(newest_ends) and all(newest_ends)
    awaits_first_backup = makes_backups and not problems and not is_all_backed_up
    # Having no backup yet is only a warning, so that no health gate waits hours for the first backup.
    warnings = by_code(
        ((Code.NO_BACKUP_YET, "there is no backup yet" if awaits_first_backup else ""), *_damage_warnings(last_run))
    )
    return Reading(
        State.DEGRADED if problems else State.OK, reason="; ".join(problems), facts=facts, warnings=warnings
    )


def _database_of(key: str) -> str:
    """Return the database in a key of the form "DATABASE REPOSITORY_NUMBER"."""
    return key.partition(" ")[0]


def _damage_warnings(last_run: Mapping[str, Any]) -> Iterator[CodedWarning]:
    # Damage is only a warning, so that it does not block changes to the cluster. It can last long: until the corrupt
    # database server is rebuilt, or the damaged WAL expires.
    for key, backup_state in last_run.get("kept", {}).items():
        yield from status.failed_backup_warnings(
            f"of {_database_of(key)}", backup_state.get("flagged", ""), backup_state["newest"]
        )
        if count := backup_state.get("damaged_wal"):
            message = f"this host's repository has damaged WAL of {_database_of(key)} (segments: {count})"
            yield (
                Code.RESTORE_TEST_FAILED,
                f"{message}, so some points in time before the last backup cannot be restored from it",
            )


def _archiving_faults(databases: Mapping[str, Any], now: int) -> Iterator[CodedWarning]:
    for name, times in databases.items():
        yield from status.archiving_warnings(f"WAL of {name}", "any repository", times.get("waits", now), now)
        for location, missed_at in times["misses"].items():
            yield from status.archiving_warnings(f"WAL of {name}", f"the repository on {location}", missed_at, now)


def _backup_faults(
    last_run: Mapping[str, Any], unit_state: str, now: int, switched_at: int
) -> Iterator[CodedWarning]:
    # ``last_run`` is written at the end of a run, which may take hours. So its age means nothing during a run.
    is_running = unit_state in ("activating", "active")
    if not is_running and last_run.get("at"):
        # The timer does nothing at a standby site, so the time before a site switch does not count as a stall.
        yield from status.stalled_timer_warnings(max(last_run["at"], switched_at), now)
    for key, backup_state in last_run.get("kept", {}).items():
        subject = f"of {_database_of(key)}"
        if backup_state["why"]:
            yield from status.failed_backup_warnings(subject, backup_state["why"], backup_state["newest"])
        elif backup_state.get("damaged"):
            message = f"backup {backup_state['damaged']} {subject} is damaged"
            yield (
                Code.RESTORE_TEST_FAILED,
                f"{message}, and a new full one was made; remove the damaged one with pgbackrest expire --set",
            )
        elif now - switched_at > status.STALLED_AFTER_S and not backup_state.get("flagged"):
            # While a backup runs, the warning is postponed, but by only one day, in case the backup hangs.
            grace_s = DAY_S if is_running else 0
            yield from status.overdue_backup_warnings(subject, backup_state["newest"], now - grace_s)

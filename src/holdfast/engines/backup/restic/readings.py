"""Interpret the answer from the file backup probe."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from holdfast.core.contract.probes import Answer, Reading, State
from holdfast.core.contract.warnings import Code, CodedWarning, by_code
from holdfast.engines.backup import status

# The folder to which `service/repair.py` moves the damaged files of a repository.
QUARANTINE_FOLDER = "/var/lib/restic/damaged"
# A backup counts as shrunk if it has less than `SHRUNK_RATIO` of the files of an earlier backup. Earlier backups
# with fewer than `MIN_FILE_COUNT` files are ignored.
SHRUNK_RATIO, MIN_FILE_COUNT = 0.1, 10


def read_files(report: Answer, has_files: bool, storages: Sequence[str] = ()) -> Reading:
    """Return the health of this host's file backups, according to the probe's report.

    - ``report``: the result of `collect` in `service/probe.py`, which explains its keys.
    - ``has_files``: whether the host has files to back up.
    - ``storages``: the off-site storages to which the host uploads the cluster's state.
    """
    now, progress, checks = report["now"], report["note"], report["checks"]
    upload_problems = _state_upload_problems(report, storages)
    backup_failures = _backup_failures(progress, now) if has_files else ()
    problems = (
        *(text for _, text in backup_failures),
        *(check["why"] for check in checks.values() if check["why"]),
        *filter(None, upload_problems),
    )
    backup_times = progress.get("newest", {}).values()
    has_running_backup = bool(progress.get("slow"))
    facts = {"newest_backup": str(max(backup_times))} if backup_times and not has_running_backup else {}
    facts |= {f"restored of {name}": str(restored_at) for name, restored_at in progress.get("restored", {}).items()}
    facts |= status.restore_test_fact(checks.items())
    if storages and report.get("changed"):
        facts["state"] = "not sent yet" if upload_problems else "sent"
    awaits_first_backup = has_files and not problems and not backup_times
    return Reading(
        State.DEGRADED if problems else State.OK,
        reason="; ".join(problems),
        facts=facts,
        warnings=by_code(_find_warnings(report, awaits_first_backup)),
    )


def _state_upload_problems(report: Mapping[str, Any], storages: Sequence[str]) -> list[str]:
    """Return one text for every storage that lacks the newest state of the cluster.

    The text says why the upload has failed or is late. It is "" for an upload that is merely pending.
    """
    changed_at, recorded_uploads = report.get("changed", 0), report.get("sent", {})
    is_late = report["now"] - changed_at > status.STATE_LAG_S
    late_reason = (
        f"the change made at {status.format_utc_minute(changed_at)} has not been uploaded" if is_late else ""
    )
    uploads = {storage: recorded_uploads.get(storage, {}) for storage in storages}
    return [
        status.state_upload_problem(storage, upload | {"why": upload.get("why") or late_reason})
        for storage, upload in uploads.items()
        if upload.get("why") or upload.get("version", 0) < changed_at
    ]


def _find_warnings(report: Mapping[str, Any], awaits_first_backup: bool) -> Iterator[CodedWarning]:
    if awaits_first_backup:
        # This is only a warning, so that `apply` does not wait for the first backup, which may take hours.
        yield Code.NO_BACKUP_YET, "there is no backup of the files yet"
    for name, started_at in report["note"].get("slow", {}).items():
        message = f"the file backup of {name} began at {status.format_utc_minute(started_at)} and has not finished"
        yield (
            Code.BACKUP_OVERDUE,
            f"{message}; if the amount of data does not explain the delay, look for sparse files",
        )
    for name, path in report["note"].get("left_out", {}).items():
        message = f"backups of {name} leave out sparse files that are larger than the whole disk"
        yield Code.BACKUP_INCOMPLETE, f"{message}, such as {path[:200]!a}: delete them"
    for name, (file_count, peak_count) in report["note"].get("counts", {}).items():
        if peak_count >= MIN_FILE_COUNT and file_count < peak_count * SHRUNK_RATIO:
            message = f"the newest backup of {name} has {file_count} files, but one in the past week had {peak_count}"
            yield (
                Code.BACKUP_SHRUNK,
                f"{message}: if files were lost, run holdfast restore --layer {name} --missing --to TIME",
            )
    if damaged_count := report.get("damaged"):
        quarantine_message = (
            f"{damaged_count} damaged files of the local repository were moved to {QUARANTINE_FOLDER}"
        )
        yield (
            Code.DATA_QUARANTINED,
            f"{quarantine_message}; new backups are intact. Delete that folder to clear this warning",
        )


def _backup_failures(progress: Mapping[str, Any], now: int) -> Iterator[CodedWarning]:
    for repository, reason in progress.get("wrong", {}).items():
        yield from status.failed_backup_warnings(
            f"of files to {repository}", reason, progress["newest"].get(repository, 0)
        )
    yield from status.stalled_timer_warnings(progress.get("at", 0), now, status.FILES_STALLED_AFTER_S)

"""Interpret the output of the probe of file backups."""

import json
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from holdfast.model import backup_status as status
from holdfast.model.probes import Output, Reading, State
from holdfast.model.warnings import Code, CodedWarning, by_code

DAMAGED = "/var/lib/restic/damaged"
# A backup has shrunk if it has less than SHRUNK_SHARE of the files of an earlier one with at least MANY_FILES.
SHRUNK_SHARE, MANY_FILES = 0.1, 10


def read_files(output: Output, saves: bool, storages: Sequence[str] = ()) -> Reading:
    """Interpret the state files. ``saves``: the host has files to back up; ``storages``: it uploads state there."""
    if output.exit_code:
        return Reading(State.UNKNOWN, reason=f"no answer: {output.stderr.strip() or 'no output'}")
    report = json.loads(output.stdout)
    now, progress, checks = report["now"], report["note"], report["checks"]
    state_faults = _state_upload_faults(report, storages)
    backup_failures = _backup_failures(progress, now) if saves else ()
    problems = (
        *(text for _, text in backup_failures),
        *(check["why"] for check in checks.values() if check["why"]),
        *filter(None, state_faults),
    )
    newest = progress.get("newest", {}).values()
    facts = {"newest_backup": str(max(newest))} if newest and not progress.get("slow") else {}
    facts |= {f"restored of {name}": str(restored_at) for name, restored_at in progress.get("restored", {}).items()}
    if storages and report.get("changed"):
        facts["state"] = "not sent yet" if state_faults else "sent"
    return Reading(
        State.DEGRADED if problems else State.OK,
        reason="; ".join(problems),
        facts=facts,
        warnings=by_code(_find_warnings(report, saves and not problems and not newest)),
    )


def _state_upload_faults(report: Mapping[str, Any], storages: Sequence[str]) -> list[str]:
    """Return a fault for every storage that lacks the newest state; "" while the upload may still be pending."""
    changed, sent = report.get("changed", 0), report.get("sent", {})
    is_late = report["now"] - changed > status.STATE_LAG_S
    late_reason = f"it was not sent since it changed at {status.format_utc_minute(changed)}" if is_late else ""
    uploads = {place: sent.get(place, {}) for place in storages}
    return [
        status.state_fault(place, upload | {"why": upload.get("why") or late_reason})
        for place, upload in uploads.items()
        if upload.get("why") or upload.get("version", 0) < changed
    ]


def _find_warnings(report: Mapping[str, Any], awaits_first_backup: bool) -> Iterator[CodedWarning]:
    if awaits_first_backup:
        # Only a warning, so that no gate waits for the first backup, which may take hours.
        yield Code.NO_BACKUP_YET, "there is no backup of the files yet"
    for name, begun in report["note"].get("slow", {}).items():
        message = f"the backup of the files of {name} that began at {status.format_utc_minute(begun)} has not ended"
        yield Code.BACKUP_OVERDUE, f"{message}; if they are not that large, look for sparse files among them"
    for name, path in report["note"].get("left_out", {}).items():
        message = f"backups of {name} leave out sparse files that are larger than their disk"
        yield Code.BACKUP_INCOMPLETE, f"{message}, such as {path[:200]!a}: delete them"
    for name, (files, peak_files) in report["note"].get("counts", {}).items():
        if peak_files >= MANY_FILES and files < peak_files * SHRUNK_SHARE:
            message = f"the newest backup of {name} has {files} files, one of this week had {peak_files}"
            yield (
                Code.BACKUP_SHRUNK,
                f"{message}: if they are lost, holdfast restore --layer {name} --missing --to TIME",
            )
    if damaged_count := report.get("damaged"):
        moved = f"{damaged_count} damaged files of the local repository were moved to {DAMAGED}"
        yield Code.DATA_QUARANTINED, f"{moved}; new backups are intact. Delete that folder to clear this warning"


def _backup_failures(progress: Mapping[str, Any], now: int) -> Iterator[CodedWarning]:
    for place, reason in progress.get("wrong", {}).items():
        yield from status.failed_backup_warnings(f"of files to {place}", reason, progress["newest"].get(place, 0))
    yield from status.stalled_timer_warnings(progress.get("at", 0), now, status.FILES_STALLED_AFTER_S)

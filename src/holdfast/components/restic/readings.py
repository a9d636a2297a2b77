"""What the answers of its probes mean."""

import json
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from holdfast.model import backup_status as status
from holdfast.model.probes import Output, Reading, State
from holdfast.model.warnings import Code, Warned, by_code

DAMAGED = "/var/lib/restic/damaged"
# A backup has shrunk when it has less than this share of the files of one before, which had at least so many.
SHRUNK_SHARE, MANY_FILES = 0.1, 10


def read_files(output: Output, saves: bool, storages: Sequence[str] = ()) -> Reading:
    """Read the notes; ``saves``: this host has files of its own to save; ``storages``: where it sends the state."""
    if output.exit_code:
        return Reading(State.UNKNOWN, reason=f"no answer: {output.stderr.strip() or 'nothing was said'}")
    answer = json.loads(output.stdout)
    now, note, checks = answer["now"], answer["note"], answer["checks"]
    lacking = _without_state(answer, storages)
    wrong = (
        *(text for _, text in (_backups(note, now) if saves else ())),
        *(each["why"] for each in checks.values() if each["why"]),
        *filter(None, lacking),
    )
    newest = note.get("newest", {}).values()
    facts = {"newest_backup": str(max(newest))} if newest and not note.get("slow") else {}
    facts |= {f"restored of {name}": str(at) for name, at in note.get("restored", {}).items()}
    if storages and answer.get("changed"):
        facts["state"] = "not sent yet" if lacking else "sent"
    return Reading(
        State.DEGRADED if wrong else State.OK,
        reason="; ".join(wrong),
        facts=facts,
        warnings=by_code(_soon(answer, saves and not wrong and not newest)),
    )


def _without_state(answer: Mapping[str, Any], storages: Sequence[str]) -> list[str]:
    """Return the fault of each storage that lacks the newest state: "" while it may be on its way."""
    changed, sent = answer.get("changed", 0), answer.get("sent", {})
    is_late = answer["now"] - changed > status.STATE_LAG_S
    late = f"it was not sent since it changed at {status.minute(changed)}" if is_late else ""
    uploads = {place: sent.get(place, {}) for place in storages}
    return [
        status.state_fault(place, each | {"why": each.get("why") or late})
        for place, each in uploads.items()
        if each.get("why") or each.get("version", 0) < changed
    ]


def _soon(answer: Mapping[str, Any], first: bool) -> Iterator[Warned]:
    if first:
        # Nobody waits for it: it may take hours.
        yield Code.NO_BACKUP_YET, "there is no backup of the files yet"
    for name, begun in answer["note"].get("slow", {}).items():
        what = f"the backup of the files of {name} that began at {status.minute(begun)} has not ended"
        yield Code.BACKUP_OVERDUE, f"{what}; if they are not that large, look for sparse files among them"
    for name, path in answer["note"].get("left_out", {}).items():
        what = f"backups of {name} leave out sparse files that are larger than their disk"
        yield Code.BACKUP_INCOMPLETE, f"{what}, such as {path[:200]!a}: delete them"
    for name, (files, most) in answer["note"].get("counts", {}).items():
        if most >= MANY_FILES and files < most * SHRUNK_SHARE:
            what = f"the newest backup of {name} has {files} files, one of this week had {most}"
            yield Code.BACKUP_SHRUNK, f"{what}: if they are lost, holdfast restore --layer {name} --missing --to TIME"
    if number := answer.get("damaged"):
        moved = f"{number} damaged files of the local repository were moved to {DAMAGED}"
        yield Code.DATA_QUARANTINED, f"{moved}; new backups are intact. Delete that folder to clear this warning"


def _backups(note: Mapping[str, Any], now: int) -> Iterator[Warned]:
    for place, why in note.get("wrong", {}).items():
        yield from status.failed(f"of files to {place}", why, note["newest"].get(place, 0))
    yield from status.stalled(note.get("at", 0), now, status.FILES_STALLED_AFTER_S)

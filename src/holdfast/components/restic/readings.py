"""What the answers of its probes mean."""

import json
from collections.abc import Iterator, Mapping, Sequence
from datetime import UTC, datetime
from typing import Any

from holdfast.model.probes import Output, Reading, State, state_fault
from holdfast.model.warnings import Code, Warned, by_code

# Made once an hour; a large one takes its time.
OLD_S = 4 * 3600
# The cluster's state is sent within half a minute of a change, with all new releases.
STATE_LATE_S = 600
DAMAGED = "/var/lib/restic/damaged"


def read_files(output: Output, saves: bool, storages: Sequence[str] = ()) -> Reading:
    """Read the notes; ``saves``: this host has files of its own to save; ``storages``: where it sends the state."""
    if output.exit_code:
        return Reading(State.UNKNOWN, reason=f"no answer: {output.stderr.strip() or 'nothing was said'}")
    answer = json.loads(output.stdout)
    now, note, checks = answer["now"], answer["note"], answer["checks"]
    lacking = _without_state(answer, storages)
    wrong = (
        *(_late(note, now) if saves else ()),
        *(each["why"] for each in checks.values() if each["why"]),
        *filter(None, lacking),
    )
    newest = note.get("newest", {}).values()
    facts = {"newest_backup": str(max(newest))} if newest else {}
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
    late = f"it was not sent since it changed at {_words(changed)}" if answer["now"] - changed > STATE_LATE_S else ""
    notes = {place: sent.get(place, {}) for place in storages}
    return [
        state_fault(place, {"why": late} | each)
        for place, each in notes.items()
        if "why" in each or each.get("version", 0) < changed
    ]


def _words(seconds: float) -> str:
    return f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%d %H:%M} UTC"


def _soon(answer: Mapping[str, Any], first: bool) -> Iterator[Warned]:
    if first:
        # Nobody waits for it: it may take hours.
        yield Code.NO_BACKUP_YET, "no files were saved yet"
    if number := answer.get("damaged"):
        yield (
            Code.DATA_QUARANTINED,
            (
                f"{number} damaged files of the backups kept here were moved to {DAMAGED}; new backups are intact. "
                "Remove that folder when you have seen it"
            ),
        )


def _late(note: Mapping[str, Any], now: int) -> Iterator[str]:
    for place, why in note.get("wrong", {}).items():
        last = note["newest"].get(place)
        since = f"since {_words(last)}" if last else "yet"
        yield f"no files were saved in {place} {since}: {why}"
    if note and now - note["at"] > OLD_S:
        yield f"nobody has saved files since {_words(note['at'])}"

"""What the answers of its probes mean."""

import json
from collections.abc import Iterable, Iterator, Mapping
from datetime import UTC, datetime
from typing import Any

from holdfast.model.probes import Output, Reading, State, state_fault
from holdfast.model.warnings import Code

# A repository that was away for a moment gets what it missed within half a minute.
WAITS_S = 120
# A daily backup that is so old was missed.
OLD_S = 30 * 3600
# Looked after once a minute, unless a backup is being made.
SILENT_S = 600


def read_backup(output: Output, places: Mapping[str, str]) -> Reading:
    """Read lines of ``SUBJECT KEY=VALUE``; the last one is the host's clock.

    ``places``: where the repositories are that the host looks after, by number.
    """
    pairs = [line.partition("=") for line in output.stdout.splitlines()]
    found = {name: each for name, _, each in pairs}
    if output.exit_code or "clock now" not in found:
        return Reading(State.UNKNOWN, reason=f"no answer: {output.stderr.strip() or 'nothing was said'}")
    now = int(found["clock now"])
    note: Mapping[str, Any] = json.loads(found.get("upkeep note", "{}"))
    notes: Mapping[str, Any] = json.loads(found.get("proofs notes", "{}"))
    proofs = [(name, each) for name, every in notes.items() for each in every.values()]
    sent: Mapping[str, Any] = json.loads(found.get("upkeep sent", "{}"))
    wrong = (
        *filter(None, (state_fault(place, sent.get(number, {})) for number, place in places.items())),
        *_log(found, now),
        *(_backups(note, found["upkeep state"], now) if "upkeep state" in found else ()),
        *_failed_proofs(proofs),
    )
    newest = [each["newest"] for each in note.get("kept", {}).values()]
    facts = {"newest_backup": str(int(min(newest)))} if newest else {}
    done = ((name.partition(" "), since) for name, since in found.items())
    facts |= {f"{key} of {database}": since for (database, _, key), since in done if key in ("copy", "given")}
    if proofs:
        facts["proven"] = str(max(each.get("proven", 0) for _, each in proofs))
    first = not wrong and "upkeep state" in found and not (newest and all(newest))
    return Reading(
        State.DEGRADED if wrong else State.OK,
        reason="; ".join(wrong),
        facts=facts,
        # Nobody waits for the first one: it may take hours.
        warnings={Code.NO_BACKUP_YET: "there is no backup yet"} if first else {},
    )


def _log(found: Mapping[str, str], now: int) -> Iterator[str]:
    for name, since in found.items():
        database, _, key = name.partition(" ")
        if key == "waits" and now - float(since) > WAITS_S:
            yield f"no repository takes the log of {database} since {_moment(float(since))}"
        elif key.startswith("misses-") and now - float(since) > WAITS_S:
            place = key.removeprefix("misses-")
            yield f"the repository at {place} misses the log of {database} since {_moment(float(since))}"


def _backups(note: Mapping[str, Any], state: str, now: int) -> Iterator[str]:
    busy = state in ("activating", "active")
    if note and now - note["at"] > SILENT_S and not busy:
        yield f"nobody has looked after the backups since {_moment(note['at'])}"
    for name, each in note.get("kept", {}).items():
        database = name.partition(" ")[0]
        if each["why"]:
            yield f"no backup of {database} can be made: {each['why']}"
        elif each.get("damaged"):
            what = f"backup {each['damaged']} of {database} is damaged"
            yield f"{what}, and a new full one was made; remove it by expire --set"
        elif each["newest"] and now - each["newest"] > OLD_S and not busy:
            yield f"the newest backup of {database} is of {_moment(each['newest'])}"


def _failed_proofs(proofs: Iterable[tuple[str, Mapping[str, Any]]]) -> Iterator[str]:
    for database, each in proofs:
        if each["why"]:
            yield f"a backup of {database} could not be restored at {_moment(each['at'])}: {each['why']}"


def _moment(seconds: float) -> str:
    return f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%d %H:%M} UTC"

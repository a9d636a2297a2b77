"""What the answers of its probes mean."""

import json
from collections.abc import Iterator, Mapping
from typing import Any

from holdfast.model import backup_status as status
from holdfast.model.backup_schedule import DAY_S
from holdfast.model.probes import Output, Reading, State
from holdfast.model.warnings import Code, Warned, by_code


def read_backup(output: Output, places: Mapping[str, str]) -> Reading:
    """Read lines of ``SUBJECT KEY=VALUE``; the last one is the host's clock.

    ``places``: where the repositories are that the host looks after, by number.
    """
    pairs = [line.partition("=") for line in output.stdout.splitlines()]
    found = {name: each for name, _, each in pairs}
    if output.exit_code or "clock now" not in found:
        return Reading(State.UNKNOWN, reason=f"no answer: {output.stderr.strip() or 'nothing was said'}")
    now, switched = int(found["clock now"]), int(found.get("site switched", 0))
    note: Mapping[str, Any] = json.loads(found.get("upkeep note", "{}"))
    notes: Mapping[str, Any] = json.loads(found.get("proofs notes", "{}"))
    tests = [(f"of {name}", each) for name, every in notes.items() for each in every.values()]
    sent: Mapping[str, Any] = json.loads(found.get("upkeep sent", "{}"))
    faults = (
        *_archiving(found, now),
        *(_backups(note, found["upkeep state"], now, switched) if "upkeep state" in found else ()),
        *status.failed_restore_tests(tests),
    )
    uploads = (status.state_fault(place, sent.get(number, {})) for number, place in places.items())
    wrong = (*filter(None, uploads), *(text for _, text in faults))
    newest = [each["newest"] for each in note.get("kept", {}).values()]
    facts = {"newest_backup": str(int(min(newest)))} if newest else {}
    done = ((name.partition(" "), since) for name, since in found.items())
    facts |= {f"{key} of {database}": since for (database, _, key), since in done if key in ("copy", "given")}
    facts |= status.proven(tests)
    first = not wrong and "upkeep state" in found and not (newest and all(newest))
    # Nobody waits for the first one: it may take hours.
    warnings = by_code(((Code.NO_BACKUP_YET, "there is no backup yet" if first else ""), *_damage(note)))
    return Reading(State.DEGRADED if wrong else State.OK, reason="; ".join(wrong), facts=facts, warnings=warnings)


def _damage(note: Mapping[str, Any]) -> Iterator[Warned]:
    # It lasts until a member is rebuilt or that WAL expires, so it must hold up no gate.
    for name, each in note.get("kept", {}).items():
        yield from status.failed(f"of {name.partition(' ')[0]}", each.get("flagged", ""), each["newest"])
        if count := each.get("damaged_wal"):
            what = f"this host's repository has damaged WAL of {name.partition(' ')[0]} (segments: {count})"
            yield (
                Code.RESTORE_TEST_FAILED,
                f"{what}, so it cannot restore to every time before its last backup",
            )


def _archiving(found: Mapping[str, str], now: int) -> Iterator[Warned]:
    for name, since in found.items():
        database, _, key = name.partition(" ")
        if key == "waits" or key.startswith("misses-"):
            where = "any repository" if key == "waits" else f"the repository on {key.removeprefix('misses-')}"
            yield from status.not_archived(f"WAL of {database}", where, float(since), now)


def _backups(note: Mapping[str, Any], state: str, now: int, switched: int) -> Iterator[Warned]:
    # The record is written at the end of a run, and a backup may take hours.
    busy = state in ("activating", "active")
    if not busy:
        # The timer does nothing at a standby site.
        last_run = note.get("at", 0)
        yield from status.stalled(last_run and max(last_run, switched), now)
    for name, each in note.get("kept", {}).items():
        subject = f"of {name.partition(' ')[0]}"
        if each["why"]:
            yield from status.failed(subject, each["why"], each["newest"])
        elif each.get("damaged"):
            what = f"backup {each['damaged']} {subject} is damaged"
            yield Code.RESTORE_TEST_FAILED, f"{what}, and a new full one was made; remove it by expire --set"
        elif now - switched > status.STALLED_AFTER_S and not each.get("flagged"):
            # One that runs gets a day more: it may also hang.
            yield from status.overdue(subject, each["newest"], now - DAY_S * busy)

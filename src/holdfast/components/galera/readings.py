"""What the answers of its probe mean."""

from collections.abc import Iterator, Mapping
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any

from holdfast.model.probes import Output, Reading, State, object_in
from holdfast.model.warnings import Code, Warned, by_code

# `wsrep_local_state` of one that gives a copy to another, and of one that has all changes.
_DONOR, _SYNCED = 2, 4


def read_member(output: Output, force: str = "") -> Reading:
    """Read what a member tells of itself. ``force``: the command by which a person lets it go on without others."""
    said = object_in(output.stdout)
    found = _read_member(output, said, force)
    if not found.role and "cluster" in said and said.get("position", -1) >= 0:
        # For `recovery.py`: who has the last commit.
        found = replace(found, facts={**found.facts, "history": said["cluster"], "position": str(said["position"])})
    if "handed_over" in said and not found.role:
        found = replace(found, facts={**found.facts, "handed_over": said["handed_over"] or "never"})
    if "restore" not in said:
        return found
    # How far the restore is that was begun there last.
    restore = f"{said['restore']['since']} {said['restore']['phase']}"
    return replace(found, facts={**found.facts, "restore": restore})


def _read_member(output: Output, said: dict[str, Any], force: str) -> Reading:
    if output.exit_code or "phase" not in said:
        words = output.stderr.strip().splitlines()
        return Reading(State.DOWN, reason=f"does not tell how it is: {words[0] if words else 'no answer'}")
    if said["phase"] == "ready":
        return _waiting(said, force)
    if said["phase"] != "runs":
        starts = str(said["why"]).startswith("starts")
        return Reading(State.STARTING if starts else State.DOWN, reason=said["why"], lasting=starts)
    facts = {"members": ", ".join(said["members"]), "position": str(said["position"])}
    if said["state"] not in (_DONOR, _SYNCED) or not said["role"]:
        return Reading(State.STARTING, reason="gets the changes that it lacks", facts=facts, lasting=True)
    return Reading(State.OK, said["role"], facts=facts)


def read_vote(output: Output) -> Reading:
    """Read what the arbitrator has noted of itself."""
    why = object_in(output.stdout).get("why")
    if output.exit_code or why is None:
        return Reading(State.DOWN, reason="the arbitrator does not run")
    return Reading(State.STARTING, reason=why) if why else Reading(State.OK, "arbitrator")


# Looked after twice a minute, unless the host is very busy; backups are made once a day.
SILENT_S, LATE_S, OLD_S = 600.0, 180.0, 30 * 3600.0


def read_archive(output: Output) -> Reading:
    """Read what is noted of backups. All of it are warnings: the database serves as well without them."""
    found = object_in(output.stdout)
    if output.exit_code or "now" not in found:
        return Reading(State.UNKNOWN, reason=f"its backups: {output.stderr.strip() or 'nothing was said'}")
    note = found["note"]
    proofs = note.get("proofs", {}).values()
    facts = {name: str(note[name]) for name in ("newest_backup", "given", "opened") if name in note}
    if proofs:
        facts["proven"] = str(max(each.get("proven", 0) for each in proofs))
    return Reading(State.OK, facts=facts, warnings=by_code(_wrong(note, float(found["now"]))))


def _wrong(note: Mapping[str, Any], now: float) -> Iterator[Warned]:
    if "at" in note and now - note["at"] > SILENT_S:
        yield Code.BACKUP_TIMER_STALLED, f"nobody has looked after the log of the database since {_words(note['at'])}"
    for place, each in note.get("places", {}).items():
        if each["why"] and now - each.get("since", now) > LATE_S:
            yield (
                Code.ARCHIVING_FAILING,
                f"{place} does not take the log of the database since {_words(each['since'])}: {each['why']}",
            )
        elif each["backup"] and now - each["backup"] > OLD_S:
            yield Code.BACKUP_OVERDUE, f"the newest backup on {place} is of {_words(each['backup'])}"
    for place, why in note.get("backup", {}).get("wrong", {}).items():
        yield Code.BACKUP_FAILED, f"no backup could be made on {place}: {why}"
    for place, each in note.get("proofs", {}).items():
        if each["why"]:
            yield (
                Code.RESTORE_TEST_FAILED,
                f"the backup on {place} could not be restored at {_words(each['at'])}: {each['why']}",
            )


def _words(seconds: float) -> str:
    return f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%d %H:%M} UTC"


def _seeded(note: Mapping[str, Any], why: str) -> Reading:
    """Say how far a member is that gets the first data of its cluster."""
    if "failed" in note:
        return Reading(State.DOWN, reason=why, remedy="it tries again by itself, until the backups answer")
    return Reading(State.STARTING, reason=why, lasting="restores" in note)


def _waiting(said: dict[str, Any], force: str) -> Reading:
    """Say for whom a member waits, and what helps when that one will never come."""
    facts = {"position": str(said["position"])}
    if "seed" in said:
        return _seeded(said["seed"], said["why"])
    remedy = f"bring it back; if it is gone for good, as root on this host: {force}, which says what would be lost"
    missing = "which does not answer" in said["why"]
    return Reading(State.DOWN, reason=said["why"], facts=facts, remedy=remedy if missing else "it goes on by itself")

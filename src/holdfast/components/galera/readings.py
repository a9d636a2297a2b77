"""What the answers of its probe mean."""

from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Any

from holdfast.model import backup_status as status
from holdfast.model.probes import APPLY, Output, Reading, State, object_in
from holdfast.model.warnings import Code, Warned, by_code

# `wsrep_local_state` of one that gives a copy to another, and of one that has all changes.
_DONOR, _SYNCED = 2, 4


def read_member(
    output: Output, force: str = "", convert: str = "", rebuild: str = "", is_alone: bool = False
) -> Reading:
    """Read what a member tells of itself. ``force``, ``convert`` and ``rebuild`` are commands for remedies.

    ``is_alone``: it cannot be rebuilt, so corruption is only a warning, for which no health gate waits.
    """
    said = object_in(output.stdout)
    found = _add_integrity(_read_member(output, said, force, convert), said, rebuild, is_alone)
    if not found.role and "cluster" in said and said.get("position", -1) >= 0:
        # For `recovery.py`: who has the last commit.
        found = replace(found, facts={**found.facts, "history": said["cluster"], "position": str(said["position"])})
    if "handed_over" in said and not found.role:
        found = replace(found, facts={**found.facts, "handed_over": said["handed_over"] or "never"})
    if said.get("why") == "does not run":
        found = replace(found, facts={**found.facts, "server": "stopped"})
    if "restore" not in said:
        return found
    # How far the restore is that was begun there last.
    restore = f"{said['restore']['since']} {said['restore']['phase']}"
    return replace(found, facts={**found.facts, "restore": restore})


def _read_member(output: Output, said: dict[str, Any], force: str, convert: str) -> Reading:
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
        why = ", and ".join(filter(None, ("gets the changes that it lacks", said.get("trouble"))))
        return Reading(State.STARTING, reason=why, facts=facts, lasting=True)
    applying = said.get("applying") and f"all writes wait while it applies {said['applying']}"
    if wrong := "; ".join(filter(None, (said.get("trouble"), applying))):
        remedy = "it stands aside by itself if the others are well; a change that all have to make cannot be ended"
        return Reading(State.DEGRADED, said["role"], wrong, facts, remedy=remedy)
    return Reading(State.OK, said["role"], facts=facts, warnings=by_code(_unsafe(said.get("tables", {}), convert)))


def _add_integrity(reading: Reading, state: Mapping[str, Any], rebuild: str, is_alone: bool) -> Reading:
    """Add damage and drift. Accounts are only a warning: no gate must wait for what only a person can remove."""
    warnings, drift = dict(reading.warnings), state.get("drift", {})
    if settings := drift.get("settings"):
        warnings[Code.SETTINGS_DRIFT] = f"{', '.join(settings)}: {APPLY} resets that"
    if accounts := drift.get("accounts"):
        warnings[Code.ACCOUNTS_DRIFT] = f"accounts: {'; '.join(accounts)}"
    if folders := " and ".join(state.get("quarantines", ())):
        warnings[Code.DATA_QUARANTINED] = f"a repair has kept old data in {folders}: delete it if nothing is missing"
    if damage := state.get("corrupt"):
        advice = "restore a backup: holdfast restore" if is_alone else f"rebuild this member: {rebuild}"
        warnings[Code.DATA_CORRUPT] = f"{damage}; {advice}"
        if reading.state is State.OK and not is_alone:
            reading = replace(reading, state=State.DEGRADED, reason=f"its data is corrupt: {damage}", remedy=rebuild)
    # With wsrep_on = OFF a member looks like a joiner.
    if settings and reading.state in (State.OK, State.STARTING):
        reading = replace(reading, state=State.DEGRADED, reason=", ".join(settings), remedy=APPLY, lasting=False)
    if drift.get("error") and reading.state is State.OK:
        reading = replace(reading, state=State.UNKNOWN, reason=f"cannot be checked for drift: {drift['error']}")
    if reading.reason.startswith("needs a full state transfer"):
        reading = replace(reading, remedy=f"free disk space, or give the old data up: {rebuild}")
    elif reading.reason.startswith("cannot start: the data cannot be read"):
        reading = replace(reading, remedy=f"holdfast diagnose may know the cause; if files are damaged: {rebuild}")
    return replace(reading, warnings=warnings)


def _unsafe(tables: Mapping[str, Any], convert: str) -> Iterator[Warned]:
    way = f"as root on the writer: {convert}"
    if names := tables.get("unreplicated"):
        yield Code.TABLE_NOT_REPLICATED, f"rows of {', '.join(names)} are on one server, and in no backup; {way}"
    if names := tables.get("keyless"):
        yield Code.TABLE_WITHOUT_KEY, f"no primary key in {', '.join(names)}: a large change stops all writes; {way}"


def read_vote(output: Output) -> Reading:
    """Read what the arbitrator has noted of itself."""
    why = object_in(output.stdout).get("why")
    if output.exit_code or why is None:
        return Reading(State.DOWN, reason="the arbitrator does not run")
    return Reading(State.STARTING, reason=why) if why else Reading(State.OK, "arbitrator")


def read_archive(output: Output) -> Reading:
    """Read the record of backups. Their faults are grave warnings: the member serves as well without them."""
    found = object_in(output.stdout)
    if output.exit_code or "now" not in found:
        return Reading(State.UNKNOWN, reason=f"its backups: {output.stderr.strip() or 'nothing was said'}")
    note = found["note"]
    tests = [(f"on {place}", each) for place, each in note.get("proofs", {}).items()]
    facts = {name: str(note[name]) for name in ("newest_backup", "given", "opened") if note.get(name)}
    warnings = by_code((*_backups(note, float(found["now"])), *status.failed_restore_tests(tests)))
    return Reading(State.OK, facts=facts | status.proven(tests), warnings=warnings)


def _backups(note: Mapping[str, Any], now: float) -> Iterator[Warned]:
    yield from status.stalled(note.get("at", 0), now)
    if (places := note.get("places")) and not any(each["backup"] or each["why"] for each in places.values()):
        yield Code.NO_BACKUP_YET, "there is no backup yet"
    for place, each in note.get("places", {}).items():
        if each["why"]:
            where = f"the repository on {place}"
            yield from status.not_archived("the binlog", where, each.get("since", 0), now, each["why"])
        if each.get("gap"):
            what = f"the binlog on {place} has a gap, and nothing after it can be restored from there"
            yield Code.ARCHIVING_FAILING, f"{what} until the next backup: holdfast backup run makes one"
        yield from status.overdue(f"on {place}", each["backup"], now)
    for place, why in note.get("backup", {}).get("wrong", {}).items():
        yield from status.failed(f"on {place}", why)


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

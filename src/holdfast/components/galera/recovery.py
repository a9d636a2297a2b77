"""Point-in-time recovery of the whole database: finding the recovery target, and the tasks of its members."""

import json
from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any

from holdfast.components.databases import restored_first
from holdfast.components.galera.names import tool
from holdfast.components.galera.spec import is_arbitrator
from holdfast.model.backup_schedule import DATA_TIMEOUT_S
from holdfast.model.component import Context
from holdfast.model.member import Member
from holdfast.model.probes import Output, Reading
from holdfast.model.restore import NoRecoveryTargetError, RecoveryTarget, Search
from holdfast.model.survivor import Survival
from holdfast.model.task import Pending, Task

# `service/restore.py` gives a member less time to stop (`STOP_TIMEOUT_S`) than it has itself.
HOLD_TIMEOUT_S, FINISH_TIMEOUT_S = 900.0, 1200.0
# How far a restore is, as the member tells that gets the data.
HELD, RESTORED, DONE = "restores", "restored", "done"


def search(_context: Context, wanted: str) -> Search:
    """Find a recovery target: an ISO time, or one of the words of `model.restore`."""
    return Search(tool("recovery_target", wanted), read_moments)


def read_moments(output: Output) -> tuple[RecoveryTarget, ...]:
    """Read what `service/recovery_target.py` found. Raises NoRecoveryTargetError."""
    if output.exit_code:
        raise NoRecoveryTargetError(
            output.stderr.strip() or "no recovery target was found; does holdfast plan show changes?"
        )
    return tuple(_moment(note) for note in json.loads(output.stdout))


def _moment(note: dict[str, Any]) -> RecoveryTarget:
    begun = datetime.fromtimestamp(float(note.get("until", note["since"])), UTC) if note["phase"] else None
    at = datetime.fromtimestamp(note["at"], UTC) if note["at"] else None
    target = () if note.get("given_up") else (json.dumps(note["goal"]),)
    return RecoveryTarget(at, note["what"], begun, json.dumps(note), target)


def restore(
    contexts: tuple[Context, ...], readings: Mapping[Member, Reading], moment: RecoveryTarget
) -> tuple[Task, ...]:
    """Have one member get the data while all go on; then all stop, the writer last, and start with these data."""
    contexts = tuple(each for each in contexts if not is_arbitrator(each))
    note = json.loads(moment.note)
    writer = next((each.host.name for each in contexts if readings[each.member].role == "writer"), "")
    note = {"host": restored_first(contexts, readings, writer)} | note
    one = next((each for each in contexts if each.host.name == note["host"]), contexts[0])
    if note.get("given_up"):
        return (_undo(one, note),)
    last = _last_to_stop({each.host.name: readings[each.member] for each in contexts}, note)
    # The one of an earlier attempt archives too: if it has lost power, nobody knows yet what it has.
    archiving, note = {last, note.get("former")}, note | {"former": last}
    ordered = sorted(contexts, key=lambda each: (each is not one, each.host.name == last))
    holds = (
        _hold(each, one, note | {"former": each.host.name} if each.host.name in archiving else note)
        for each in ordered
    )
    return (_prepare(one, note), *holds, _finish(one, note, contexts))


def _last_to_stop(readings: Mapping[str, Reading], note: Mapping[str, Any]) -> str:
    """Return the host whose binlog will have the last commit. That may change while a restore is interrupted."""
    if serving := [name for name, each in readings.items() if each.role]:
        # The restoring host stops first, and another one takes the writes then.
        return max(serving, key=lambda name: (name != note["host"], readings[name].role == "writer"))
    stopped = {
        name: int(each.facts["position"])
        for name, each in readings.items()
        if each.facts.get("history") == note["left"]
    }
    former: str = note.get("former", "")
    return max(stopped, key=lambda name: (stopped[name], name == former), default=former)


def _phase(reading: Reading, note: Mapping[str, Any]) -> str:
    """Return how far a restore is on the host that gets the data, "" when it has not begun there."""
    since, _, phase = reading.facts.get("restore", "").partition(" ")
    return phase if since == note["since"] else ""


def _prepare(one: Context, note: Mapping[str, Any]) -> Task:
    def pending(readings: Mapping[Member, Reading]) -> list[Member]:
        return [] if _phase(readings[one.member], note) else [one.member]

    return Task(
        one.member,
        tool("restore", "prepare", json.dumps(note)),
        what=f"{one.member.name} gets the data of that moment from the backups, beside the database",
        why="the database goes on meanwhile; if this fails, nothing has changed",
        interrupts="",
        pending=pending,
        timeout_s=DATA_TIMEOUT_S,
    )


def _hold(context: Context, one: Context, note: Mapping[str, Any]) -> Task:
    last = context.host.name == note["former"]

    def pending(readings: Mapping[Member, Reading]) -> list[Member]:
        phase, own = _phase(readings[one.member], note), readings[context.member]
        # A power cut stops it as well, with binlog that nobody else has. A host that is gone can archive nothing.
        owes_binlog = last and own.facts.get("handed_over", note["since"]) != note["since"]
        # One that somebody has stopped must be started: the restored member waits for its answer.
        held = phase == HELD and not (own.role or own.timed_out or owes_binlog or own.facts.get("server"))
        return [] if held or phase in (RESTORED, DONE) else [context.member]

    return Task(
        context.member,
        tool("restore", "hold", json.dumps(note)),
        what=f"{context.member.name} stops" + (", as the last one" if last else ""),
        why="nobody may write or read what is about to be replaced",
        interrupts="the database is away until it is restored" if last else "",
        pending=pending,
        timeout_s=HOLD_TIMEOUT_S,
    )


def _finish(one: Context, note: Mapping[str, Any], contexts: tuple[Context, ...]) -> Task:
    return Task(
        one.member,
        tool("restore", "finish", json.dumps(note)),
        what=f"{one.member.name} starts the cluster with the restored data; the others get a copy from it",
        why="what they had before counts for nothing from then on",
        interrupts="",
        pending=_not_there(one, note, [each.member for each in contexts]),
        timeout_s=FINISH_TIMEOUT_S,
    )


def _not_there(one: Context, note: Mapping[str, Any], members: list[Member]) -> Pending:
    """Members that do not serve the restored data; whoever is copied for hours will."""

    def pending(readings: Mapping[Member, Reading]) -> list[Member]:
        if _phase(readings[one.member], note) != DONE:
            return [one.member]
        return [each for each in members if not readings[each].role and not readings[each].lasting]

    return pending


def _undo(one: Context, note: Mapping[str, Any]) -> Task:
    def pending(readings: Mapping[Member, Reading]) -> list[Member]:
        reading = readings[one.member]
        return [one.member] if reading.timed_out or _phase(reading, note) not in ("", DONE) else []

    return Task(
        one.member,
        tool("restore", "undo", json.dumps(note)),
        what="the restore that has not ended is given up",
        why="the cluster goes on with the data that it had",
        interrupts="",
        pending=pending,
        timeout_s=HOLD_TIMEOUT_S,
    )


def survive(_context: Context) -> Survival:
    """Return the commands of `service/survivor.py`."""
    return Survival(tool("survivor", "assess"), tool("survivor", "detach"))

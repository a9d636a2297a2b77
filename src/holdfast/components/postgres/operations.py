"""The operator's side of a switchover and of a point-in-time recovery: their tasks, and when each is done."""

import json
import re
from collections.abc import Iterable, Mapping
from datetime import datetime
from typing import Any

from holdfast.components.databases import restored_first
from holdfast.components.postgres.names import AS_POSTGRES, own_names
from holdfast.components.postgres.service.limits import LIMITS
from holdfast.model.backup_schedule import DATA_TIMEOUT_S
from holdfast.model.component import Context
from holdfast.model.member import Member
from holdfast.model.probes import Output, Reading
from holdfast.model.restore import NoRecoveryTargetError, RecoveryTarget, Search
from holdfast.model.survivor import Survival
from holdfast.model.task import Pending, Task, leaves

# `service/restore.py` gives a member less time to stop (`STOP_TIMEOUT_S`) than this.
HOLD_TIMEOUT_S = 900.0


def switchover(context: Context, to_host: str) -> Task:
    """Switch over to a host ("": the best replica) and wait until it leads and this member follows it."""
    target = (to_host,) if to_host else ()
    return Task(
        context.member,
        (*own_names(context).program("switchover"), *target),
        what=f"switchover: {context.member.name} gives the lead to {to_host or 'another member'}",
        why="it stops cleanly once every replica has all, and they elect the next leader: nothing is lost",
        interrupts="writes wait for about a second",
        pending=leaves(context.member, "leader"),
        timeout_s=180.0,
    )


def rebuild(context: Context) -> tuple[str, ...]:
    """Return the command that has a member cloned again. It starts Patroni, in case somebody has stopped that."""
    names = own_names(context)
    set_aside = (*AS_POSTGRES, *names.program("rebuild"), "requested")
    return ("sh", "-c", '"$@" && systemctl start --no-block "$0"', names.unit, *set_aside)


def in_place(diffs: str) -> str:
    """Say why new parameters restart the leader before its replicas (`restart_in_order`); "" if they do not."""
    old, new = (dict(re.findall(rf'^[{sign}] +"(\w+)": "?(\d+)', diffs, re.MULTILINE)) for sign in "-+")
    lower = [name for name, usual in LIMITS.items() if int(new.get(name, usual)) < int(old.get(name, usual))]
    return f"PostgreSQL must lower {', '.join(lower)} on the leader first" if lower else ""


def search(context: Context, wanted: str) -> Search:
    """Find a recovery target: an ISO time, or one of the words of `model.restore`."""
    hosts = (peer.name for peer in context.peers)
    return Search((*own_names(context).program("recovery_target"), wanted, *hosts), read_moments)


def read_moments(output: Output) -> tuple[RecoveryTarget, ...]:
    """Read what `service/recovery_target.py` found. Raises NoRecoveryTargetError."""
    if output.exit_code:
        raise NoRecoveryTargetError(output.stderr.strip() or "no recovery target was found")
    return tuple(_moment(note) for note in json.loads(output.stdout))


def _moment(note: dict[str, Any]) -> RecoveryTarget:
    at = datetime.fromisoformat(note["at"]) if note["at"] else None
    begun = datetime.fromisoformat(note.get("until", note["since"])) if "host" in note else None
    timeline = ("--timeline", str(note["timeline"])) if note["timeline"] else ()
    target = () if note.get("given_up") else (*note["to"], *timeline)
    return RecoveryTarget(at, note["what"], begun, json.dumps(note), target)


def restore(
    contexts: tuple[Context, ...], readings: Mapping[Member, Reading], moment: RecoveryTarget
) -> tuple[Task, ...]:
    """Stop every member, the leader last; restore one, which then leads; the others follow it.

    It is not the former leader's host when there is another one. Either way it keeps its data until the end.
    """
    note = json.loads(moment.note) | ({"without_undo": True} if moment.without_undo else {})
    hosts = [context.host.name for context in contexts]
    present = _present(contexts, readings)
    # A restore that was cut off before all had stopped may have left a new leader, on a new timeline.
    unfinished = not ("until" in note or note.get("leads") or note.get("given_up"))
    resumed = "former" in note
    if not resumed or (unfinished and present["former"]):
        note |= present | {"host": ""}
    if note.get("host") not in hosts:
        note["host"] = restored_first(contexts, readings, note["former"])
    one = next(context for context in contexts if context.host.name == note["host"])
    if note.get("given_up"):
        return (_undo(one, note),)
    note["alone"] = len(one.layer.hosts) == 1
    ordered = sorted(contexts, key=lambda context: context.host.name == note["former"])
    holds = (_hold(context, note, resumed) for context in ordered)
    return (*holds, _restore(one, note, [each.member for each in contexts]))


def _present(contexts: Iterable[Context], readings: Mapping[Member, Reading]) -> dict[str, Any]:
    """Return who leads and on which timeline; without a leader nobody has data that could be gone back to."""
    leaders = [context.host.name for context in contexts if readings[context.member].role == "leader"]
    return {"former": (*leaders, "")[0], "before": max(_timeline(each) for each in readings.values())}


def _timeline(reading: Reading) -> int:
    return int(reading.facts.get("timeline", 0))


def _is_led(readings: Mapping[Member, Reading], before: int) -> bool:
    """Return whether somebody leads with the restored data."""
    return any(each.role == "leader" and _timeline(each) > before for each in readings.values())


def _hold(context: Context, note: Mapping[str, Any], resumed: bool) -> Task:
    member, last = context.member, context.host.name == note["former"]
    # A power cut holds a leader too, but leaves its last WAL out of the archive. Without a leader, any may have that.
    done = "archived" if last or not note["former"] else "held"

    def pending(readings: Mapping[Member, Reading]) -> list[Member]:
        # Only an earlier run can have restored the data. Else a new timeline comes from a failover.
        restored = resumed and _is_led(readings, note["before"])
        return [] if done in readings[member].facts or restored else [member]

    return Task(
        member,
        (*own_names(context).program("restore"), "hold", json.dumps(note)),
        what=f"{member.name} stops" + (", as the last one" if last else ""),
        why="nobody may write or read what is about to be replaced",
        interrupts="the database is away until it is restored" if last else "",
        pending=pending,
        timeout_s=HOLD_TIMEOUT_S,
    )


def _restore(context: Context, note: Mapping[str, Any], members: list[Member]) -> Task:
    waits = "writes wait until a replica has the restored data, too, for a minute at most"
    return Task(
        context.member,
        (*own_names(context).program("restore"), "restore", json.dumps(note)),
        what=f"{context.member.name} is restored to the recovery target, and leads; the others follow it",
        why="only files that differ are copied, then WAL is replayed; if that fails, the former leader returns",
        interrupts="" if note["alone"] else waits,
        pending=_not_there(members, note["before"]),
        timeout_s=DATA_TIMEOUT_S,
    )


def _not_there(members: list[Member], before: int) -> Pending:
    """Members that do not run on a newer timeline; one that is being rebuilt for hours will."""

    def pending(readings: Mapping[Member, Reading]) -> list[Member]:
        known = {member: readings[member] for member in members}
        coming = [member for member, each in known.items() if each.lasting]
        there = [member for member, each in known.items() if each.role and _timeline(each) > before]
        return [member for member in members if not _is_led(known, before) or member not in (*coming, *there)]

    return pending


def _undo(context: Context, note: Mapping[str, Any]) -> Task:
    def pending(readings: Mapping[Member, Reading]) -> list[Member]:
        if not note["former"]:
            return [
                member
                for member, each in readings.items()
                if member.component == context.member.component and "held" in each.facts
            ]
        return [] if any(each.role == "leader" for each in readings.values()) else [context.member]

    return Task(
        context.member,
        (*own_names(context).program("restore"), "undo", json.dumps(note)),
        what="the unfinished restore is cancelled",
        why=f"{note['former']} has all that was there before, and leads again"
        if note["former"]
        else "the members start again with the data that they had",
        interrupts="",
        pending=pending,
        timeout_s=HOLD_TIMEOUT_S,
    )


def survive(context: Context) -> Survival:
    """Return the commands of `service/survivor.py`."""
    program = own_names(context).program("survivor")
    return Survival((*program, "assess"), (*program, "detach"))

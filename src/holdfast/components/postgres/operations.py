"""The operator's side of a switchover and of a point-in-time recovery: the tasks, and when each is done."""

import json
import re
from collections.abc import Iterable, Mapping
from datetime import datetime
from typing import Any

from holdfast.components.databases import choose_first_restore_host
from holdfast.components.postgres.names import AS_POSTGRES, own_names
from holdfast.components.postgres.service.limits import LIMITS
from holdfast.model.backup_schedule import DATA_TIMEOUT_S
from holdfast.model.component import Context
from holdfast.model.member import Member
from holdfast.model.probes import Output, Reading
from holdfast.model.restore import NoRecoveryTargetError, RecoveryTarget, TargetSearch
from holdfast.model.survivor import Survival
from holdfast.model.task import Pending, Task, until_role_left

# Longer than the time that `service/restore.py` gives a member to stop (`STOP_TIMEOUT_S`).
HOLD_TIMEOUT_S = 900.0


def switchover(context: Context, to_host: str) -> Task:
    """Return the task that switches over to a host ("": the best replica) and waits until this member follows it."""
    target = (to_host,) if to_host else ()
    return Task(
        context.member,
        (*own_names(context).program("switchover"), *target),
        what=f"switchover: {context.member.name} gives the lead to {to_host or 'another member'}",
        why="it stops cleanly once every replica has all WAL, and they elect the next leader: nothing is lost",
        interrupts="writes wait for about a second",
        pending=until_role_left(context.member, "leader"),
        timeout_s=180.0,
    )


def rebuild(context: Context) -> tuple[str, ...]:
    """Return the command that has a member cloned again. It also starts Patroni, in case it was stopped."""
    names = own_names(context)
    set_aside = (*AS_POSTGRES, *names.program("rebuild"), "requested")
    return ("sh", "-c", '"$@" && systemctl start --no-block "$0"', names.unit, *set_aside)


def reason_to_restart_leader_first(diffs: str) -> str:
    """Return why new parameters must restart the leader before its replicas (`restart_in_order`), or ""."""
    old, new = (dict(re.findall(rf'^[{sign}] +"(\w+)": "?(\d+)', diffs, re.MULTILINE)) for sign in "-+")
    lowered = [name for name, default in LIMITS.items() if int(new.get(name, default)) < int(old.get(name, default))]
    return f"PostgreSQL must lower {', '.join(lowered)} on the leader first" if lowered else ""


def search(context: Context, target: str) -> TargetSearch:
    """Return the search for a recovery target, given as an ISO time or as a keyword of `model.restore`."""
    hosts = (peer.name for peer in context.peers)
    return TargetSearch((*own_names(context).program("recovery_target"), target, *hosts), read_recovery_targets)


def read_recovery_targets(output: Output) -> tuple[RecoveryTarget, ...]:
    """Parse the output of `service/recovery_target.py`. Raises NoRecoveryTargetError."""
    if output.exit_code:
        raise NoRecoveryTargetError(output.stderr.strip() or "no recovery target was found")
    return tuple(_parse_recovery_target(state) for state in json.loads(output.stdout))


def _parse_recovery_target(state: dict[str, Any]) -> RecoveryTarget:
    at = datetime.fromisoformat(state["at"]) if state["at"] else None
    started_at = datetime.fromisoformat(state.get("until", state["since"])) if "host" in state else None
    timeline = ("--timeline", str(state["timeline"])) if state["timeline"] else ()
    target = () if state.get("given_up") else (*state["to"], *timeline)
    return RecoveryTarget(at, state["what"], started_at, json.dumps(state), target)


def restore(
    contexts: tuple[Context, ...], readings: Mapping[Member, Reading], target: RecoveryTarget
) -> tuple[Task, ...]:
    """Return a restore's tasks: stop every member, the leader last, then restore one, which the others follow.

    The restored member is not the former leader, if there is another. Either way, the former leader keeps its data
    until the end.
    """
    state = json.loads(target.note) | ({"without_undo": True} if target.without_undo else {})
    hosts = [context.host.name for context in contexts]
    leadership = _current_leadership(contexts, readings)
    # A restore that was interrupted before all members had stopped may have left a new leader, on a new timeline.
    unfinished = not ("until" in state or state.get("leads") or state.get("given_up"))
    resumed = "former" in state
    if not resumed or (unfinished and leadership["former"]):
        state |= leadership | {"host": ""}
    if state.get("host") not in hosts:
        state["host"] = choose_first_restore_host(contexts, readings, state["former"])
    restored_context = next(context for context in contexts if context.host.name == state["host"])
    if state.get("given_up"):
        return (_undo_task(restored_context, state),)
    state["alone"] = len(restored_context.layer.hosts) == 1
    ordered = sorted(contexts, key=lambda context: context.host.name == state["former"])
    holds = (_hold_task(context, state, resumed) for context in ordered)
    return (*holds, _restore_task(restored_context, state, [context.member for context in contexts]))


def _current_leadership(contexts: Iterable[Context], readings: Mapping[Member, Reading]) -> dict[str, Any]:
    """Return the current leader and timeline. Without a leader, no member has data to fall back to."""
    leaders = [context.host.name for context in contexts if readings[context.member].role == "leader"]
    return {"former": (*leaders, "")[0], "before": max(_timeline(reading) for reading in readings.values())}


def _timeline(reading: Reading) -> int:
    return int(reading.facts.get("timeline", 0))


def _has_restored_leader(readings: Mapping[Member, Reading], old_timeline: int) -> bool:
    """Return whether a member leads with the restored data, that is, on a newer timeline."""
    return any(reading.role == "leader" and _timeline(reading) > old_timeline for reading in readings.values())


def _hold_task(context: Context, state: Mapping[str, Any], resumed: bool) -> Task:
    member, is_last = context.member, context.host.name == state["former"]
    # A power cut also leaves a leader held, with its last WAL unarchived. Without a leader, any may have that WAL.
    done_fact = "archived" if is_last or not state["former"] else "held"

    def pending(readings: Mapping[Member, Reading]) -> list[Member]:
        # Only an earlier run can have restored the data. Otherwise a new timeline comes from a failover.
        restored = resumed and _has_restored_leader(readings, state["before"])
        return [] if done_fact in readings[member].facts or restored else [member]

    return Task(
        member,
        (*own_names(context).program("restore"), "hold", json.dumps(state)),
        what=f"{member.name} stops" + (", as the last one" if is_last else ""),
        why="no client may read or write data that is about to be replaced",
        interrupts="the database is unavailable until it is restored" if is_last else "",
        pending=pending,
        timeout_s=HOLD_TIMEOUT_S,
    )


def _restore_task(context: Context, state: Mapping[str, Any], members: list[Member]) -> Task:
    interruption = "writes wait up to a minute for a replica to receive the restored data"
    return Task(
        context.member,
        (*own_names(context).program("restore"), "restore", json.dumps(state)),
        what=f"{context.member.name} is restored to the recovery target, and leads; the others follow it",
        why="only files that differ are copied, then WAL is replayed; if that fails, the former leader returns",
        interrupts="" if state["alone"] else interruption,
        pending=_pending_until_restored(members, state["before"]),
        timeout_s=DATA_TIMEOUT_S,
    )


def _pending_until_restored(members: list[Member], old_timeline: int) -> Pending:
    """Return a check for members not yet on a newer timeline. A rebuild, which can take hours, counts as done."""

    def pending(readings: Mapping[Member, Reading]) -> list[Member]:
        member_readings = {member: readings[member] for member in members}
        rebuilding = [member for member, reading in member_readings.items() if reading.lasting]
        restored = [
            member
            for member, reading in member_readings.items()
            if reading.role and _timeline(reading) > old_timeline
        ]
        return [
            member
            for member in members
            if not _has_restored_leader(member_readings, old_timeline) or member not in (*rebuilding, *restored)
        ]

    return pending


def _undo_task(context: Context, state: Mapping[str, Any]) -> Task:
    def pending(readings: Mapping[Member, Reading]) -> list[Member]:
        if not state["former"]:
            return [
                member
                for member, reading in readings.items()
                if member.component == context.member.component and "held" in reading.facts
            ]
        return [] if any(reading.role == "leader" for reading in readings.values()) else [context.member]

    return Task(
        context.member,
        (*own_names(context).program("restore"), "undo", json.dumps(state)),
        what="the unfinished restore is cancelled",
        why=f"{state['former']} still has all its data, and leads again"
        if state["former"]
        else "the members start again with the data that they had",
        interrupts="",
        pending=pending,
        timeout_s=HOLD_TIMEOUT_S,
    )


def survive(context: Context) -> Survival:
    """Return the commands of `service/survivor.py`."""
    program = own_names(context).program("survivor")
    return Survival((*program, "assess"), (*program, "detach"))

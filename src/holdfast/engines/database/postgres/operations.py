"""Build the tasks of a switchover and of a point-in-time recovery.

A restore's ``record`` is a `RestoreRecord` (`service/restore_note.py`) as a dict. These keys are used here:

- ``to``: the command-line arguments that select the recovery target.
- ``timeline``, ``at``, ``what``: the recovery target's timeline, time and description.
- ``since``: when the restore was planned.
- ``until``: when the cluster accepted the restored data.
- ``host``: the member on which the data is restored.
- ``alone``: whether the database has only one member.
- ``former``: the leader before the restore.
- ``before``: the timeline before the restore.
- ``leads``: the member that must become the leader before the others may start.
- ``given_up``: whether the operator has cancelled the restore.
"""

import json
import re
from collections.abc import Iterable, Mapping
from datetime import datetime
from typing import Any

from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.restore import NoRecoveryTargetError, RecoveryTarget, TargetSearch
from holdfast.core.contract.hooks.survivor import Survival
from holdfast.core.contract.kinds import PooledSqlTerms
from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import Output, Reading
from holdfast.core.contract.task import Pending, Task, until_role_left
from holdfast.core.contract.thresholds import DATA_TIMEOUT_S
from holdfast.engines.database.postgres.names import own_names
from holdfast.engines.database.postgres.service.limits import STANDBY_LIMITS
from holdfast.engines.database.postgres.service.pinned import AS_POSTGRES
from holdfast.engines.database.rules import choose_first_restore_host

# Longer than the time that `service/restore.py` gives a member to stop (`STOP_TIMEOUT_S`).
HOLD_TIMEOUT_S = 900.0


def switchover(context: Context, to_host: str) -> Task:
    """Return the task that hands this member's leadership to ``to_host``, or to the best replica if that is "".

    The task is done when this member no longer leads.
    """
    candidate = (to_host,) if to_host else ()
    return Task(
        context.member,
        (*own_names(context).program("switchover"), *candidate),
        description=f"switchover: {context.member.name} gives the lead to {to_host or 'another member'}",
        reason="the leader stops cleanly once all replicas have its WAL, and they elect a new one: nothing is lost",
        interruption="writes wait for about a second",
        pending=until_role_left(context.member, "leader"),
        timeout_s=240.0,
    )


def describe_switchover_cost(application: Context) -> str:
    """Return what a switchover costs an application without retry code."""
    if application.bindings_of(PooledSqlTerms):
        return "pooled queries wait for about a second, and none fails; direct connections are closed"
    return "a request that uses an open connection fails, unless the edge can repeat it; see `database_pooling`"


def rebuild(context: Context) -> tuple[str, ...]:
    """Return the command that makes Patroni clone a member again. It also starts Patroni, if that is stopped."""
    names = own_names(context)
    rebuild_argv = (*AS_POSTGRES, *names.program("rebuild"), "requested")
    # In the script, "$0" is the unit and "$@" is ``rebuild_argv``.
    return ("sh", "-c", '"$@" && systemctl start --no-block "$0"', names.unit, *rebuild_argv)


def reason_to_restart_leader_first(diffs: str) -> str:
    """Return why changed parameters require the leader to restart before its replicas, or "".

    ``diffs`` is the unified diff of the configuration files. See also `restart_in_order` in
    `service/dynamic_config.py`.
    """
    old_values = dict(re.findall(r'^- +"(\w+)": "?(\d+)', diffs, re.MULTILINE))
    new_values = dict(re.findall(r'^\+ +"(\w+)": "?(\d+)', diffs, re.MULTILINE))
    lowered_names = [
        name
        for name, default in STANDBY_LIMITS.items()
        if int(new_values.get(name, default)) < int(old_values.get(name, default))
    ]
    return f"PostgreSQL must lower {', '.join(lowered_names)} on the leader first" if lowered_names else ""


def search(context: Context, target: str) -> TargetSearch:
    """Return the command that looks up a recovery target, and the parser of its output.

    ``target`` is an ISO time, or one of the keywords defined in `core.contract.hooks.restore`.
    """
    hosts = (peer.name for peer in context.peers)
    return TargetSearch((*own_names(context).program("recovery_target"), target, *hosts), read_recovery_targets)


def read_recovery_targets(output: Output) -> tuple[RecoveryTarget, ...]:
    """Parse the output of `service/recovery_target.py`. Raises NoRecoveryTargetError."""
    if output.exit_code:
        raise NoRecoveryTargetError(output.stderr.strip() or "no recovery target was found")
    return tuple(_parse_recovery_target(record) for record in json.loads(output.stdout))


def _parse_recovery_target(record: dict[str, Any]) -> RecoveryTarget:
    target_time = datetime.fromisoformat(record["at"]) if record["at"] else None
    started_at = datetime.fromisoformat(record.get("until", record["since"])) if "host" in record else None
    timeline = ("--timeline", str(record["timeline"])) if record["timeline"] else ()
    target_args = () if record.get("given_up") else (*record["to"], *timeline)
    ids = {"restore_id": record["since"], "undone_id": record.get("undone_restore", "")}
    return RecoveryTarget(target_time, record["what"], started_at, json.dumps(record), target_args, **ids)


def restore(
    contexts: tuple[Context, ...], readings: Mapping[Member, Reading], target: RecoveryTarget
) -> tuple[Task, ...]:
    """Return a restore's tasks: stop every member (the leader last), and then restore one member.

    The others then follow the restored member. If possible, the restored member is not the former leader. In any case
    the former leader keeps its data until the restore has ended.
    """
    record = json.loads(target.engine_data) | ({"without_undo": True} if target.without_undo else {})
    hosts = [context.host.name for context in contexts]
    leadership = _current_leadership(contexts, readings)
    # If a restore was interrupted before all members had stopped, they may have elected a new leader, on a new
    # timeline. In that case the record is updated with the new leader, and the member to restore is chosen again.
    is_unfinished = not ("until" in record or record.get("leads") or record.get("given_up"))
    is_resumed = "former" in record
    if not is_resumed or (is_unfinished and leadership["former"]):
        record |= leadership | {"host": ""}
    if record.get("host") not in hosts:
        record["host"] = choose_first_restore_host(contexts, readings, record["former"])
    restored_context = next(context for context in contexts if context.host.name == record["host"])
    if record.get("given_up"):
        return (_undo_task(restored_context, record),)
    record["alone"] = len(restored_context.layer.hosts) == 1
    stop_order = sorted(contexts, key=lambda context: context.host.name == record["former"])
    hold_tasks = (_hold_task(context, record, is_resumed) for context in stop_order)
    return (*hold_tasks, _restore_task(restored_context, record, [context.member for context in contexts]))


def _current_leadership(contexts: Iterable[Context], readings: Mapping[Member, Reading]) -> dict[str, Any]:
    """Return the current leader and timeline, under the record's keys ``former`` and ``before``.

    If there is no leader, ``former`` is "". No leader is then reinstated when the restore is cancelled.
    """
    leaders = [context.host.name for context in contexts if readings[context.member].role == "leader"]
    newest_timeline = max(_timeline(reading) for reading in readings.values())
    return {"former": leaders[0] if leaders else "", "before": newest_timeline}


def _timeline(reading: Reading) -> int:
    return int(reading.facts.get("timeline", 0))


def _has_restored_leader(readings: Mapping[Member, Reading], old_timeline: int) -> bool:
    """Return whether a member leads with the restored data, that is, on a newer timeline."""
    return any(reading.role == "leader" and _timeline(reading) > old_timeline for reading in readings.values())


def _hold_task(context: Context, record: Mapping[str, Any], is_resumed: bool) -> Task:
    """Return the task that stops a member, and keeps it stopped during the restore."""
    member = context.member
    is_former_leader = context.host.name == record["former"]
    # A member reports "held" once it has stopped, and "archived" once it has also tried to archive its last WAL. Only
    # a leader archives WAL, so only the former leader must reach "archived". If no leader is known, all must.
    done_fact = "archived" if is_former_leader or not record["former"] else "held"

    def pending(readings: Mapping[Member, Reading]) -> list[Member]:
        # If this restore was interrupted and is now resumed, a leader on a newer timeline has the restored data. In a
        # restore that has only just begun, a newer timeline can only come from a failover.
        is_restored = is_resumed and _has_restored_leader(readings, record["before"])
        return [] if done_fact in readings[member].facts or is_restored else [member]

    return Task(
        member,
        (*own_names(context).program("restore"), "hold", json.dumps(record)),
        description=f"{member.name} stops" + (" last" if is_former_leader else ""),
        reason="no client may read or write data that is about to be replaced",
        interruption="the database is unavailable until it is restored" if is_former_leader else "",
        pending=pending,
        timeout_s=HOLD_TIMEOUT_S,
    )


def _restore_task(context: Context, record: Mapping[str, Any], members: list[Member]) -> Task:
    interruption = "writes wait up to a minute for a replica to receive the restored data"
    return Task(
        context.member,
        (*own_names(context).program("restore"), "restore", json.dumps(record)),
        description=f"{context.member.name} is restored to the recovery target and becomes the leader",
        reason="only changed files are copied, then WAL is replayed; if that fails, the former leader leads again",
        interruption="" if record["alone"] else interruption,
        pending=_pending_until_restored(members, record["before"]),
        timeout_s=DATA_TIMEOUT_S,
    )


def _pending_until_restored(members: list[Member], old_timeline: int) -> Pending:
    """Return a function that lists the members that are not on a newer timeline yet.

    A member that is being rebuilt counts as done, because a rebuild can take hours.
    """

    def pending(readings: Mapping[Member, Reading]) -> list[Member]:
        member_readings = {member: readings[member] for member in members}
        if not _has_restored_leader(member_readings, old_timeline):
            return list(members)
        return [
            member
            for member, reading in member_readings.items()
            if not reading.is_full_copy and not (reading.role and _timeline(reading) > old_timeline)
        ]

    return pending


def _undo_task(context: Context, record: Mapping[str, Any]) -> Task:
    def pending(readings: Mapping[Member, Reading]) -> list[Member]:
        if not record["former"]:
            peers = (member for member in readings if member.component == context.member.component)
            return [member for member in peers if "held" in readings[member].facts]
        return [] if any(reading.role == "leader" for reading in readings.values()) else [context.member]

    if record["former"]:
        reason = f"{record['former']} still has all its data, and leads again"
    else:
        reason = "the members start again with the data that they had"
    return Task(
        context.member,
        (*own_names(context).program("restore"), "undo", json.dumps(record)),
        description="the unfinished restore is cancelled",
        reason=reason,
        interruption="",
        pending=pending,
        timeout_s=HOLD_TIMEOUT_S,
    )


def has_database(context: Context, name: str) -> tuple[str, ...]:
    """Return the command that succeeds if a database exists. A restore then puts the old one beside it."""
    names = own_names(context)
    return (*AS_POSTGRES, f"{names.bin_dir}/psql", "-X", f"--port={names.port}", f"--dbname={name}", "--command=")


def survive(context: Context) -> Survival:
    """Return the commands that let the last remaining member continue alone. See `service/survivor.py`."""
    program = own_names(context).program("survivor")
    return Survival((*program, "assess"), (*program, "detach"))

"""Point-in-time recovery of the whole database: find the recovery target, and plan the members' tasks.

A ``job`` is a `Restore` of `service/state.py` as JSON data. This module uses these keys:

- "since": the time at which the restore was planned, which is also its id. "until": the time at which it finished.
- "goal", "at", "what": the recovery target, its time, and its description.
- "host": the host that restores the data. "former": the host that stops last.
- "left": the cluster UUID of the data that the restore replaces.
- "given_up": the operator has asked for a rollback.
"""

import json
from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any

from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.restore import NoRecoveryTargetError, RecoveryTarget, TargetSearch
from holdfast.core.contract.hooks.survivor import Survival
from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import Output, Reading
from holdfast.core.contract.task import Task
from holdfast.core.contract.thresholds import DATA_TIMEOUT_S
from holdfast.core.contract.warnings import Code
from holdfast.engines.database.mariadb.names import own_names
from holdfast.engines.database.mariadb.spec import is_arbitrator
from holdfast.engines.database.rules import choose_first_restore_host

# `HOLD_TIMEOUT_S` must be longer than the limit for stopping a member (`STOP_TIMEOUT_S` in `service/restore.py`).
HOLD_TIMEOUT_S, FINISH_TIMEOUT_S = 900.0, 1200.0
# Phases of a restore, as the restoring member reports them. In the phase `RESTORING` all members are on *hold*: they
# stop, and do not start again until the restored data is in place.
RESTORING, RESTORED, DONE = "restores", "restored", "done"


def search(context: Context, request: str) -> TargetSearch:
    """Return the search for a recovery target. ``request`` is an ISO time, or a keyword of `hooks.restore`."""
    return TargetSearch(own_names(context).tool_argv("recovery_target", request), read_recovery_targets)


def read_recovery_targets(output: Output) -> tuple[RecoveryTarget, ...]:
    """Parse the output of `service/recovery_target.py`. Raises NoRecoveryTargetError."""
    if output.exit_code:
        raise NoRecoveryTargetError(
            output.stderr.strip() or "no recovery target was found; check holdfast plan for unapplied changes"
        )
    return tuple(_to_recovery_target(job) for job in json.loads(output.stdout))


def _to_recovery_target(job: dict[str, Any]) -> RecoveryTarget:
    started_at = datetime.fromtimestamp(float(job.get("until", job["since"])), UTC) if job["phase"] else None
    target_time = datetime.fromtimestamp(job["at"], UTC) if job["at"] else None
    target_arguments = () if job.get("given_up") else (json.dumps(job["goal"]),)
    ids = {"restore_id": job["since"], "undone_id": job.get("undone_restore", "")}
    return RecoveryTarget(target_time, job["what"], started_at, json.dumps(job), target_arguments, **ids)


def restore(
    contexts: tuple[Context, ...], readings: Mapping[Member, Reading], target: RecoveryTarget
) -> tuple[Task, ...]:
    """Return the tasks of a restore.

    One member restores the data while the cluster runs. Then all members stop, the writer last. Finally they
    start again with the restored data.
    """
    contexts = tuple(context for context in contexts if not is_arbitrator(context))
    job = json.loads(target.engine_data)
    writer = next((context.host.name for context in contexts if readings[context.member].role == "writer"), "")
    job = {"host": choose_first_restore_host(contexts, readings, writer)} | job
    restorer = next((context for context in contexts if context.host.name == job["host"]), contexts[0])
    if job.get("given_up"):
        return (_undo_task(restorer, job),)
    last_host = _find_last_to_stop({context.host.name: readings[context.member] for context in contexts}, job)
    # The host that stops last archives its binlog. If an interrupted attempt chose another host, both do so: either
    # may have the last commit, and after a power cut their positions are unknown.
    archiving_hosts = {last_host, job.get("former")}
    job["former"] = last_host
    # The restoring member stops first, and ``last_host`` stops last.
    stop_order = sorted(contexts, key=lambda context: (context is not restorer, context.host.name == last_host))
    jobs_by_host = {host: job | {"former": host} for host in archiving_hosts}
    hold_tasks = (_hold_task(context, restorer, jobs_by_host.get(context.host.name, job)) for context in stop_order)
    return (_prepare_task(restorer, job), *hold_tasks, _finish_task(restorer, job, contexts))


def _find_last_to_stop(readings: Mapping[str, Reading], job: Mapping[str, Any]) -> str:
    """Return the host that must stop last, so that its binlog has the last commit.

    The choice may change when a restore is resumed.
    """
    if serving_hosts := [name for name, reading in readings.items() if reading.role]:
        # The restoring host stops first, so prefer any other serving host, ideally the writer.
        return max(serving_hosts, key=lambda name: (name != job["host"], readings[name].role == "writer"))
    # No member serves, so compare the positions of those that still have the old data.
    positions = {
        name: int(reading.facts["position"])
        for name, reading in readings.items()
        if reading.facts.get("history") == job["left"]
    }
    earlier_choice: str = job.get("former", "")
    return max(positions, key=lambda name: (positions[name], name == earlier_choice), default=earlier_choice)


def _read_phase(reading: Reading, job: Mapping[str, Any]) -> str:
    """Return the phase of this restore on the restoring host, or "" if it has not begun there."""
    restore_id, _, phase = reading.facts.get("restore", "").partition(" ")
    return phase if restore_id == job["since"] else ""


def _prepare_task(restorer: Context, job: Mapping[str, Any]) -> Task:
    def pending(readings: Mapping[Member, Reading]) -> list[Member]:
        return [] if _read_phase(readings[restorer.member], job) else [restorer.member]

    return Task(
        restorer.member,
        own_names(restorer).tool_argv("restore", "prepare", json.dumps(job)),
        description=f"{restorer.member.name} restores the backups into a separate copy of the database",
        reason="the database keeps running; if this fails, nothing has changed",
        interruption="",
        pending=pending,
        timeout_s=DATA_TIMEOUT_S,
        only_prepares=True,
    )


def _hold_task(context: Context, restorer: Context, job: Mapping[str, Any]) -> Task:
    is_last = context.host.name == job["former"]

    def pending(readings: Mapping[Member, Reading]) -> list[Member]:
        phase, reading = _read_phase(readings[restorer.member], job), readings[context.member]
        # The member that stops last must also have archived its binlog, which a power cut may have prevented. Its
        # fact "handed_over" names the last restore for which it did so, and job["since"] identifies this restore. A
        # host that is down has no facts, and is not waited for.
        must_archive = is_last and reading.facts.get("handed_over", job["since"]) != job["since"]
        # The fact "server" is set if the server was stopped by hand. The task must still run: it starts the
        # server again, because the restoring member cannot bootstrap until every member has answered.
        is_waiting = not (reading.role or reading.timed_out or reading.facts.get("server"))
        is_held = phase == RESTORING and is_waiting and not must_archive
        return [] if is_held or phase in (RESTORED, DONE) else [context.member]

    return Task(
        context.member,
        own_names(context).tool_argv("restore", "hold", json.dumps(job)),
        description=f"{context.member.name} stops" + (" last" if is_last else ""),
        reason="no client may read or write data that is about to be replaced",
        interruption="the database is unavailable until it is restored" if is_last else "",
        pending=pending,
        timeout_s=HOLD_TIMEOUT_S,
    )


def _finish_task(restorer: Context, job: Mapping[str, Any], contexts: tuple[Context, ...]) -> Task:
    def pending(readings: Mapping[Member, Reading]) -> list[Member]:
        if _read_phase(readings[restorer.member], job) != DONE:
            return [restorer.member]
        # A state transfer may take hours, so wait for it only while no writes are possible without it.
        waits_for_copy = Code.WRITES_REFUSED in readings[restorer.member].warnings
        absent = [context.member for context in contexts if not readings[context.member].role]
        return [member for member in absent if waits_for_copy or not readings[member].is_full_copy]

    return Task(
        restorer.member,
        own_names(restorer).tool_argv("restore", "finish", json.dumps(job)),
        description=(
            f"{restorer.member.name} starts the cluster with the restored data; the others get a copy from it"
        ),
        reason="the other members' previous data is obsolete from then on",
        interruption="",
        pending=pending,
        timeout_s=FINISH_TIMEOUT_S,
    )


def _undo_task(restorer: Context, job: Mapping[str, Any]) -> Task:
    def pending(readings: Mapping[Member, Reading]) -> list[Member]:
        reading = readings[restorer.member]
        return [restorer.member] if reading.timed_out or _read_phase(reading, job) not in ("", DONE) else []

    return Task(
        restorer.member,
        own_names(restorer).tool_argv("restore", "undo", json.dumps(job)),
        description="the unfinished restore is rolled back",
        reason="the cluster continues with its previous data",
        interruption="",
        pending=pending,
        timeout_s=HOLD_TIMEOUT_S,
    )


def has_database(context: Context, name: str) -> tuple[str, ...]:
    """Return the command that succeeds if an application's database has tables. A restore then refuses it."""
    client = own_names(context).client_argv("mariadb", "--batch", f"--database={name}", "--execute=SHOW TABLES")
    return ("sh", "-c", '"$@" | grep -q .', "-", *client)


def survive(context: Context) -> Survival:
    """Return the commands that let the last remaining member continue alone (`service/survivor.py`)."""
    names = own_names(context)
    return Survival(names.tool_argv("survivor", "assess"), names.tool_argv("survivor", "detach"))

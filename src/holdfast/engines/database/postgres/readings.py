"""Interpret the answer of the PostgreSQL probe."""

from collections.abc import Iterator, Mapping
from typing import Any

from holdfast.common.progress import Progress
from holdfast.core.contract.hooks.limits import warn_of_limits
from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import APPLY_REMEDY, Answer, Reading, State
from holdfast.core.contract.warnings import Code, CodedWarning, by_code

_MIB = 1024 * 1024
_LAG_LIMIT_BYTES = 64 * _MIB
_UNPATCHED_PREFIX = "one of Holdfast's patches is incompatible with this version of Patroni, so "
_UNLOGGED_MESSAGE = (
    "unlogged tables are on no replica and in no backup, and a switchover empties them. Find them with "
    "SELECT relname FROM pg_class WHERE relpersistence = 'u', and protect them with ALTER TABLE … SET LOGGED"
)
_CORRUPT_MESSAGE = "its data is corrupt: a page failed its checksum"
_STARTING_STATES = frozenset(
    {"starting", "restarting", "initializing new cluster", "running custom bootstrap script"}
)


def read_postgres(
    answer: Answer,
    patronictl: str = "patronictl",
    rebuild_command: str = "holdfast host replace",
    is_only_member: bool = False,
) -> Reading:
    """Interpret the status of the member and of the cluster, and the details that `service/probe.py` collects.

    - ``patronictl``, ``rebuild_command``: the commands that a remedy tells the operator to run.
    - ``is_only_member``: the database has one member, which therefore cannot be rebuilt. Corruption is then only a
      warning. Otherwise `holdfast apply` would wait in vain for the member to become healthy.
    """
    if "held" in answer:
        return _held_reading(answer)
    if "error" in answer:
        return Reading(State.DOWN, reason=f"Patroni does not answer: {answer['error']}")
    status, cluster, details = answer["status"], answer["cluster"], answer["details"]
    if copy_progress := _describe_data_copy(status, details):
        return Reading(State.STARTING, reason=copy_progress, facts=_facts(status, cluster), is_full_copy=True)
    health_details = (details | {"is_corrupt": False}) if is_only_member else details
    state, reason = _determine_state(status, cluster, health_details)
    # "limits" says how close ID columns are to overflowing. That is the same on all members, so only the leader
    # reports it.
    usage = _usage_facts(details) | (details.get("limits", {}) if _role(status) == "leader" else {})
    return Reading(
        state,
        _role(status),
        reason,
        _facts(status, cluster) | usage,
        warnings=by_code((*_warnings(status, details), *warn_of_limits(usage))),
        remedy=_remedy(status, details, patronictl, rebuild_command) if reason else "",
        progress=_progress(status, cluster),
    )


def _progress(status: Mapping[str, Any], cluster: Mapping[str, Any]) -> Progress | None:
    """Return a member's progress in receiving and replaying WAL; None if it is not far behind.

    Crash recovery and a rewind report no position. An empty `Progress` is returned for them, which tells the caller
    to judge the progress by disk traffic instead.
    """
    if not _role(status):
        return Progress()
    if (lag := _lag_bytes(status, cluster) or 0) <= _LAG_LIMIT_BYTES:
        return None
    positions = status.get("xlog", {})
    received_bytes = positions.get("received_location") or 0
    replayed_bytes = positions.get("replayed_location") or 0
    return Progress(done_bytes=max(received_bytes, replayed_bytes), remaining=lag)


def _warnings(status: Mapping[str, Any], details: Mapping[str, Any]) -> Iterator[CodedWarning]:
    yield from ((Code.ENGINE_PATCH_SKIPPED, _UNPATCHED_PREFIX + effect) for effect in details.get("unpatched", ()))
    if details.get("is_corrupt"):
        yield Code.DATA_CORRUPT, _CORRUPT_MESSAGE
    if folder := details.get("quarantine"):
        yield (
            Code.DATA_QUARANTINED,
            f"its data from before a rebuild is in {folder}: delete that folder to free space",
        )
    changed_settings = [*details.get("drift of unsafe", ()), *details.get("drift of settings", ())]
    if edited_keys := details.get("edited"):
        changed_settings.append(f"Patroni's configuration differs in {', '.join(edited_keys)}")
    for code, changes in (
        (Code.SETTINGS_DRIFT, changed_settings),
        (Code.ACCOUNTS_DRIFT, details.get("drift of accounts")),
    ):
        if changes:
            yield code, f"the server differs from the cluster file: {'; '.join(changes)}. Run {APPLY_REMEDY}"
    if details.get("has_unlogged") and _role(status) == "leader":
        yield Code.TABLE_UNLOGGED, _UNLOGGED_MESSAGE
    if names := ", ".join(details.get("unavailable", ())):
        remedy = "add the extension to `extensions` in the cluster file and run holdfast apply, or drop the extension"
        yield Code.EXTENSION_MISSING, f"a database uses {names}, for which this host has no package: {remedy}"


def _held_reading(answer: Mapping[str, Any]) -> Reading:
    """Return the reading of a member that has stopped for a restore."""
    restore, archive_error = answer["held"], answer.get("unarchived")
    awaited_event = (
        f"{restore['leads']} leads" if restore["leads"] else f"the database is restored on {restore['host']}"
    )
    remedy = (
        "if the restore was interrupted, resume it with holdfast restore (you may choose a different --to), "
        "or cancel it with holdfast restore --undo"
    )
    # The restore waits until this member reports "archived", so that key is set even if archiving has failed.
    # Otherwise damaged data could block the very restore that is meant to repair it.
    facts = {"held": restore["host"]}
    if answer.get("archived"):
        facts["archived"] = "not all WAL" if archive_error else "all WAL"
    unarchived_text = f"; its last WAL is not archived: {archive_error}" if archive_error else ""
    return Reading(State.DOWN, reason=f"stopped until {awaited_event}{unarchived_text}", facts=facts, remedy=remedy)


def _remedy(status: Mapping[str, Any], details: Mapping[str, Any], patronictl: str, rebuild_command: str) -> str:
    """Return the remedy for the most important problem of a member; "" if there is none to suggest."""
    if status.get("pause"):
        return f"on that host, as root: {patronictl} resume"
    if details.get("is_corrupt"):
        return f"{rebuild_command} copies the data from a healthy member; if there is none, run holdfast restore"
    if status.get("pending_restart") or details.get("drift of unsafe"):
        return APPLY_REMEDY
    if details.get("lacks_safety_patch"):
        return "go back to the previous version of Patroni, or update Holdfast and apply"
    # "pid" is the session whose transaction blocks the replay of WAL.
    if pid := details.get("pid"):
        return f"wait for that transaction, or end it by running select pg_terminate_backend({pid}) on that replica"
    if _role(status) == "replica" and status.get("replication_state") != "streaming":
        return "it should recover or rebuild itself; if not, see journalctl -u 'patroni*' -u 'postgres-upkeep*'"
    return ""


def _role(status: Mapping[str, Any]) -> str:
    if status["state"] not in ("running", "streaming", "in archive recovery"):
        return ""
    if status.get("role") in ("primary", "master"):
        return "leader"
    if status.get("role") == "standby_leader":
        return "standby leader"
    return "sync standby" if status.get("sync_standby") or status.get("quorum_standby") else "replica"


def _describe_data_copy(status: Mapping[str, Any], details: Mapping[str, Any]) -> str:
    """Describe the restore or copy that is filling a member's data directory; "" if there is none."""
    if "restored_kb" in details:
        return f"is being restored from the backups: {details['restored_kb'] // 1024} MiB so far"
    if "copied_kb" in details and _role(status) != "leader" and status.get("replication_state") != "streaming":
        progress = f"{details['copied_kb'] // 1024} MiB so far"
        return f"is being rebuilt from the leader, as {details['copied_because']}: {progress}"
    return "is being copied from the leader" if status["state"] == "creating replica" else ""


def _determine_state(
    status: Mapping[str, Any], cluster: Mapping[str, Any], details: Mapping[str, Any]
) -> tuple[State, str]:
    if reason := details.get("waits_for_backups"):
        return State.DOWN, f"has no data yet: {reason}"
    if status["state"] in _STARTING_STATES:
        return State.STARTING, f"PostgreSQL is {status['state']}"
    if not _role(status):
        return State.DOWN, f"PostgreSQL: {status['state']}"
    problems = [problem for problem in _list_problems(status, cluster, details) if problem]
    return (State.DEGRADED, "; ".join(problems)) if problems else (State.OK, "")


def _list_problems(
    status: Mapping[str, Any], cluster: Mapping[str, Any], details: Mapping[str, Any]
) -> tuple[str, ...]:
    unsafe_settings = ", ".join(details.get("drift of unsafe", ()))
    return (
        _CORRUPT_MESSAGE if details.get("is_corrupt") else "",
        f"data is at risk: {unsafe_settings}" if unsafe_settings else "",
        "Patroni runs without a patch that protects data" if details.get("lacks_safety_patch") else "",
        "paused: automatic failover is switched off" if status.get("pause") else "",
        "the cluster has no leader" if status.get("cluster_unlocked") else "",
        "the dcs is lost, the leader continues in failsafe mode" if status.get("failsafe_mode_is_active") else "",
        "" if _role(status) == "leader" else _replication_problem(status, cluster),
        _describe_blocked_replay(details) if "replay_waits" in details else "",
        f"waits for a restart: {_restart_reason(status)}" if status.get("pending_restart") else "",
    )


def _replication_problem(status: Mapping[str, Any], cluster: Mapping[str, Any]) -> str:
    state = status.get("replication_state")
    if state != "streaming":
        return f"does not stream from the leader: {state or 'no connection'}"
    # After a start, a replica begins to stream before it has published its position.
    if _find_own_entry(status, cluster).get("lag") == "unknown":
        return "its replication lag is not known yet"
    lag = _lag_bytes(status, cluster)
    return f"{lag // _MIB} MiB behind the leader" if lag is not None and lag > _LAG_LIMIT_BYTES else ""


def _describe_blocked_replay(details: Mapping[str, Any]) -> str:
    """Describe what blocks a replica's replay, and since when."""
    if details["replay_waits"] == "RecoveryPause":
        return "replay was paused manually (select pg_wal_replay_resume() resumes it)"
    if not details.get("pid"):
        return "replay waits for a local session that reads data changed by the leader"
    session = f"{details['user']} ({details['application'] or 'no name'}, from {details['client'] or 'this host'})"
    return f"replay waits for a transaction of {session}, open since {details['since']} UTC, process {details['pid']}"


def _restart_reason(status: Mapping[str, Any]) -> str:
    reason = status.get("pending_restart_reason")
    return ", ".join(sorted(reason)) if isinstance(reason, dict) and reason else "changed parameters"


def _find_own_entry(status: Mapping[str, Any], cluster: Mapping[str, Any]) -> Mapping[str, Any]:
    name = status.get("patroni", {}).get("name")
    return next((member for member in cluster.get("members", ()) if member.get("name") == name), {})


def _lag_bytes(status: Mapping[str, Any], cluster: Mapping[str, Any]) -> int | None:
    lag = _find_own_entry(status, cluster).get("lag")
    return lag if isinstance(lag, int) else None


def _facts(status: Mapping[str, Any], cluster: Mapping[str, Any]) -> dict[str, str]:
    leader = next((member["name"] for member in cluster.get("members", ()) if member.get("role") == "leader"), None)
    values = {
        "timeline": status.get("timeline"),
        "lag_bytes": _lag_bytes(status, cluster),
        "server_version": status.get("server_version"),
        "postgres_started": status.get("postmaster_start_time"),
        "follows": leader if _role(status) != "leader" else None,
        "streaming_replicas": _count_streaming(status) if _role(status) == "leader" else None,
    }
    return {key: str(value) for key, value in values.items() if value is not None}


def _usage_facts(details: Mapping[str, Any]) -> dict[str, str]:
    """Return one fact for each limited resource, such as transaction IDs: the fraction of it that is used."""
    return {f"share of {name}": f"{max(0.0, share):.6f}" for name, share in details.get("shares", {}).items()}


def _count_streaming(status: Mapping[str, Any]) -> int:
    return sum(replica.get("state") == "streaming" for replica in status.get("replication", ()))


def violations(readings: Mapping[Member, Reading]) -> tuple[str, ...]:
    """Return a message if several members accept writes. One of them will lose acknowledged writes."""
    leaders = [(member, reading) for member, reading in sorted(readings.items()) if reading.role == "leader"]
    if len(leaders) < 2:
        return ()
    names = " and ".join(
        f"{member.name} (timeline {reading.facts.get('timeline', '?')})" for member, reading in leaders
    )
    return (f"two database leaders: {names}",)

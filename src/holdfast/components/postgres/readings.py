"""What the answers of its probes mean."""

from collections.abc import Iterator, Mapping
from typing import Any

from holdfast.model.probes import APPLY, Output, Reading, State, object_in
from holdfast.model.progress import Progress
from holdfast.model.warnings import Code, Warned, by_code

_LAG_LIMIT_BYTES = 64 * 1024 * 1024
_UNPATCHED = "one of Holdfast's patches does not fit this version of Patroni, so "
_UNLOGGED = (
    "unlogged tables are on no replica and in no backup, and a switchover empties them; SELECT relname FROM pg_class "
    "WHERE relpersistence = 'u' finds them, and ALTER TABLE … SET LOGGED keeps their rows"
)
_CORRUPT = "its data is corrupt: a page failed its checksum"
_STARTING = frozenset({"starting", "restarting", "initializing new cluster", "running custom bootstrap script"})


def read_postgres(
    output: Output, patronictl: str = "patronictl", rebuild: str = "holdfast replace", is_alone: bool = False
) -> Reading:
    """Read the answers, one JSON object a line: the member, the cluster, what is in the way (if anything is).

    ``patronictl``: how operators call it. ``rebuild``: the command that rebuilds this member. ``is_alone``: it
    cannot be rebuilt, so corruption is only a warning, for which no health gate waits.
    """
    answers = [object_in(line) for line in output.stdout.splitlines() if line.strip()]
    if answers and "held" in answers[0]:
        return _held(answers[0])
    if not answers or "state" not in answers[0]:
        return Reading(State.DOWN, reason=f"Patroni {output.silence}")
    own, cluster = (*answers, {})[:2]
    hindrance = {key: value for each in answers[2:] for key, value in each.items()}
    if filling := _filling(own, hindrance):
        return Reading(State.STARTING, reason=filling, facts=_facts(own, cluster), lasting=True)
    state, reason = _judge(own, cluster, hindrance | {"is_corrupt": False} if is_alone else hindrance)
    return Reading(
        state,
        _role(own),
        reason,
        _facts(own, cluster) | _shares(hindrance),
        warnings=by_code(_warnings(own, hindrance)),
        remedy=_remedy(own, hindrance, patronictl, rebuild) if reason else "",
        progress=_progress(own, cluster),
    )


def _progress(own: Mapping[str, Any], cluster: Mapping[str, Any]) -> Progress | None:
    """Return how far a member is with its WAL. Crash recovery and rewind tell nothing: the disk shows those."""
    if not _role(own):
        return Progress()
    if (lag := _lag(own, cluster) or 0) <= _LAG_LIMIT_BYTES:
        return None
    positions = own.get("xlog", {})
    return Progress(max(positions.get("received_location") or 0, positions.get("replayed_location") or 0), lag)


def _warnings(own: Mapping[str, Any], hindrance: Mapping[str, Any]) -> Iterator[Warned]:
    yield from ((Code.ENGINE_PATCH_SKIPPED, _UNPATCHED + each) for each in hindrance.get("unpatched", ()))
    if hindrance.get("is_corrupt"):
        yield Code.DATA_CORRUPT, _CORRUPT
    if folder := hindrance.get("quarantine"):
        yield Code.DATA_QUARANTINED, f"its data from before a rebuild is in {folder}: delete that to free the space"
    settings = [*hindrance.get("drift of unsafe", ()), *hindrance.get("drift of settings", ())]
    if edited := hindrance.get("edited"):
        settings.append(f"Patroni's configuration differs in {', '.join(edited)}")
    for code, changes in ((Code.SETTINGS_DRIFT, settings), (Code.ACCOUNTS_DRIFT, hindrance.get("drift of accounts"))):
        if changes:
            yield code, f"not as in the cluster file: {'; '.join(changes)}. Run {APPLY}"
    if hindrance.get("has_unlogged") and _role(own) == "leader":
        yield Code.TABLE_UNLOGGED, _UNLOGGED
    if names := ", ".join(hindrance.get("unavailable", ())):
        cure = "add it to extensions in the cluster file and apply, or drop it"
        yield Code.EXTENSION_MISSING, f"a database uses {names}, for which this host has no package: {cure}"


def _held(answer: Mapping[str, Any]) -> Reading:
    """Say for what a member waits that has stopped for a restore."""
    note, why = answer["held"], answer.get("unarchived")
    until = f"{note['leads']} leads" if note["leads"] else f"the database is restored on {note['host']}"
    remedy = "if the restore was interrupted: holdfast restore resumes it, also with another --to; --undo cancels it"
    # The restore goes on once archiving was tried, whatever came of it: the data may be what is damaged.
    archived = {"archived": "not all WAL" if why else "all WAL"} if answer.get("archived") else {}
    facts = {"held": note["host"]} | archived
    lacking = f"; its last WAL is not archived: {why}" if why else ""
    return Reading(State.DOWN, reason=f"stopped until {until}{lacking}", facts=facts, remedy=remedy)


def _remedy(own: Mapping[str, Any], hindrance: Mapping[str, Any], patronictl: str, rebuild: str) -> str:
    """Say what helps, where the machine's difference from the design is not the cause."""
    if own.get("pause"):
        return f"holdfast exec HOST -- {patronictl} resume, with any database host that is up"
    if hindrance.get("is_corrupt"):
        return f"{rebuild} copies it from a sound member; if there is none, holdfast restore"
    if own.get("pending_restart") or hindrance.get("drift of unsafe"):
        return APPLY
    if hindrance.get("lacks_safety_patch"):
        return "go back to the previous version of Patroni, or update Holdfast and apply"
    if pid := hindrance.get("pid"):
        return f"replay goes on when that transaction ends; on that host, select pg_terminate_backend({pid}) ends it"
    if _role(own) == "replica" and own.get("replication_state") != "streaming":
        return "it recovers by itself, or is rebuilt; if not, journalctl -u 'patroni*' -u 'postgres-upkeep*' says why"
    return ""


def _role(own: Mapping[str, Any]) -> str:
    if own["state"] not in ("running", "streaming", "in archive recovery"):
        return ""
    if own.get("role") in ("primary", "master"):
        return "leader"
    if own.get("role") == "standby_leader":
        return "standby leader"
    return "sync standby" if own.get("sync_standby") or own.get("quorum_standby") else "replica"


def _filling(own: Mapping[str, Any], hindrance: Mapping[str, Any]) -> str:
    """Say how a member gets all of its data, and how far it is; "" when it has them."""
    if "restored_kb" in hindrance:
        return f"is restored from the backups: {hindrance['restored_kb'] // 1024} MiB so far"
    if "copied_kb" in hindrance and _role(own) != "leader" and own.get("replication_state") != "streaming":
        so_far = f"{hindrance['copied_kb'] // 1024} MiB so far"
        return f"is being rebuilt from the leader, as {hindrance['copied_because']}: {so_far}"
    return "is copied from the leader" if own["state"] == "creating replica" else ""


def _judge(own: Mapping[str, Any], cluster: Mapping[str, Any], hindrance: Mapping[str, Any]) -> tuple[State, str]:
    if why := hindrance.get("waits_for_backups"):
        return State.DOWN, f"has no data yet: {why}"
    if own["state"] in _STARTING:
        return State.STARTING, f"PostgreSQL is {own['state']}"
    if not _role(own):
        return State.DOWN, f"PostgreSQL: {own['state']}"
    wrong = [sentence for sentence in _complaints(own, cluster, hindrance) if sentence]
    return (State.DEGRADED, "; ".join(wrong)) if wrong else (State.OK, "")


def _complaints(own: Mapping[str, Any], cluster: Mapping[str, Any], hindrance: Mapping[str, Any]) -> tuple[str, ...]:
    unsafe = ", ".join(hindrance.get("drift of unsafe", ()))
    return (
        _CORRUPT if hindrance.get("is_corrupt") else "",
        f"data is at risk: {unsafe}" if unsafe else "",
        "Patroni runs without a patch that protects data" if hindrance.get("lacks_safety_patch") else "",
        "paused: automatic failover is switched off" if own.get("pause") else "",
        "the cluster has no leader" if own.get("cluster_unlocked") else "",
        "the dcs is lost, the leader goes on by failsafe" if own.get("failsafe_mode_is_active") else "",
        "" if _role(own) == "leader" else _following(own, cluster),
        _held_up(hindrance) if "replay_waits" in hindrance else "",
        f"waits for a restart: {_restart_reason(own)}" if own.get("pending_restart") else "",
    )


def _following(own: Mapping[str, Any], cluster: Mapping[str, Any]) -> str:
    state = own.get("replication_state")
    if state != "streaming":
        return f"does not stream from the leader: {state or 'no connection'}"
    lag = _lag(own, cluster)
    return f"{lag // 1048576} MiB behind the leader" if lag is not None and lag > _LAG_LIMIT_BYTES else ""


def _held_up(hindrance: Mapping[str, Any]) -> str:
    """Say who keeps a replica from replaying the leader's changes, and since when."""
    if hindrance["replay_waits"] == "RecoveryPause":
        return "replay was paused by somebody (select pg_wal_replay_resume())"
    if not hindrance.get("pid"):
        return "replay waits for a session here that reads what the leader has changed"
    who = f"{hindrance['user']} ({hindrance['application'] or 'no name'}, from {hindrance['client'] or 'this host'})"
    return f"replay waits for a transaction of {who}, open since {hindrance['since']} UTC, process {hindrance['pid']}"


def _restart_reason(own: Mapping[str, Any]) -> str:
    reason = own.get("pending_restart_reason")
    return ", ".join(sorted(reason)) if isinstance(reason, dict) and reason else "changed parameters"


def _own_entry(own: Mapping[str, Any], cluster: Mapping[str, Any]) -> Mapping[str, Any]:
    name = own.get("patroni", {}).get("name")
    return next((each for each in cluster.get("members", ()) if each.get("name") == name), {})


def _lag(own: Mapping[str, Any], cluster: Mapping[str, Any]) -> int | None:
    found = _own_entry(own, cluster).get("lag")
    return found if isinstance(found, int) else None


def _facts(own: Mapping[str, Any], cluster: Mapping[str, Any]) -> dict[str, str]:
    leader = next((each["name"] for each in cluster.get("members", ()) if each.get("role") == "leader"), None)
    found = {
        "timeline": own.get("timeline"),
        "lag_bytes": _lag(own, cluster),
        "server_version": own.get("server_version"),
        "postgres_started": own.get("postmaster_start_time"),
        "follows": leader if _role(own) != "leader" else None,
        "streaming_replicas": _streaming(own) if _role(own) == "leader" else None,
    }
    return {key: str(each) for key, each in found.items() if each is not None}


def _shares(hindrance: Mapping[str, Any]) -> dict[str, str]:
    """Return how much is used of what can run out."""
    return {f"share of {name}": f"{max(0.0, share):.6f}" for name, share in hindrance.get("shares", {}).items()}


def _streaming(own: Mapping[str, Any]) -> int:
    return sum(each.get("state") == "streaming" for each in own.get("replication", ()))

"""Interpret the answers of etcd's probes."""

from collections.abc import Mapping
from typing import Any

from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import Answer, Output, Reading, State, parse_json_object
from holdfast.core.contract.warnings import Code

QUOTA_BYTES = 2 * 1024**3
_DEFRAG_REMEDY = "on that host, as root: etcdctl defrag --cluster, then etcdctl alarm disarm"


def read_etcd(answer: Answer) -> Reading:
    """Parse the health and status responses."""
    if "error" in answer:
        return Reading(State.DOWN, reason=f"does not answer: {answer['error']}")
    health, status = parse_json_object(answer["health"]), parse_json_object(answer["status"])
    role = _parse_role(status)
    facts = _parse_facts(status)
    if status.get("isLearner"):
        return Reading(State.STARTING, "learner", "has no vote until it has caught up", facts)
    # During an alarm etcd calls itself unhealthy, although it has a quorum.
    if health.get("reason") == "ALARM NOSPACE":
        reason = "the store is full, and refuses every write (alarm NOSPACE)"
        return Reading(State.DOWN, role, reason, facts, remedy=_DEFRAG_REMEDY)
    if health.get("reason") == "ALARM CORRUPT":
        return Reading(State.DOWN, role, "a member's data is damaged (alarm CORRUPT)", facts)
    if health.get("health") != "true":
        return Reading(State.DOWN, role, f"no quorum: {health.get('reason') or 'no leader answers'}", facts)
    if errors := status.get("errors"):
        return Reading(State.DEGRADED, role, f"alarm: {', '.join(errors)}", facts, remedy=_DEFRAG_REMEDY)
    if int(facts.get("db_bytes", "0")) > 0.8 * QUOTA_BYTES:
        return Reading(State.DEGRADED, role, "the store is over 80 % of its quota", facts, remedy=_DEFRAG_REMEDY)
    return Reading(State.OK, role, facts=facts)


def read_broker(output: Output) -> Reading:
    """Warn if the lock broker is down.

    The state stays OK, because the etcd member still votes. In a worse state the member would not count toward the
    majority that is required before a dead host can be replaced.
    """
    message = (
        "the lock broker on this host is down; single workers and jobs need at least one running broker. "
        "To see why, run `holdfast plan`, or `journalctl -u etcd-locks` on that host"
    )
    return Reading(State.OK, warnings={Code.LOCK_BROKER_DOWN: message} if output.exit_code else {})


def _parse_role(status: Mapping[str, Any]) -> str:
    member_id = status.get("header", {}).get("member_id")
    if member_id is None or status.get("leader", "0") == "0":
        return ""
    return "leader" if status["leader"] == member_id else "follower"


def _parse_facts(status: Mapping[str, Any]) -> dict[str, str]:
    fact_names = {
        "version": "server_version",
        "raftTerm": "raft_term",
        "dbSize": "db_bytes",
        "raftIndex": "raft_index",
    }
    facts = {name: str(status[key]) for key, name in fact_names.items() if key in status}
    return facts | {"share of store": f"{int(status.get('dbSize', 0)) / QUOTA_BYTES:.6f}"}


def violations(readings: Mapping[Member, Reading]) -> tuple[str, ...]:
    """Report two leaders in one Raft term. That can happen only if one of the two has damaged data."""
    leaders: dict[str, list[str]] = {}
    for member, reading in sorted(readings.items()):
        if reading.role == "leader":
            leaders.setdefault(reading.facts.get("raft_term", ""), []).append(member.name)
    return tuple(
        f"two leaders in Raft term {term}: {' and '.join(names)}" for term, names in leaders.items() if len(names) > 1
    )

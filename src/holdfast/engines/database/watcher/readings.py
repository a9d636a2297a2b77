"""Interpret the output of the watcher's probe."""

from typing import Any

from holdfast.core.contract.probes import FENCED_FACT, Answer, Reading, State

# The watcher writes its status every 5 s.
STALE_AFTER_S = 20.0
# The dcs (etcd) does not answer during its elections. They are shorter than this, so a longer silence is a problem.
DCS_SILENT_S = 10.0
# For this long after the watcher has killed a hung database, `holdfast status` mentions it.
REPORT_KILL_FOR_S = 3600.0
FENCE_REMEDY = "this is normal after a failover, and ends by itself once the former leader runs again"


def read_watch(answer: Answer) -> Reading:
    """Interpret the watcher's status file. The times in it are compared with the clock of the watcher's host.

    `Watcher._status` in `service/watcher.py` explains the keys of that file.
    """
    if not answer.get("status"):
        reason = "does not run: a dead leader is detected only when its lease expires"
        return Reading(State.DOWN, reason=f"{reason} ({answer.get('error', 'it has no status file')})")
    status, now = answer["status"], answer["now"]
    facts = _status_facts(status)
    if problem := _describe_problem(status, now):
        has_failed_over = status["fence"] and status["fence"]["used"] and now - status["at"] <= STALE_AFTER_S
        return Reading(State.DEGRADED, reason=problem, facts=facts, remedy=FENCE_REMEDY if has_failed_over else "")
    if recent_kill := _describe_recent_kill(status, now):
        return Reading(State.OK, reason=recent_kill, facts=facts)
    is_early_failover_enabled = status["acts"]
    return Reading(State.OK, reason="" if is_early_failover_enabled else str(status["why"]), facts=facts)


def _describe_problem(status: dict[str, Any], now: float) -> str:
    if now - status["at"] > STALE_AFTER_S:
        return f"hangs: its status is {now - status['at']:.0f} s old"
    if fence := status["fence"]:
        return _describe_fence(fence, str(status["why"]))
    if status.get("self_fenced_s"):
        description = "reaches neither a majority of the hosts nor the dcs, so clients of its database must wait"
        return f"{description} ({status['self_fenced_s']:.0f} s so far)"
    if hang := status.get("hang"):
        return f"since {hang['since']}: {hang['why']}"
    if status.get("dcs_silent_s", 0) > DCS_SILENT_S:
        return f"has had no answer from the dcs for {status['dcs_silent_s']:.0f} s"
    return ""


def _describe_recent_kill(status: dict[str, Any], now: float) -> str:
    last_kill = status.get("killed")
    if last_kill and now - last_kill["at"] < REPORT_KILL_FOR_S:
        return f"at {last_kill['since']}: {last_kill['why']}"
    return ""


def _describe_fence(fence: dict[str, Any], reason: str) -> str:
    was_leader_deposed = fence["used"]
    limit = "" if was_leader_deposed else f", for at most {fence['limit_s']:.0f} s"
    return f"fences {fence['against']} since {fence['since']} ({fence['owner']}){limit}: {reason}"


def _status_facts(status: dict[str, Any]) -> dict[str, str]:
    fence = status["fence"] or {}
    facts = {
        "leader": status["leader"],
        "silent": ", ".join(status["silent"]),
        FENCED_FACT: fence.get("against", ""),
        "killed": (status.get("killed") or {}).get("since", ""),
    }
    return {name: str(fact) for name, fact in facts.items() if fact}

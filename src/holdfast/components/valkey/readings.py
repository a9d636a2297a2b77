"""What the answers of its probes mean."""

from dataclasses import replace

from holdfast.model.probes import Output, Reading, State
from holdfast.model.progress import Progress
from holdfast.model.warnings import Code, by_code

PRIMARY, REPLICA, WATCHER = "primary", "replica", "sentinel"
# Commands by which programs queue jobs; pages and sessions are kept by others.
_QUEUING = ("lpush", "rpush", "xadd", "zadd")
# From so much of its memory on, a cache that drops nothing is about to refuse writes.
_NEARLY_FULL = 0.9


def read_server(output: Output) -> Reading:
    """Read ``INFO``: roles, memory, what was dropped."""
    facts = dict(line.strip().split(":", 1) for line in output.stdout.splitlines() if ":" in line)
    if "LOADING" in output.stdout:
        return Reading(State.STARTING, reason="it is loading its data from disk")
    if output.exit_code or "role" not in facts:
        return Reading(State.DOWN, reason=f"the server does not answer: {_last(output)}")
    reading = _read_primary(facts) if facts["role"] == "master" else _read_replica(facts)
    if facts.get("loading") == "1":
        progress = _progress(facts, "loading_loaded_bytes", "loading_total_bytes")
        return Reading(State.STARTING, reading.role, "it is loading its data", reading.facts, progress=progress)
    return reading


def _progress(facts: dict[str, str], done_field: str, total_field: str) -> Progress:
    """A copy that comes straight from the primary's memory has no total."""
    done_bytes, total_bytes = int(facts.get(done_field, 0)), int(facts.get(total_field, 0))
    return Progress(done_bytes, total_bytes - done_bytes if total_bytes > done_bytes else None)


def _read_primary(facts: dict[str, str]) -> Reading:
    # min_slaves_good_slaves appears only when writes depend on replicas.
    good = facts.get("min_slaves_good_slaves", "")
    kept = {"replicas": facts.get("connected_slaves", "0"), "offset": facts.get("master_repl_offset", "")}
    kept["accepts_writes"] = "no" if good == "0" else "yes"
    if good == "0":
        return Reading(State.DEGRADED, PRIMARY, "no replica follows: it refuses writes until one does", kept)
    warnings = by_code([(Code.CACHE_EVICTED_QUEUE, _evicted(facts)), (Code.CACHE_NEARLY_FULL, _full(facts))])
    return Reading(State.OK, PRIMARY, facts=kept, warnings=warnings)


def _evicted(facts: dict[str, str]) -> str:
    """Say that jobs may be gone: it drops any key, has done so, and somebody queues jobs there."""
    dropped = int(facts.get("evicted_keys", "0"))
    queues = any(f"cmdstat_{command}" in facts for command in _QUEUING)
    if not dropped or not queues or not facts.get("maxmemory_policy", "").startswith("allkeys"):
        return ""
    return (
        f"it ran out of memory and evicted {dropped} keys, including keys without expiry. It holds a queue, so jobs "
        "may be lost. Give the queue a cache of its own, with eviction: noeviction"
    )


def _full(facts: dict[str, str]) -> str:
    """Say that it will soon refuse writes, because it may drop nothing."""
    limit, used = int(facts.get("maxmemory", "0")), int(facts.get("used_memory", "0"))
    if facts.get("maxmemory_policy") != "noeviction" or used < limit * _NEARLY_FULL or not limit:
        return ""
    return f"{used / limit:.0%} of maxmemory is in use and eviction is off: once full, it refuses writes"


def _read_replica(facts: dict[str, str]) -> Reading:
    primary = facts.get("master_host", "")
    kept = {"primary": primary, "offset": facts.get("slave_repl_offset", "")}
    if facts.get("master_sync_in_progress") == "1":
        progress = _progress(facts, "master_sync_read_bytes", "master_sync_total_bytes")
        return Reading(State.STARTING, REPLICA, f"it is copying the data of {primary}", kept, progress=progress)
    if facts.get("master_link_status") != "up":
        silent_s = facts.get("master_link_down_since_seconds", "?")
        return Reading(State.DEGRADED, REPLICA, f"no connection to the primary {primary} for {silent_s} s", kept)
    if facts.get("slave_priority") == "0":
        reason = "it cannot be promoted until it has saved its first copy"
        return Reading(State.STARTING, REPLICA, reason, kept, progress=Progress())
    return Reading(State.OK, REPLICA, facts=kept)


def read_sentinel(output: Output) -> Reading:
    """Read ``SENTINEL CKQUORUM``."""
    answer = output.stdout.strip()
    if not output.exit_code and answer.startswith("OK "):
        return Reading(State.OK, facts={"sentinels": answer.split()[1]})
    if "NOQUORUM" in answer:
        return Reading(State.DEGRADED, reason="too few sentinels in reach: no failover is possible now")
    return Reading(State.DOWN, reason=f"the sentinel does not answer: {_last(output)}")


def read_sentinel_only(output: Output) -> Reading:
    """Read ``SENTINEL CKQUORUM`` on a host that only watches."""
    return replace(read_sentinel(output), role=WATCHER)


def _last(output: Output) -> str:
    lines = (output.stderr.strip() or output.stdout.strip()).splitlines()
    return lines[-1] if lines else "no answer"

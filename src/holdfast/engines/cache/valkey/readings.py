"""Interpret the output of the cache's probes."""

import re
from collections.abc import Mapping
from dataclasses import replace
from urllib.parse import parse_qsl

from holdfast.common.progress import Progress
from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import Output, Reading, State
from holdfast.core.contract.warnings import Code, by_code

PRIMARY, REPLICA, SENTINEL_ROLE = "primary", "replica", "sentinel"
# If a cache has received one of these commands, it probably holds a job queue. Cached pages and sessions use others.
_QUEUE_COMMANDS = ("lpush", "rpush", "xadd", "zadd")
# A cache that cannot evict gets a warning when it uses this fraction of maxmemory.
_NEARLY_FULL_FRACTION = 0.9


def read_server(output: Output) -> Reading:
    """Read the server's role, memory use and evictions from ``INFO``."""
    info = dict(line.strip().split(":", 1) for line in output.stdout.splitlines() if ":" in line)
    if "LOADING" in output.stdout:
        return Reading(State.STARTING, reason="it is loading its data from disk")
    if output.exit_code or "role" not in info:
        return Reading(State.DOWN, reason=f"the server does not answer: {_last_line(output)}")
    reading = _read_primary(info) if info["role"] == "master" else _read_replica(info)
    if info.get("loading") == "1":
        progress = _read_progress(info, "loading_loaded_bytes", "loading_total_bytes")
        return Reading(State.STARTING, reading.role, "it is loading its data", reading.facts, progress=progress)
    return reading


def _read_progress(info: dict[str, str], done_field: str, total_field: str) -> Progress:
    """Return the progress of a load or sync. The total size of a diskless sync is unknown."""
    done_bytes, total_bytes = int(info.get(done_field, 0)), int(info.get(total_field, 0))
    remaining_bytes = total_bytes - done_bytes if total_bytes > done_bytes else None
    return Progress(done_bytes, remaining_bytes)


def _read_primary(info: dict[str, str]) -> Reading:
    # The number of connected replicas with little lag. INFO has this field only if writes require such a replica.
    good_replicas = info.get("min_slaves_good_slaves", "")
    facts = {"replicas": info.get("connected_slaves", "0"), "offset": info.get("master_repl_offset", "")}
    facts["accepts_writes"] = "no" if good_replicas == "0" else "yes"
    if good_replicas == "0":
        return Reading(State.DEGRADED, PRIMARY, "no replica follows this primary, so it refuses writes", facts)
    warnings = by_code(
        [(Code.CACHE_EVICTED_QUEUE, _eviction_warning(info)), (Code.CACHE_NEARLY_FULL, _nearly_full_warning(info))]
    )
    return Reading(State.OK, PRIMARY, facts=facts, warnings=warnings)


def _eviction_warning(info: dict[str, str]) -> str:
    """Return a warning if a cache that holds queues has evicted keys under an allkeys policy, else ""."""
    evicted_keys = int(info.get("evicted_keys", "0"))
    has_queues = any(f"cmdstat_{command}" in info for command in _QUEUE_COMMANDS)
    if not evicted_keys or not has_queues or not info.get("maxmemory_policy", "").startswith("allkeys"):
        return ""
    return (
        f"it ran out of memory and evicted {evicted_keys} keys, including keys without expiry. It holds a queue, so "
        "jobs may be lost. Give the queue a cache of its own, with `eviction: noeviction`"
    )


def _nearly_full_warning(info: dict[str, str]) -> str:
    """Return a warning if a cache that can evict little or nothing will soon refuse writes, else ""."""
    limit_bytes, used_bytes = int(info.get("maxmemory", "0")), int(info.get("used_memory", "0"))
    is_nearly_full = limit_bytes != 0 and used_bytes >= limit_bytes * _NEARLY_FULL_FRACTION
    if not is_nearly_full or can_evict(info):
        return ""
    share = f"{used_bytes / limit_bytes:.0%}"
    return f"{share} of `maxmemory` is in use, mostly by keys that cannot be evicted: writes will fail at 100%"


def can_evict(info: Mapping[str, str]) -> bool:
    """Return whether the server's policy lets it evict a good part of its keys, given its ``INFO``."""
    policy = info.get("maxmemory_policy", "")
    if not policy.startswith("volatile"):
        return policy != "noeviction"
    # Each database has a line such as "db0:keys=5,expires=2,avg_ttl=0".
    databases = [dict(parse_qsl(text, separator=",")) for name, text in info.items() if re.fullmatch(r"db\d+", name)]
    keys, expiring_keys = (sum(int(database[count]) for database in databases) for count in ("keys", "expires"))
    return expiring_keys > keys * (1 - _NEARLY_FULL_FRACTION)


def _read_replica(info: dict[str, str]) -> Reading:
    primary = info.get("master_host", "")
    facts = {"primary": primary, "offset": info.get("slave_repl_offset", "")}
    if info.get("master_sync_in_progress") == "1":
        progress = _read_progress(info, "master_sync_read_bytes", "master_sync_total_bytes")
        return Reading(State.STARTING, REPLICA, f"it is copying the data of {primary}", facts, progress=progress)
    if info.get("master_link_status") != "up":
        # Valkey says -1 if the replica has never been connected.
        down_s = info.get("master_link_down_since_seconds", "")
        duration = f"for {down_s} s" if down_s.isdigit() else "yet"
        return Reading(State.DEGRADED, REPLICA, f"no connection to the primary {primary} {duration}", facts)
    if info.get("slave_priority") == "0":
        reason = "it cannot be promoted until it has saved its first copy of the data"
        return Reading(State.STARTING, REPLICA, reason, facts, progress=Progress())
    return Reading(State.OK, REPLICA, facts=facts)


def read_sentinel(output: Output) -> Reading:
    """Read ``SENTINEL CKQUORUM``."""
    answer = output.stdout.strip()
    if not output.exit_code and answer.startswith("OK "):
        return Reading(State.OK, facts={"sentinels": answer.split()[1]})
    if "NOQUORUM" in answer:
        return Reading(State.DEGRADED, reason="too few sentinels are reachable: no failover is possible now")
    return Reading(State.DOWN, reason=f"the sentinel does not answer: {_last_line(output)}")


def read_sentinel_only(output: Output) -> Reading:
    """Read ``SENTINEL CKQUORUM`` on a host that only runs a sentinel."""
    return replace(read_sentinel(output), role=SENTINEL_ROLE)


def _last_line(output: Output) -> str:
    lines = (output.stderr.strip() or output.stdout.strip()).splitlines()
    return lines[-1] if lines else "no answer"


def violations(readings: Mapping[Member, Reading]) -> tuple[str, ...]:
    """Return a message if several primaries accept writes concurrently. All but one will lose those writes."""
    writable_hosts = [
        member.host
        for member, reading in sorted(readings.items())
        if reading.role == PRIMARY and reading.facts.get("accepts_writes") == "yes"
    ]
    host_names = " and ".join(writable_hosts)
    return (f"the caches on {host_names} accept writes at the same time",) if len(writable_hosts) > 1 else ()

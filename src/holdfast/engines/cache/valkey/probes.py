"""Probe the roles of the cache's servers, and whether the sentinels could elect a new primary."""

from collections.abc import Mapping
from functools import partial

from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.inspection import Inspection, Stage
from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import (
    LOCAL_REQUEST_TIMEOUT_S,
    Call,
    Probe,
    Reading,
    State,
    Watch,
    WatchSample,
    call_of,
    own_collector,
)
from holdfast.engines.cache.valkey.inspection import read_cache
from holdfast.engines.cache.valkey.names import names_of
from holdfast.engines.cache.valkey.readings import PRIMARY, read_sentinel, read_sentinel_only, read_server
from holdfast.engines.cache.valkey.spec import sentinel_hosts


def probes(context: Context) -> tuple[Probe, ...]:
    """Return a probe for this host's server and one for its sentinel, each only if the host runs it."""
    host_name, names = context.host.name, names_of(context.layer)
    make_collector = partial(own_collector, __package__, settings_file=names.settings_file)
    info_sections = ("replication", "persistence", "memory", "stats", "commandstats", "keyspace")
    info_collector = make_collector(port=names.port, query=("INFO", *info_sections))
    quorum_collector = make_collector(port=names.sentinel_port, query=("SENTINEL", "CKQUORUM", names.group))
    server = Probe("server", info_collector, read_server, (names.server,), LOCAL_REQUEST_TIMEOUT_S)
    has_server = host_name in context.layer.hosts
    # The server's probe reports the host's role. On a host without a server, the sentinel's probe must do that.
    reader = read_sentinel if has_server else read_sentinel_only
    sentinel = Probe("sentinel", quorum_collector, reader, (names.sentinel,), LOCAL_REQUEST_TIMEOUT_S)
    return (
        *((server,) if has_server else ()),
        *((sentinel,) if host_name in sentinel_hosts(context.spec, context.layer) else ()),
    )


def watches(context: Context) -> tuple[Watch, ...]:
    """Return the check, repeated throughout a drill, of whether this host's server is a writable primary."""
    if context.host.name not in context.layer.hosts:
        return ()
    names, activity = names_of(context.layer), "accepts the cache's writes"
    # The program answers every line of input, whatever its text.
    watch = Watch(f"{names.group} primary", activity, names.program("watch"), question="?", read=read_accepts_writes)
    return (watch,)


def read_accepts_writes(answer: str) -> WatchSample | None:
    """Parse a server's role and its count of good replicas, and return whether it accepts writes.

    A replica is *good* if it is connected and does not lag too much. A primary with 0 good replicas refuses writes.
    The count is ``-`` if the primary needs no replica.
    """
    role, _, good_replicas = answer.partition(" ")
    if role not in ("master", "slave") or not good_replicas:
        return None
    return WatchSample(role == "master" and good_replicas != "0")


def irreplaceable_reason(other_readings: Mapping[Member, Reading]) -> str:
    """Return why a member cannot be replaced by an empty one, given the readings of all other members.

    Returns "" if another member is the primary and a majority of the sentinels remains.
    """
    if not any(reading.role == PRIMARY for reading in other_readings.values()):
        return "no other member is the primary, so this member may have the only copy of the data"
    reachable_hosts = [
        member.host for member, reading in other_readings.items() if reading.state not in (State.DOWN, State.UNKNOWN)
    ]
    member_count = len(other_readings) + 1
    majority = member_count // 2 + 1
    if len(reachable_hosts) >= majority:
        return ""
    return f"{majority} other sentinels must agree on the primary, but only {', '.join(reachable_hosts)} answers"


def inspections(context: Context) -> tuple[Inspection, ...]:
    """Return the inspection of this host's server; none if the host runs only a sentinel."""
    if context.host.name not in context.layer.hosts:
        return ()
    collector = Call(
        f"{__package__}.service.inspection:collect", {"settings_file": names_of(context.layer).settings_file}
    )
    host_names = {host.address: host.name for host in context.spec.hosts}
    reader = call_of(read_cache, name=f"the cache on {context.host.name}", host_names=host_names)
    return (Inspection(Stage.CACHE, collector, reader),)

"""Options of the cache layer, the placement of its sentinels, and the weaknesses of its topology."""

from collections.abc import Iterator
from typing import Annotated, Literal

from pydantic import AfterValidator, Field, PlainValidator

from holdfast.common.finding import Finding, Severity
from holdfast.config.fields import FieldError, size_schema, size_validator
from holdfast.config.new_defaults import NewDefault
from holdfast.config.spec import ApplicationOptions, Layer, Problem, Spec
from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.caches import CacheOptions, restore_defaults
from holdfast.core.contract.outage import NO_OUTAGE, UNTIL_REPAIRED, Impact, Loss, Outage
from holdfast.engines.cache.valkey.names import names_of

SENTINEL_COUNT = 3
# The measured time from the primary's failure until another server accepts writes (2.0 to 2.2 s), rounded up.
FAILOVER_S = 3.0
_UNITS = {"kb": 2**10, "mb": 2**20, "gb": 2**30}
# An empty server uses 1 MB, and the connections of its replicas and sentinels need some more.
MEMORY_MIN = "4mb"
# The replication backlog takes this part of a cache's size, within these limits.
BACKLOG_DIVISOR, BACKLOG_MIN_MB, BACKLOG_MAX_MB = 8, 1, 32
# The eviction policy under which a full cache may evict any key.
EVICT_ANY_KEY = "allkeys-lru"


def _parse_bytes(memory: str) -> int:
    return int(memory[:-2]) * _UNITS[memory[-2:]]


def _check_minimum_memory(memory: str) -> str:
    if _parse_bytes(memory) < _parse_bytes(MEMORY_MIN):
        raise FieldError(f"must be {MEMORY_MIN} or more: an empty server takes 1mb", "256mb is the default")
    return memory


Memory = Annotated[
    str,
    PlainValidator(size_validator("256mb", tuple(_UNITS))),
    AfterValidator(_check_minimum_memory),
    size_schema(*_UNITS),
]


class ValkeyOptions(CacheOptions):
    """Options of the cache layer served by Valkey."""

    maxmemory: Memory = Field(
        default="256mb",
        description="Memory for data, such as 256mb or 2gb. If it is not set, it is derived from the memory of the "
        "cache's smallest host.",
    )
    eviction: Literal["volatile-lru", "allkeys-lru", "noeviction"] = Field(
        default="volatile-lru",
        description="What a full cache evicts. `volatile-lru`: the least recently used keys that have an expiry. "
        "`allkeys-lru`: those without an expiry too, and so also queued jobs. `noeviction`: nothing. A cache that "
        "has nothing left to evict refuses new data.",
    )

    @property
    def backlog_mb(self) -> int:
        """The size of the replication backlog, which Valkey counts against its memory limit."""
        share_mb = _parse_bytes(self.maxmemory) // 2**20 // BACKLOG_DIVISOR
        return max(BACKLOG_MIN_MB, min(share_mb, BACKLOG_MAX_MB))

    def memory_bytes(self, host: str) -> int:
        """Return the server's memory limit. A size in the cluster file is for data, so the backlog is added to it."""
        added_mb = 0 if self.memory_percent(host) else self.backlog_mb
        return _parse_bytes(self.maxmemory) + added_mb * 2**20

    def memory_percent(self, _host: str) -> int:
        """Return the cache's share of the host's memory; 0 if the cluster file sets ``maxmemory``.

        The share is small, because the server's memory use can double while it saves its data.
        """
        return 0 if "maxmemory" in self.model_fields_set else 6


def check(spec: Spec, layer: Layer) -> tuple[Problem, ...]:
    """Return a problem for each other cache that would get the same ports. Ports are derived from a cache's name."""
    # Compare only with names that sort earlier, so that each pair is reported once.
    other_caches = (
        cache for cache in spec.of_kind(layer.kind) if cache.name < layer.name and cache.engine == layer.engine
    )
    return tuple(
        Problem(
            ("layers", layer.owner or layer.name),
            f"caches {other.name} and {layer.name} would have the same ports, which are derived from their names",
            "give the new cache another name",
            on_key=True,
        )
        for other in other_caches
        if names_of(other).port == names_of(layer).port
    )


def new_defaults(spec: Spec, layer: Layer) -> Iterator[NewDefault]:
    """Name the backlog's memory, and the eviction policy and the effect of a restore if the file leaves them open."""
    yield from restore_defaults(spec, layer)
    if "maxmemory" in layer.options.model_fields_set and len(layer.hosts) > 1:
        change = f"{layer.name_in_file} has all of `maxmemory` for data"
        effect = f"each server takes {ValkeyOptions.of(layer).backlog_mb} MB more, for replication"
        yield NewDefault(change, effect, "", since=(2, 1))
    if "eviction" not in layer.options.model_fields_set:
        name = layer.name_in_file
        effect = "queued jobs are safe, but once keys without an expiry fill it, it refuses new data"
        yield NewDefault(f"{name} evicts only keys that expire", effect, f"layers.{name}.eviction: {EVICT_ANY_KEY}")


def sentinel_hosts(spec: Spec, layer: Layer) -> tuple[str, ...]:
    """Return the hosts that run a sentinel, sorted.

    Each host with a cache server runs a sentinel. If there are only two such hosts, a third sentinel is added in
    another zone, because two sentinels lose their majority when one fails. A cache with a single server cannot fail
    over, so it has no sentinel.
    """
    if len(layer.hosts) <= 1:
        return ()
    return spec.spread_over_zones(layer.hosts, (host.name for host in spec.hosts), SENTINEL_COUNT)


def quorum(spec: Spec, layer: Layer) -> int:
    """Return how many sentinels must agree that the primary is down: a majority."""
    return len(sentinel_hosts(spec, layer)) // 2 + 1


def min_replicas(layer: Layer) -> int:
    """Return how many replicas must be connected for the primary to accept writes.

    Normally one replica is required, so that an isolated primary stops accepting writes that would be lost. With only
    two servers, that rule would stop all writes whenever either one is lost, so no replica is required then.
    """
    return 1 if len(layer.hosts) >= 3 else 0


def weaknesses(spec: Spec, layer: Layer) -> tuple[Finding, ...]:
    """Return the findings about queued jobs that may be evicted, and about the loss of a host or zone."""
    return (*_eviction_findings(spec, layer), *_redundancy_findings(spec, layer))


def _eviction_findings(spec: Spec, layer: Layer) -> tuple[Finding, ...]:
    """Return a finding if an application has workers, but all its caches may evict keys without expiry."""
    app = spec.layers.get(layer.owner)
    if app is None or not isinstance(app.options, ApplicationOptions) or not app.options.queues_jobs:
        return ()
    if any(ValkeyOptions.of(cache).eviction != EVICT_ANY_KEY for cache in spec.caches_of(app)):
        return ()
    description = f"{layer.name_in_file} may evict any key when it is full, including jobs queued for {app.name}"
    remedy = "remove `eviction`, or give the jobs a cache of their own: `queue: {kind: cache, eviction: noeviction}`"
    return (Finding(description, f"layers.{layer.name_in_file}.eviction", remedy),)


def _redundancy_findings(spec: Spec, layer: Layer) -> Iterator[Finding]:
    data_hosts, sentinels = layer.hosts, sentinel_hosts(spec, layer)
    if len(data_hosts) == 1:
        description = "one host keeps the cache: if that host fails, the cache is gone"
        yield Finding(description, data_hosts[0], "add a second and a third host")
    elif len(sentinels) < SENTINEL_COUNT:
        description = "there are only two sentinels: if one fails, the other has no majority to fail over"
        yield Finding(description, ", ".join(sentinels), "add a third host to the cluster")
    elif majority_zone := spec.majority_zone(sentinels):
        zone, zone_hosts = majority_zone
        host_list = ", ".join(zone_hosts)
        description = "if that zone fails, the sentinels have no majority, and the cache does not fail over"
        yield Finding(f"{host_list} share zone {zone}: {description}", host_list, "spread the cache over three zones")
    if len(data_hosts) == 2:
        description = (
            "with two cache hosts, a primary that is cut off keeps accepting writes, which are lost afterwards"
        )
        yield Finding(description, ", ".join(data_hosts), "add a third cache host", severity=Severity.LOW)


def _cache_outage(seconds: float, description: str, lost_data: str = "") -> Outage:
    return Outage(seconds, description, lost_data, Impact.CACHE)


def outage(context: Context, loss: Loss) -> Outage:
    """Return the outage caused by the loss of some of the cache's hosts, given the sentinels' quorum rules."""
    spec, layer = context.spec, context.layer
    data_hosts = loss.surviving_hosts & set(layer.hosts)
    if not data_hosts:
        return _cache_outage(UNTIL_REPAIRED, "the cache is down", lost_data="all its entries")
    if len(data_hosts) == len(layer.hosts) == 1:
        return NO_OUTAGE
    if len(loss.surviving_hosts & set(sentinel_hosts(spec, layer))) < quorum(spec, layer):
        return _cache_outage(UNTIL_REPAIRED, "the cache has no quorum and refuses writes", "its newest entries")
    if len(data_hosts) <= min_replicas(layer):
        return _cache_outage(UNTIL_REPAIRED, "the cache has no replica and refuses writes", "its newest entries")
    return _cache_outage(FAILOVER_S, "the cache fails over", lost_data="its newest entries")

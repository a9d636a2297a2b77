"""Options of the cache layer, where its sentinels run, and what its shape would cost."""

from collections.abc import Iterator
from typing import Annotated, Literal

from pydantic import AfterValidator, Field, PlainValidator

from holdfast.components.valkey.names import names_of
from holdfast.model.component import Context
from holdfast.model.fields import WordError, size, size_form
from holdfast.model.note import Note, Topic
from holdfast.model.outage import LASTING, NONE, Impact, Loss, Outage
from holdfast.model.spec import Finding, Layer, Options, Problem, SiteOptions, Spec

SENTINELS = 3
# Silence of the primary until another one takes writes: measured 2.0 to 2.2 s.
FAILOVER_S = 3.0
_UNITS = {"kb": 2**10, "mb": 2**20, "gb": 2**30}
# An empty server takes 1 MB, its replicas and sentinels some more.
MEMORY_MIN = "4mb"
# The policy by which nothing is safe in a full cache.
ANY_KEY = "allkeys-lru"


def _bytes(memory: str) -> int:
    return int(memory[:-2]) * _UNITS[memory[-2:]]


def _enough(memory: str) -> str:
    if _bytes(memory) < _bytes(MEMORY_MIN):
        raise WordError(f"must be {MEMORY_MIN} or more: an empty server takes 1mb", "256mb is the default")
    return memory


Memory = Annotated[str, PlainValidator(size("256mb", tuple(_UNITS))), AfterValidator(_enough), size_form(*_UNITS)]


class ValkeyOptions(Options):
    """Options of the cache layer served by Valkey."""

    maxmemory: Memory = Field(
        default="256mb",
        description="Memory for data (256mb, 2gb). Unless it is set, it grows with the smallest server.",
    )
    eviction: Literal["allkeys-lru", "volatile-lru", "noeviction"] = Field(
        default="allkeys-lru",
        description="What a full cache evicts: the least recently used of all keys, or of expiring keys "
        "(volatile-lru). With noeviction, meant for queues, it refuses new data instead.",
    )

    def memory_bytes(self, _host: str) -> int:
        """Return the size of the cache."""
        return _bytes(self.maxmemory)

    def memory_percent(self, _host: str) -> int:
        """Return a small share, unless the file gives a size: saving its data can take as much again."""
        return 0 if "maxmemory" in self.model_fields_set else 6


def check(spec: Spec, layer: Layer) -> tuple[Problem, ...]:
    """Refuse caches whose names lead to the same ports."""
    others = (each for each in spec.of_kind(layer.kind) if each.name < layer.name and each.engine == layer.engine)
    return tuple(
        Problem(
            ("layers", layer.owner or layer.name),
            f"caches {other.name} and {layer.name} would have the same ports, which follow from their names",
            "give the new one another name",
            on_key=True,
        )
        for other in others
        if names_of(other).port == names_of(layer).port
    )


def sentinel_hosts(spec: Spec, layer: Layer) -> tuple[str, ...]:
    """Return the hosts that run a sentinel, sorted.

    They are the hosts of the layer, which keep the data, and, when these are two, one more in another zone: two
    alone could not agree on anything when one of them is gone. A single data host has nobody to fail over to.
    """
    return spec.spread(layer.hosts, (host.name for host in spec.hosts), SENTINELS) if len(layer.hosts) > 1 else ()


def quorum(spec: Spec, layer: Layer) -> int:
    """Return how many sentinels must agree that the primary is down: a majority."""
    return len(sentinel_hosts(spec, layer)) // 2 + 1


def min_replicas(layer: Layer) -> int:
    """Return how many replicas must follow for the primary to accept writes.

    One, so that a primary cut off from the others stops accepting what would be lost. With two data
    hosts the loss of one would then stop all writes: there availability wins.
    """
    return 1 if len(layer.hosts) >= 3 else 0


def weaknesses(spec: Spec, layer: Layer) -> tuple[Finding, ...]:
    """Return what the loss of a host or zone would cost the cache, and what it throws away by itself."""
    return (*_lost_jobs(spec, layer), *_lost_hosts(spec, layer))


def _lost_jobs(spec: Spec, layer: Layer) -> tuple[Finding, ...]:
    """An application with workers, and no cache that keeps what never expires."""
    site = spec.layers.get(layer.owner)
    if site is None or not isinstance(site.options, SiteOptions) or not site.options.keeps_jobs:
        return ()
    if any(ValkeyOptions.of(each).eviction != ANY_KEY for each in spec.caches_of(site)):
        return ()
    what = f"{layer.written} drops any key when it is full, also jobs that workers of {site.name} find there"
    remedy = "keep jobs in the database, or in a cache of their own: queue: {kind: cache, eviction: noeviction}"
    return (Finding(what, f"layers.{layer.written}.eviction", remedy),)


def _lost_hosts(spec: Spec, layer: Layer) -> Iterator[Finding]:
    data, sentinels = layer.hosts, sentinel_hosts(spec, layer)
    if len(data) == 1:
        what = "one host keeps the cache: without it the cache is gone"
        yield Finding(what, data[0], "add a second and a third host")
    elif len(sentinels) < SENTINELS:
        what = "two sentinels cannot agree when one of them is gone: the cache does not fail over"
        yield Finding(what, ", ".join(sentinels), "add a third host to the cluster")
    elif crowded := spec.majority_zone(sentinels):
        zone, where = crowded[0], ", ".join(crowded[1])
        what = "losing it leaves no majority of sentinels, and the cache does not fail over"
        yield Finding(f"{where} share zone {zone}: {what}", where, "spread the cache over three zones")
    if len(data) == 2:
        what = "with two cache hosts, a primary that is cut off goes on accepting writes, which are lost afterwards"
        yield Finding(what, ", ".join(data), "add a third cache host", severity="info")


def _outage(seconds: float, what: str, lost: str = "") -> Outage:
    return Outage(seconds, what, lost, Impact.CACHE)


def outage(context: Context, loss: Loss) -> Outage:
    """Return what the death of members costs, by the rules of sentinels."""
    spec, layer = context.spec, context.layer
    data = loss.left & set(layer.hosts)
    if not data:
        return _outage(LASTING, "the cache is down", "all its entries")
    if len(data) == len(layer.hosts) == 1:
        return NONE
    if len(loss.left & set(sentinel_hosts(spec, layer))) < quorum(spec, layer):
        return _outage(LASTING, "the cache has no quorum and refuses writes", "its newest entries")
    if len(data) <= min_replicas(layer):
        return _outage(LASTING, "the cache has no replica and refuses writes", "its newest entries")
    return _outage(FAILOVER_S, "the cache fails over", "its newest entries")


def notes(_spec: Spec, _layer: Layer) -> Iterator[Note]:
    """Yield for the design document what it is good for."""
    yield Note(
        Topic.ARCHITECTURE,
        "Valkey is the cache. A failure can lose its newest entries, so what matters belongs in the database.",
    )

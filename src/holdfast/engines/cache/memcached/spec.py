"""Options of a cache layer served by memcached, and the risks that `holdfast check` reports for it."""

from collections.abc import Iterator
from typing import Annotated

from pydantic import Field, PlainValidator

from holdfast.common.finding import Finding, Severity
from holdfast.config.fields import size_schema, size_validator
from holdfast.config.spec import ApplicationOptions, Layer, Problem, ShardedOptions, Spec
from holdfast.core.contract.hooks.caches import CacheOptions

_MEGABYTES_PER_UNIT = {"mb": 1, "gb": 1024}
_SEPARATION_ADVICE = "keep this cache for one application, and give the others another cache or `cache: none`"

Memory = Annotated[
    str, PlainValidator(size_validator("256mb", tuple(_MEGABYTES_PER_UNIT))), size_schema(*_MEGABYTES_PER_UNIT)
]


class MemcachedOptions(CacheOptions, ShardedOptions):
    """Options of the cache layer served by memcached."""

    maxmemory: Memory = Field(
        default="256mb",
        description="Memory for data on each server (256mb, 2gb). The size of the cache is the sum over all servers. "
        "Unless this option is set, the amount grows with the server's memory.",
    )
    mutual_trust: bool = Field(
        default=False,
        description="Lets several applications use this layer. An attacker who takes over one of them can then read "
        "and change the others' cached data, including their sessions.",
    )
    unencrypted: bool = Field(
        default=False,
        description="Lets applications reach this layer on other hosts without `wireguard`. Whoever can tap the "
        "network between the hosts can then read and change the cached data, including sessions.",
    )

    def memory_bytes(self, _host: str) -> int:
        """Return the cache size of one server."""
        return self.megabytes * 2**20

    def memory_percent(self, _host: str) -> int:
        """Return the share of a host's memory that the cache claims; 0 if the cluster file sets ``maxmemory``."""
        return 0 if "maxmemory" in self.model_fields_set else 10

    @property
    def megabytes(self) -> int:
        """``maxmemory`` in megabytes, the unit that memcached expects."""
        amount, unit = self.maxmemory[:-2], self.maxmemory[-2:]
        return int(amount) * _MEGABYTES_PER_UNIT[unit]


def weaknesses(spec: Spec, layer: Layer) -> tuple[Finding, ...]:
    """Report the keys that are lost with a server, and applications that share the cache without isolation."""
    host_count = len(layer.hosts)
    lost_keys = f"1/{host_count} of the keys" if host_count > 1 else "all keys"
    message = f"layer {layer.name} keeps no copies: losing or restarting a server loses {lost_keys}"
    remedy = "use this cache only for data that the application can recreate"
    data_loss = Finding(message, ", ".join(layer.hosts), remedy, severity=Severity.LOW)
    if message := _describe_sharing(spec, layer):
        return data_loss, Finding(message, f"layers.{layer.name}", _SEPARATION_ADVICE)
    return (data_loss,)


def check(spec: Spec, layer: Layer) -> Iterator[Problem]:
    """Refuse applications that share the cache, unless the file says that they trust each other."""
    if (message := _describe_sharing(spec, layer)) and not MemcachedOptions.of(layer).mutual_trust:
        hint = f"{_SEPARATION_ADVICE}; or allow the sharing with `mutual_trust: true`"
        yield Problem(("layers", layer.name), message, hint, on_key=True)


def refusals(spec: Spec, layer: Layer) -> Iterator[Problem]:
    """Refuse a cache that applications reach in clear, unless the file accepts that."""
    remote_clients = [client.name for client in _clients(spec, layer) if len({*client.hosts, *layer.hosts}) > 1]
    if remote_clients and not spec.wireguard and not MemcachedOptions.of(layer).unencrypted:
        message = f"{', '.join(remote_clients)} would reach {layer.name} on another host without encryption"
        hint = (
            "if nobody else can tap this network, write `unencrypted: true` in this layer; or use `engine: valkey`, "
            "keep the cache and its applications on one host, or write `wireguard: true` for a new cluster"
        )
        yield Problem(("layers", layer.name), message, hint, on_key=True)


def _clients(spec: Spec, layer: Layer) -> list[Layer]:
    return [
        other
        for other in spec.layers.values()
        if isinstance(other.options, ApplicationOptions) and other.options.uses_cache(layer.name)
    ]


def _describe_sharing(spec: Spec, layer: Layer) -> str:
    """Return a message that names the applications which share the cache; "" if at most one uses it."""
    applications = [client.name for client in _clients(spec, layer)]
    if len(applications) < 2:
        return ""
    names = ", ".join(applications)
    return f"{names} share {layer.name}, which has no password: each can read and change the others' data"

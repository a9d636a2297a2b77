"""Run an independent memcached server on every host of the layer."""

from holdfast.config.spec import Host, Layer, Spec
from holdfast.core.contract.context import Context, Declaration, Offer
from holdfast.core.contract.kinds import CacheShardTerms
from holdfast.core.contract.memory_budget import PROGRAM
from holdfast.core.contract.parts import Effect, File, Package, Part, Unit, systemd_drop_in
from holdfast.core.contract.templates import render
from holdfast.engines.cache.memcached.spec import MemcachedOptions

UNIT, PORT = "memcached.service", 11211


def declare(_spec: Spec, _layer: Layer, _host: Host) -> Declaration:
    """Offer this server as one shard of the cache."""
    return Declaration((Offer(CacheShardTerms(), PORT, unauthenticated=True),))


def empty_cache(_context: Context) -> tuple[str, ...]:
    """Return the command that empties one server, which keeps its entries only in memory."""
    return ("systemctl", "try-restart", UNIT)


def build(context: Context) -> tuple[Part, ...]:
    """Return the parts of one server. memcached reads its settings only at start, so a change needs a restart."""
    options = MemcachedOptions.of(context.layer)
    settings = render(__package__, "memcached.conf.j2", host=context.host, port=PORT, megabytes=options.megabytes)
    memory_share_command = f"{PROGRAM} {context.layer.name}" if options.memory_percent(context.host.name) else ""
    drop_in = render(__package__, "memcached.service.j2", share=memory_share_command)
    return (
        Package("memcached", UNIT),
        File("/etc/memcached.conf", settings, unit=UNIT, effect=Effect.RESTART),
        systemd_drop_in(UNIT, drop_in),
        Unit(UNIT),
    )

"""A sharded cache without replication: each server holds a share of the keys, and clients connect to all servers."""

from holdfast.core.contract.component import Component, Drills, Rules
from holdfast.core.contract.hooks.caches import restore_defaults
from holdfast.engines.cache.memcached.build import build, declare, empty_cache
from holdfast.engines.cache.memcached.faults import faults
from holdfast.engines.cache.memcached.probes import probes
from holdfast.engines.cache.memcached.spec import MemcachedOptions, check, refusals, weaknesses

# Not vital: applications recompute missing entries, so a dead server slows the site down but causes no outage.
component = Component(
    name="memcached",
    purpose="a cache: keeps disposable data in memory, so that pages load faster",
    kind="cache",
    aliases=("memcache",),
    vital=False,
    options=MemcachedOptions,
    declare=declare,
    build=build,
    probes=probes,
    empty_cache=empty_cache,
    rules=Rules(check=check, refusals=refusals, weaknesses=weaknesses, new_defaults=restore_defaults),
    drills=Drills(faults=faults),
)

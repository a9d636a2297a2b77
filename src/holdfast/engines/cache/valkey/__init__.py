"""The cache: one primary, its replicas, and sentinels that elect the primary."""

from holdfast.core.contract.component import Component, Diagnostics, Drills, Leading, Membership, Rules
from holdfast.engines.cache.valkey.build import (
    build,
    data_folders,
    declare,
    empty_cache,
    keep_cache,
    place,
    switchover,
)
from holdfast.engines.cache.valkey.faults import MILESTONES, faults
from holdfast.engines.cache.valkey.probes import inspections, irreplaceable_reason, probes, watches
from holdfast.engines.cache.valkey.readings import violations
from holdfast.engines.cache.valkey.spec import ValkeyOptions, check, new_defaults, outage, weaknesses

SWITCHOVER_COST = "commands wait for about a second; open connections are closed, and most clients reconnect"

component = Component(
    name="valkey",
    purpose="the cache",
    kind="cache",
    aliases=("redis", "keydb", "sentinel"),
    default=True,
    allows_several_layers=True,
    options=ValkeyOptions,
    place=place,
    two_sites=True,
    declare=declare,
    build=build,
    probes=probes,
    empty_cache=empty_cache,
    keep_cache=keep_cache,
    membership=Membership(data_folders=data_folders, replicated=True),
    rules=Rules(check=check, weaknesses=weaknesses, new_defaults=new_defaults, outage=outage),
    leading=Leading(
        roles=("primary",),
        switchover=switchover,
        describe_cost=lambda _application: SWITCHOVER_COST,
        violations=violations,
        irreplaceable_reason=irreplaceable_reason,
    ),
    diagnostics=Diagnostics(inspections=inspections),
    drills=Drills(faults=faults, watches=watches, milestones=MILESTONES),
)

"""holdfast-watch: fails over from a dead database leader within seconds, without waiting for its lease to expire."""

from holdfast.core.contract.component import Component, Membership
from holdfast.engines.database.watcher.build import build, declare, lift_fence_command, place
from holdfast.engines.database.watcher.probes import probes

component = Component(
    name="watcher",
    purpose="fails the database over within seconds when the leader dies",
    beside_kind="database",
    place=place,
    declare=declare,
    build=build,
    probes=probes,
    membership=Membership(forget=lift_fence_command),
    vital=False,
)

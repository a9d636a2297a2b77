"""Update packages one host at a time. One program does both `holdfast host patch` and scheduled patching."""

from holdfast.core.contract.component import Component, Monitoring, Rules, on_all_hosts
from holdfast.features.patch.engine.build import build, build_host_settings, declare, new_defaults
from holdfast.features.patch.engine.probes import probes

component = Component(
    name="patcher",
    purpose="installs updates, one host at a time",
    place=on_all_hosts,
    declare=declare,
    build=build,
    probes=probes,
    vital=False,
    rules=Rules(new_defaults=new_defaults),
    monitoring=Monitoring(monitor_neighbours=build_host_settings),
)

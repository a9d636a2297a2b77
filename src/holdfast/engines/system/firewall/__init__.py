"""A packet filter whose rules are derived from the design."""

from holdfast.core.contract.component import Component, Diagnostics, Releases, on_all_hosts
from holdfast.engines.system.firewall.build import build, render_build_table
from holdfast.engines.system.firewall.lockout import declare
from holdfast.engines.system.firewall.probes import inspections, probes

component = Component(
    name="firewall",
    purpose="blocks every connection that the design does not need",
    place=on_all_hosts,
    declare=declare,
    build=build,
    probes=probes,
    system=True,
    releases=Releases(build_rules=render_build_table),
    diagnostics=Diagnostics(inspections=inspections),
)

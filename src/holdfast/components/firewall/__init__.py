"""A packet filter whose rules are derived from the design."""

from holdfast.components.firewall.build import build, render_build_table
from holdfast.components.firewall.inspection import inspections
from holdfast.components.firewall.lockout import declare
from holdfast.components.firewall.probes import probes
from holdfast.model.contract import Component, Diagnostics, Releases, on_all_hosts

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

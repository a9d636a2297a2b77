"""A packet filter whose rules are derived, not written."""

from holdfast.components.firewall.build import build, declare, place
from holdfast.components.firewall.probes import probes
from holdfast.model.contract import Component

component = Component(
    name="firewall",
    purpose="blocks every connection that the design does not need",
    place=place,
    declare=declare,
    build=build,
    probes=probes,
    system=True,
)

"""dehydrated: publicly trusted certificates from an ACME certificate authority."""

from holdfast.core.contract.component import Component
from holdfast.engines.edge.dehydrated.build import build, declare, place
from holdfast.engines.edge.dehydrated.probes import probes

component = Component(
    name="dehydrated",
    purpose="gets a certificate that every browser trusts",
    beside_kind="edge",
    vital=False,
    place=place,
    declare=declare,
    build=build,
    probes=probes,
)

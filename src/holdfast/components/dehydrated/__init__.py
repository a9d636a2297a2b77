"""dehydrated: publicly trusted certificates from an ACME certificate authority."""

from holdfast.components.dehydrated.build import build, declare, place
from holdfast.components.dehydrated.probes import probes
from holdfast.model.contract import Component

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

"""An encrypted network between all hosts."""

from holdfast.components.wireguard.build import build, declare, place
from holdfast.components.wireguard.probes import probes
from holdfast.model.contract import Component

component = Component(
    name="wireguard",
    purpose="encrypts all traffic between the hosts",
    place=place,
    declare=declare,
    build=build,
    probes=probes,
    system=True,
)

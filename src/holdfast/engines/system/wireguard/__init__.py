"""An encrypted network between all hosts."""

from holdfast.core.contract.component import Component
from holdfast.engines.system.wireguard.build import build, declare, place
from holdfast.engines.system.wireguard.probes import probes

component = Component(
    name="wireguard",
    purpose="encrypts all traffic between the hosts",
    place=place,
    declare=declare,
    build=build,
    probes=probes,
    system=True,
)

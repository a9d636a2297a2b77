"""The cluster's own certificates."""

from holdfast.components.pki.build import build, declare, place
from holdfast.components.pki.probes import probes
from holdfast.model.contract import Component

component = Component(
    name="pki",
    purpose="renews the certificates inside the cluster",
    place=place,
    declare=declare,
    build=build,
    probes=probes,
    system=True,
)

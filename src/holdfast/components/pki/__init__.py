"""The cluster's internal certificates."""

from holdfast.components.pki.build import build
from holdfast.components.pki.probes import probes
from holdfast.model.contract import Component, on_all_hosts

component = Component(
    name="pki",
    purpose="renews the certificates inside the cluster",
    place=on_all_hosts,
    build=build,
    probes=probes,
    system=True,
)

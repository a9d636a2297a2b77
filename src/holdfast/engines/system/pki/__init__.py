"""The cluster's internal certificates."""

from holdfast.core.contract.component import Component, on_all_hosts
from holdfast.engines.system.pki.build import build
from holdfast.engines.system.pki.probes import probes

component = Component(
    name="pki",
    purpose="renews the certificates inside the cluster",
    place=on_all_hosts,
    build=build,
    probes=probes,
    system=True,
)

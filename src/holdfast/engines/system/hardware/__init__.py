"""Monitoring of the disks, arrays, memory, temperatures, network cards and the clock of physical servers."""

from holdfast.core.contract.component import Component, on_all_hosts
from holdfast.engines.system.hardware.build import build
from holdfast.engines.system.hardware.probes import probes

component = Component(
    name="hardware",
    purpose="early warning of failing disks, memory and network cards",
    place=on_all_hosts,  # The cluster file does not say which hosts are physical.
    build=build,
    probes=probes,
    # A failing disk must not block `holdfast apply`, which the operator needs in order to move work off that host.
    vital=False,
    system=True,
)

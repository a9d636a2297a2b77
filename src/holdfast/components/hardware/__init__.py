"""Monitoring of the disks, arrays, memory, temperatures, network cards and the clock of physical servers."""

from holdfast.components.hardware.build import build
from holdfast.components.hardware.probes import probes
from holdfast.model.contract import Component, on_all_hosts

component = Component(
    name="hardware",
    purpose="early warning of failing disks, memory and network cards",
    place=on_all_hosts,  # The Design cannot distinguish virtual from physical hosts.
    build=build,
    probes=probes,
    # Not vital: an apply is needed to move work away from a failing disk, so such a disk must not block applies.
    vital=False,
    system=True,
)

"""Health of the operating system: units, disk space, clock."""

from holdfast.components.base.build import PROBE
from holdfast.components.base.readings import read_host
from holdfast.model.component import Context
from holdfast.model.probes import Probe, command


def probes(_context: Context) -> tuple[Probe, ...]:
    """Return the single probe that examines the whole host."""
    return (Probe("host", command(PROBE), read_host, units=("chrony.service",)),)

"""Health of the operating system: units, disk space, clock."""

from holdfast.components.base.build import HOSTS_COPY
from holdfast.components.base.readings import read_host
from holdfast.model.component import Context
from holdfast.model.probes import Probe, own_collector


def probes(_context: Context) -> tuple[Probe, ...]:
    """Return the single probe that examines the whole host."""
    collector = own_collector(__package__, installed_file=HOSTS_COPY)
    return (Probe("host", collector, read_host, units=("chrony.service",)),)

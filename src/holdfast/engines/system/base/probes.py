"""Health of the operating system: units, disk space, clock."""

from holdfast.core.contract.context import Context
from holdfast.core.contract.probes import Probe, own_collector
from holdfast.engines.system.base.build import HOSTS_COPY
from holdfast.engines.system.base.readings import read_host


def probes(_context: Context) -> tuple[Probe, ...]:
    """Return the single probe that examines the whole host."""
    collector = own_collector(__package__, installed_file=HOSTS_COPY)
    return (Probe("host", collector, read_host, units=("chrony.service",)),)

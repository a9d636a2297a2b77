"""Health of the operating system: units, disk space, clock."""

from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.inspection import Inspection, Stage
from holdfast.core.contract.probes import Call, Probe, call_of, own_collector
from holdfast.engines.system.base.build import HOSTS_COPY
from holdfast.engines.system.base.inspection import read_host_load
from holdfast.engines.system.base.readings import read_host


def probes(_context: Context) -> tuple[Probe, ...]:
    """Return the single probe that examines the whole host."""
    collector = own_collector(__package__, installed_file=HOSTS_COPY)
    return (Probe("host", collector, read_host, units=("chrony.service",)),)


def inspections(context: Context) -> tuple[Inspection, ...]:
    """Return the inspection of the whole host."""
    peers = {host.address: host.name for host in context.peers if host != context.host}
    collect = Call(f"{__package__}.service.inspection:collect", {"peers": peers})
    return (Inspection(Stage.HOST, collect, call_of(read_host_load, host=context.host.name)),)


def log_files(_context: Context) -> tuple[str, ...]:
    """Return the usual places of error logs that bypass the journal."""
    return ("/var/log/*err*.log", "/var/log/*/*err*.log", "/var/log/php*.log")

"""Probe which host holds the floating address."""

from holdfast.core.contract.context import Context
from holdfast.core.contract.probes import Probe, own_collector
from holdfast.engines.edge.keepalived.build import UNIT, WATCH_SETTINGS_FILE, WATCH_UNIT
from holdfast.engines.edge.keepalived.readings import read_vrrp


def probes(_context: Context) -> tuple[Probe, ...]:
    """Return the probe that checks whether keepalived runs and whether this host has the address."""
    units = (UNIT, WATCH_UNIT)
    collector = own_collector(__package__, settings_file=WATCH_SETTINGS_FILE, units=units)
    return (Probe("vrrp", collector, read_vrrp, units),)

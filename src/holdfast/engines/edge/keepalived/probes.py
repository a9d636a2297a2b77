"""Probe which host holds the floating address."""

from collections.abc import Mapping

from holdfast.core.contract.context import Context
from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import Probe, Reading, own_collector
from holdfast.engines.edge.keepalived.build import UNIT, WATCH_SETTINGS_FILE, WATCH_UNIT
from holdfast.engines.edge.keepalived.readings import HOLDER, read_vrrp


def probes(_context: Context) -> tuple[Probe, ...]:
    """Return the probe that checks whether keepalived runs and whether this host has the address."""
    units = (UNIT, WATCH_UNIT)
    collector = own_collector(__package__, settings_file=WATCH_SETTINGS_FILE, units=units)
    return (Probe("vrrp", collector, read_vrrp, units),)


def find_violations(readings: Mapping[Member, Reading]) -> tuple[str, ...]:
    """Report a violation if several hosts hold the address: clients would reach one of them at random."""
    holders = [member.host for member, reading in sorted(readings.items()) if reading.role == HOLDER]
    return (f"the floating address is held by {' and '.join(holders)} at once",) if len(holders) > 1 else ()

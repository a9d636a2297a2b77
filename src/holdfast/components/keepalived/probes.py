"""Probe which host holds the floating address."""

from collections.abc import Mapping

from holdfast.components.keepalived.build import UNIT, WATCH_SETTINGS_FILE, WATCH_UNIT
from holdfast.components.keepalived.readings import HOLDER, read_vrrp
from holdfast.model.component import Context
from holdfast.model.member import Member
from holdfast.model.probes import Probe, Reading, own_collector


def probes(_context: Context) -> tuple[Probe, ...]:
    """Return the probe that checks whether keepalived runs and whether this host has the address."""
    units = (UNIT, WATCH_UNIT)
    collector = own_collector(__package__, settings_file=WATCH_SETTINGS_FILE, units=units)
    return (Probe("vrrp", collector, read_vrrp, units),)


def find_violations(readings: Mapping[Member, Reading]) -> tuple[str, ...]:
    """Report a violation if several hosts hold the address: clients would reach one of them at random."""
    holders = [member.host for member, reading in sorted(readings.items()) if reading.role == HOLDER]
    return (f"the floating address is held by {' and '.join(holders)} at once",) if len(holders) > 1 else ()

"""Probe whether the tunnel matches its settings, and which peers are reachable through it."""

from functools import partial

from holdfast.core.contract.context import Context
from holdfast.core.contract.probes import Probe, command
from holdfast.engines.system.wireguard.build import PORT, PROGRAM, UNIT
from holdfast.engines.system.wireguard.readings import read_tunnel


def probes(_context: Context) -> tuple[Probe, ...]:
    """Return the probe that inspects the interface itself, not just the unit's state."""
    return (Probe("tunnel", command(PROGRAM, "status"), partial(read_tunnel, port=PORT), units=(UNIT,)),)

"""Probe whether the tunnel matches its settings, and which peers are reachable through it."""

from functools import partial

from holdfast.components.wireguard.build import PORT, PROGRAM, UNIT
from holdfast.components.wireguard.readings import read_tunnel
from holdfast.model.component import Context
from holdfast.model.probes import Probe, command


def probes(_context: Context) -> tuple[Probe, ...]:
    """Return the probe that inspects the interface itself, not just the unit's state."""
    return (Probe("tunnel", command(PROGRAM, "status"), partial(read_tunnel, port=PORT), units=(UNIT,)),)

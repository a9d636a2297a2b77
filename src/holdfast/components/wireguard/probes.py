"""Whether the tunnel is as written, and who is heard through it."""

from functools import partial

from holdfast.components.wireguard.build import PORT, PROGRAM, UNIT
from holdfast.components.wireguard.readings import read_tunnel
from holdfast.model.component import Context
from holdfast.model.probes import Probe


def probes(_context: Context) -> tuple[Probe, ...]:
    """Ask the interface, not the unit."""
    return (Probe("tunnel", (PROGRAM, "status"), partial(read_tunnel, port=PORT), units=(UNIT,)),)

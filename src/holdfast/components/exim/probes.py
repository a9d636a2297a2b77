"""Whether the relay takes mail, and whether mail gets out."""

from holdfast.components.exim.build import RELAY, RUNNER
from holdfast.components.exim.readings import read_relay
from holdfast.model.component import Context
from holdfast.model.mailing import PROGRAM
from holdfast.model.probes import Probe


def probes(_context: Context) -> tuple[Probe, ...]:
    """Greet the relay, and look at its queues."""
    return (Probe("relay", (PROGRAM, "status"), read_relay, (f"{RELAY}.service", f"{RUNNER}.service"), 5.0),)

"""The probe for whether the relay accepts and delivers mail."""

from holdfast.components.exim.build import QUEUE_RUNNER, RELAY
from holdfast.components.exim.readings import read_relay
from holdfast.model.component import Context
from holdfast.model.mailing import PROGRAM
from holdfast.model.probes import Probe


def probes(_context: Context) -> tuple[Probe, ...]:
    """Return a probe that connects to the relay and inspects its queues."""
    return (Probe("relay", (PROGRAM, "status"), read_relay, (f"{RELAY}.service", f"{QUEUE_RUNNER}.service"), 5.0),)

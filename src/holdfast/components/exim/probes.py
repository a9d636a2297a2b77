"""The probe that checks whether the mail relay accepts and delivers mail."""

from holdfast.components.exim.build import QUEUE_RUNNER, RELAY
from holdfast.components.exim.readings import read_relay
from holdfast.model.component import Context
from holdfast.model.mailing import PROGRAM
from holdfast.model.probes import Probe, command


def probes(_context: Context) -> tuple[Probe, ...]:
    """Return a probe that connects to the relay and inspects its queues."""
    units = (f"{RELAY}.service", f"{QUEUE_RUNNER}.service")
    return (Probe("relay", command(PROGRAM, "status"), read_relay, units, timeout_s=5.0),)

"""The probe that checks whether the mail relay accepts and delivers mail."""

from holdfast.core.contract.context import Context
from holdfast.core.contract.probes import Probe, command
from holdfast.engines.mail.exim.build import QUEUE_RUNNER, RELAY
from holdfast.engines.mail.exim.readings import read_relay
from holdfast.engines.mail.senders import PROGRAM


def probes(_context: Context) -> tuple[Probe, ...]:
    """Return a probe that connects to the relay and inspects its queues."""
    units = (f"{RELAY}.service", f"{QUEUE_RUNNER}.service")
    return (Probe("relay", command(PROGRAM, "status"), read_relay, units, timeout_s=5.0),)

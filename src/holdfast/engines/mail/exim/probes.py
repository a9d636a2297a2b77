"""The probe that checks whether the mail relay accepts and delivers mail."""

from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.inspection import Inspection, Stage
from holdfast.core.contract.probes import Probe, call_of, command
from holdfast.engines.mail.exim.build import QUEUE_RUNNER, RELAY
from holdfast.engines.mail.exim.inspection import read_queues
from holdfast.engines.mail.exim.readings import read_relay
from holdfast.engines.mail.senders import PROGRAM


def probes(_context: Context) -> tuple[Probe, ...]:
    """Return a probe that connects to the relay and inspects its queues."""
    units = (f"{RELAY}.service", f"{QUEUE_RUNNER}.service")
    return (Probe("relay", command(PROGRAM, "status"), read_relay, units, timeout_s=5.0),)


def inspections(context: Context) -> tuple[Inspection, ...]:
    """Return the inspection of this host's queues."""
    return (Inspection(Stage.OUTSIDE, command(PROGRAM, "status"), call_of(read_queues, host=context.host.name)),)

"""Probe whether a host's log lines reach every log server."""

from holdfast.components.syslogng.build import NAME, sender_unit
from holdfast.components.syslogng.readings import read_statistics
from holdfast.model.component import Context
from holdfast.model.logs import LogIntakeTerms
from holdfast.model.probes import Probe, host_state


def probes(context: Context) -> tuple[Probe, ...]:
    """Return the probe that reads the statistics of each syslog-ng process. There is one for each log server."""
    servers = [binding.host.name for binding in context.bindings_of(LogIntakeTerms)]
    queries = {f"to {name}": ("syslog-ng-ctl", "stats", f"--control=/run/{NAME}-{name}/control") for name in servers}
    units = tuple(map(sender_unit, servers))
    return (Probe("senders", host_state(outputs=queries), read_statistics, units),)

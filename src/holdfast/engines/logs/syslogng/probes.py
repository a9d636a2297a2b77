"""Probe whether a host's log lines reach every log server."""

from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.logs import LogIntakeTerms
from holdfast.core.contract.probes import Probe, host_state
from holdfast.engines.logs.syslogng.build import NAME, sender_unit
from holdfast.engines.logs.syslogng.readings import read_statistics


def probes(context: Context) -> tuple[Probe, ...]:
    """Return the probe that reads the statistics of each syslog-ng process. There is one for each log server."""
    servers = [binding.host.name for binding in context.bindings_of(LogIntakeTerms)]
    queries = {f"to {name}": ("syslog-ng-ctl", "stats", f"--control=/run/{NAME}-{name}/control") for name in servers}
    units = tuple(map(sender_unit, servers))
    return (Probe("senders", host_state(outputs=queries), read_statistics, units),)

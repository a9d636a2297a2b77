"""Probe whether a host's log lines reach every log server, and every destination of `forward`."""

from holdfast.config.options.forwarding import ForwardingOptions
from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.logs import LogIntakeTerms
from holdfast.core.contract.probes import Probe, host_state
from holdfast.engines.logs.syslogng.build import NAME, forwarder_name, sender_unit
from holdfast.engines.logs.syslogng.readings import read_forwarder, read_statistics

# A destination that drops all packets causes an error about every two minutes. Errors of reading do not count.
_RECENT_ERROR = ("--since=-3min", "--grep=^(?!.*systemd-journal:).*(error|status_code)=", "--lines=1", "--output=cat")


def probes(context: Context) -> tuple[Probe, ...]:
    """Return the probes that read the statistics of each syslog-ng process."""
    servers = [binding.host.name for binding in context.bindings_of(LogIntakeTerms)]
    queries = {f"to {name}": _statistics_argv(name) for name in servers}
    units = tuple(map(sender_unit, servers))
    forwarders = map(_forwarder_probe, sorted(ForwardingOptions.of(context.layer).forward))
    return (Probe("senders", host_state(outputs=queries), read_statistics, units), *forwarders)


def _statistics_argv(sender: str) -> tuple[str, ...]:
    return ("syslog-ng-ctl", "stats", f"--control=/run/{NAME}-{sender}/control")


def _forwarder_probe(destination: str) -> Probe:
    sender = forwarder_name(destination)
    unit = sender_unit(sender)
    outputs = {
        f"to {destination}": _statistics_argv(sender),
        "journal": ("journalctl", f"--unit={unit}", *_RECENT_ERROR),
    }
    return Probe(sender, host_state(outputs=outputs), read_forwarder, (unit,))

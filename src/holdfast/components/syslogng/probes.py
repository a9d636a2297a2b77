"""Probe whether a host's log lines reach every log server."""

from holdfast.components.syslogng.build import NAME, sender_unit
from holdfast.components.syslogng.readings import read_statistics
from holdfast.model.component import Context
from holdfast.model.probes import Probe, command
from holdfast.model.quoting import shell_argv
from holdfast.model.terms import LogStoreTerms

# Arguments: the names of all log servers.
STATISTICS = f"""
for server in "$@"; do
    echo "to $server"
    syslog-ng-ctl stats --control="/run/{NAME}-$server/control" || exit 1
done
"""


def probes(context: Context) -> tuple[Probe, ...]:
    """Return the probe that reads the statistics of every sender."""
    servers = [binding.host.name for binding in context.bindings_of(LogStoreTerms)]
    return (
        Probe(
            "senders", command(*shell_argv(STATISTICS, *servers)), read_statistics, tuple(map(sender_unit, servers))
        ),
    )

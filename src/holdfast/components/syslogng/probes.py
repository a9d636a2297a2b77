"""Whether the lines of a host are sent to every server."""

from holdfast.components.syslogng.build import NAME, unit_for
from holdfast.components.syslogng.readings import read_statistics
from holdfast.model.component import Context
from holdfast.model.probes import Probe
from holdfast.model.quoting import shell
from holdfast.model.terms import LogStoreTerms

# The names of all servers.
STATISTICS = f"""
for server in "$@"; do
    echo "to $server"
    syslog-ng-ctl stats --control="/run/{NAME}-$server/control" || exit 1
done
"""


def probes(context: Context) -> tuple[Probe, ...]:
    """Ask every process what it has sent."""
    servers = [each.host.name for each in context.bound(LogStoreTerms)]
    return (Probe("senders", shell(STATISTICS, *servers), read_statistics, tuple(map(unit_for, servers))),)

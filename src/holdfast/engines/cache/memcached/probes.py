"""Probe whether a server answers, and how full it is."""

from holdfast.core.contract.context import Context
from holdfast.core.contract.probes import Probe, command
from holdfast.engines.cache.memcached.build import PORT, UNIT
from holdfast.engines.cache.memcached.readings import read_stats

# Prints a server's response to `stats`. The script ignores SIGPIPE, so that it can still read the error message of a
# server that rejects the connection. Arguments: address, port.
STATS_SCRIPT = r"""
trap '' PIPE
exec 3<> "/dev/tcp/$1/$2" || exit 1
printf 'stats\r\nquit\r\n' >&3
cat <&3
"""


def probes(context: Context) -> tuple[Probe, ...]:
    """Return the probe that requests the server's counters, as a client would."""
    collector = command("bash", "-c", STATS_SCRIPT, "stats", context.host.address, str(PORT))
    return (Probe("stats", collector, read_stats, units=(UNIT,)),)

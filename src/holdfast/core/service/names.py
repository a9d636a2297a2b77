"""Keep the entries that ``/etc/hosts`` had before the machine joined a cluster, such as its own hostname."""

import socket
from pathlib import Path

from holdfast.host.ledger import read_ledger

HOSTS, FORMER_HOSTS = Path("/etc/hosts"), Path("/var/lib/holdfast/former/etc/hosts")
# The loopback address that Debian gives to the hostname, so that the name resolves even without a network.
HOSTNAME_ADDRESS = "127.0.1.1"


def local_host_lines(cluster_hosts: str) -> str:
    """Return the lines of ``/etc/hosts`` to keep in addition to the cluster's own lines, ``cluster_hosts``."""
    # Once Holdfast has written /etc/hosts, the original entries are in its backup of that file.
    source = FORMER_HOSTS if str(HOSTS) in read_ledger()["files"] else HOSTS
    former_hosts = source.read_text(errors="replace") if source.is_file() else ""
    return "\n".join(merge_host_lines(cluster_hosts, former_hosts, socket.gethostname()))


def merge_host_lines(cluster_hosts: str, former_hosts: str, hostname: str) -> list[str]:
    """Return the former lines without the cluster's names, plus a line for the hostname if no line has it.

    The cluster's names are removed because each must resolve to its real address only: engines look up their own
    name and announce the result to other hosts.
    """
    cluster_names = {name for _, names in parse_hosts(cluster_hosts) for name in names}
    retained_entries = [
        (address, [name for name in names if name not in cluster_names])
        for address, names in parse_hosts(former_hosts)
    ]
    known_names = cluster_names.union(*(names for _, names in retained_entries))
    short_hostname = hostname.partition(".")[0]
    missing_names = [name for name in dict.fromkeys((hostname, short_hostname)) if name and name not in known_names]
    entries = [*retained_entries, (HOSTNAME_ADDRESS, missing_names)]
    return [" ".join((address, *names)) for address, names in entries if names]


def parse_hosts(text: str) -> list[tuple[str, list[str]]]:
    """Return every address in a hosts file with its names."""
    lines = (line.partition("#")[0].split() for line in text.splitlines())
    return [(address, names) for address, *names in filter(None, lines)]

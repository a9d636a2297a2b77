"""Names that a machine knew before it came into a cluster: its own, and what its owner wrote down."""

import socket
from pathlib import Path

from holdfast.host.ledger import read_ledger

HOSTS, FORMER = Path("/etc/hosts"), Path("/var/lib/holdfast/former/etc/hosts")
# As Debian does it: the own name means an address even without a network.
OWN_ADDRESS = "127.0.1.1"


def own_names(cluster: str) -> str:
    """Return lines for ``/etc/hosts`` besides those of the cluster."""
    source = FORMER if str(HOSTS) in read_ledger()["files"] else HOSTS
    former = source.read_text(errors="replace") if source.is_file() else ""
    return "\n".join(lines_beside(cluster, former, socket.gethostname()))


def lines_beside(cluster: str, former: str, own: str) -> list[str]:
    """Return the former lines without names of the cluster, and one for the own name if it has none.

    A host's name in the cluster must mean its real address only: others are told it.
    """
    taken = {name for _, names in entries(cluster) for name in names}
    kept = [(address, [name for name in names if name not in taken]) for address, names in entries(former)]
    known = taken.union(*(names for _, names in kept))
    names = [name for name in dict.fromkeys((own, own.partition(".")[0])) if name and name not in known]
    return [" ".join((address, *names)) for address, names in (*kept, (OWN_ADDRESS, names)) if names]


def entries(text: str) -> list[tuple[str, list[str]]]:
    """Return every address of a file of hosts with its names."""
    lines = (line.partition("#")[0].split() for line in text.splitlines())
    return [(address, names) for address, *names in filter(None, lines)]

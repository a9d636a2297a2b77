"""Count the open connections of visitors."""

from collections import Counter
from collections.abc import Sequence
from typing import Any

from holdfast.host.collectors import read_stdout


def collect(ports: Sequence[int]) -> dict[str, Any]:
    """Return statistics on the TCP connections to ``ports``.

    - ``connections``: the number of established connections.
    - ``top_client``: a list with at most one pair: the client with the most connections, and their number.
    - ``queued``: the number of connections that nginx has not accepted yet.
    """
    port_filter = " or ".join(f"sport = :{port}" for port in ports)
    # The columns of ss are: state, receive queue, send queue, local address, peer address.
    sockets = [line.split() for line in read_stdout("ss", "-Htan", port_filter).splitlines()]
    clients = Counter(fields[4].rpartition(":")[0] for fields in sockets if fields[0] == "ESTAB")
    queued = sum(int(fields[1]) for fields in sockets if fields[0] == "LISTEN")
    return {"connections": clients.total(), "top_client": clients.most_common(1), "queued": queued}

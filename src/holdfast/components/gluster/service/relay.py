"""A local socket that connects the client to any reachable server, from which it receives changes to the volume.

Given a list of servers, the client moves to the next whenever a connection ends, and stays with the last one for ever
(`mgmt_rpc_notify`). When that host was gone, the client kept writing to the old set of bricks.
"""

import os
import socket

from holdfast.host.errors import HostError

from .facts import facts

CONNECT_TIMEOUT_S = 1.0
TLS = "cert=/etc/ssl/glusterfs.pem,key=/etc/ssl/glusterfs.key,cafile=/etc/ssl/glusterfs.ca"
# A server without power does not close the connection, so drop it after 6 s.
KEEPALIVE = "keepalive,keepidle=3,keepintvl=1,keepcnt=3"


def relay(port: int) -> None:
    """Connect stdin and stdout to the first server that answers, trying the local one first. Raises HostError."""
    cluster = facts()
    for host in sorted(cluster.servers, key=lambda name: name != cluster.own):
        if accepts_connections(host, port):
            server = f"OPENSSL:{host}:{port},connect-timeout={CONNECT_TIMEOUT_S},{TLS},{KEEPALIVE}"
            os.execv("/usr/bin/socat", ["socat", "-d0", "STDIO", server])  # noqa: S606
    raise HostError(f"no server of the shared files answers: {', '.join(cluster.servers)}")


def accepts_connections(host: str, port: int) -> bool:
    """Return whether a host accepts connections on a port."""
    try:
        socket.create_connection((host, port), CONNECT_TIMEOUT_S).close()
    except OSError:
        return False
    return True

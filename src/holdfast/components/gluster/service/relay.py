"""How the client hears of changes to the volume: through a local socket that leads to any server that answers.

Given a list of servers, it takes the next one whenever a connection ends, and stays with the last one for ever
(`mgmt_rpc_notify`). When that host was gone, it went on writing to the old set of bricks.
"""

import os
import socket

from holdfast.host.errors import Failed

from .facts import facts

CONNECT_S = 1.0
TLS = "cert=/etc/ssl/glusterfs.pem,key=/etc/ssl/glusterfs.key,cafile=/etc/ssl/glusterfs.ca"
# A server without power says nothing: it is given up after 6 s.
KEEPALIVE = "keepalive,keepidle=3,keepintvl=1,keepcnt=3"


def relay(port: int) -> None:
    """Connect standard input and output to the first server that answers, this one if it does. Raises Failed."""
    known = facts()
    for host in sorted(known.servers, key=lambda name: name != known.own):
        if answers(host, port):
            server = f"OPENSSL:{host}:{port},connect-timeout={CONNECT_S},{TLS},{KEEPALIVE}"
            os.execv("/usr/bin/socat", ["socat", "-d0", "STDIO", server])  # noqa: S606
    raise Failed(f"no server of the shared files answers: {', '.join(known.servers)}")


def answers(host: str, port: int) -> bool:
    """Tell whether a host takes connections at a port."""
    try:
        socket.create_connection((host, port), CONNECT_S).close()
    except OSError:
        return False
    return True

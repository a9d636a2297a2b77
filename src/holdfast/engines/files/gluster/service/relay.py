"""Connect the GlusterFS client to any reachable server, through a local socket.

The client needs this connection to learn of changes to the volume, such as a new brick.

The client could be given a list of servers instead, but it moves to the next server whenever a connection ends, and
stays with the last one for good (`mgmt_rpc_notify` in GlusterFS). If that last server were gone, the client would
learn of no new brick, and would keep writing to the old set of bricks.
"""

import os

from holdfast.host.errors import HostError
from holdfast.host.peers import accepts_connections

from .facts import read_settings

CONNECT_TIMEOUT_S = 1.0
TLS_OPTIONS = "cert=/etc/ssl/glusterfs.pem,key=/etc/ssl/glusterfs.key,cafile=/etc/ssl/glusterfs.ca"
# A server without power does not close the connection, so drop the connection after 6 s of silence.
KEEPALIVE_OPTIONS = "keepalive,keepidle=3,keepintvl=1,keepcnt=3"


def relay(port: int) -> None:
    """Connect stdin and stdout to the first server that answers, trying the local one first. Raises HostError."""
    settings = read_settings()
    for host in sorted(settings.servers, key=lambda name: name != settings.local_host):
        if accepts_connections((host, port), CONNECT_TIMEOUT_S):
            server = f"OPENSSL:{host}:{port},connect-timeout={CONNECT_TIMEOUT_S},{TLS_OPTIONS},{KEEPALIVE_OPTIONS}"
            os.execv("/usr/bin/socat", ["socat", "-d0", "STDIO", server])  # noqa: S606
    raise HostError(f"no server of the shared files answers: {', '.join(settings.servers)}")

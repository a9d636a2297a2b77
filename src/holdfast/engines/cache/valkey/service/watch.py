"""Report the role of this host's cache server, for frequent polling: cache-tool watch SETTINGS

Prints one line per line of standard input. "master 2" is a primary with two replicas that are connected and
do not lag too much. "master -" is a primary that needs no replica. A line that starts with "slave" is a replica.
Anything else means that the server did not answer.
"""

import socket
import ssl
import sys

from holdfast.host.peers import client_tls_context

from .cache import TIMEOUT_S, CacheSettings, read_cache


class ServerConnection:
    """A persistent connection to this host's server. Starting a process for every query would cost too much."""

    def __init__(self, settings: CacheSettings, context: ssl.SSLContext) -> None:
        tcp_socket = socket.create_connection((settings.local_address, settings.port), TIMEOUT_S)
        self.tls_socket = context.wrap_socket(tcp_socket, server_hostname=settings.local_address)
        self.file = self.tls_socket.makefile("rb")
        self.send_command(f"AUTH probe {settings.passwords['probe']}")

    def send_command(self, command: str) -> str:
        """Send a command and return the reply's first line. Raises OSError, or ValueError for an error reply."""
        self.tls_socket.sendall(f"{command}\r\n".encode())
        first_line = self.file.readline().decode().strip()
        # In Valkey's protocol, "+" starts a one-line reply, and "$" precedes the size of a longer one.
        if not first_line.startswith(("+", "$")):
            raise ValueError(first_line or "the connection ended")
        return first_line

    def info(self) -> dict[str, str]:
        """Return INFO replication as a dictionary."""
        size_bytes = int(self.send_command("INFO replication")[1:])
        text = self.file.read(size_bytes + len(b"\r\n")).decode()
        return dict(line.split(":", 1) for line in text.splitlines() if ":" in line)


def main(settings_file: str) -> None:
    """Print the server's role for each line of standard input. The connection is reopened after a failure."""
    settings = read_cache(settings_file).settings
    context, connection = client_tls_context(settings.tls_folder), None
    for _ in sys.stdin:
        try:
            connection = connection or ServerConnection(settings, context)
            fields = connection.info()
            print(fields["role"], fields.get("min_slaves_good_slaves", "-"), flush=True)
        except (OSError, ValueError, KeyError) as error:
            connection = None
            print(f"silent: {type(error).__name__}", flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])

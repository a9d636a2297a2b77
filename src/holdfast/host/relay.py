"""A loopback relay that adds TLS to the database sessions of clients without TLS support.

Databases negotiate TLS inside their own protocols, so a plain TLS tunnel does not work. Each engine provides the
`Handshake` of its protocol; after the handshake, bytes are forwarded unparsed. The relay knows no passwords:
clients log in to the database themselves.
"""

import asyncio
import socket
import ssl
import sys
from collections.abc import Awaitable, Callable
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from functools import partial

from holdfast.host.errors import HostError
from holdfast.host.notify import notify

LOOPBACK = "127.0.0.1"
# The relay connects to the *router*, the local proxy that forwards sessions to the database's leader. This timeout
# exceeds the longest time that the router lets a session wait, first for a leader and then in its queue.
HANDSHAKE_TIMEOUT_S = 60.0
CHUNK_BYTES = 256 * 1024
BACKLOG = 1024


@dataclass(frozen=True, slots=True)
class Stream:
    """One end of a session."""

    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter


class PlaintextUpstream:
    """The connection to the database server before TLS has started.

    It is unbuffered. With a buffer, plaintext that an attacker injects could later be mistaken for encrypted data.
    """

    def __init__(self, connection: socket.socket, ca_file: str, cleanup: ExitStack) -> None:
        self._connection, self._ca_file, self._cleanup = connection, ca_file, cleanup

    async def readexactly(self, size_bytes: int) -> bytes:
        """Read exactly ``size_bytes`` bytes. Raises EOFError."""
        data = b""
        while len(data) < size_bytes:
            if not (chunk := await asyncio.get_running_loop().sock_recv(self._connection, size_bytes - len(data))):
                raise EOFError
            data += chunk
        return data

    async def send(self, data: bytes) -> None:
        """Send bytes in the clear."""
        await asyncio.get_running_loop().sock_sendall(self._connection, data)

    async def start_tls(self) -> Stream:
        """Start TLS. Raises ssl.SSLError unless the server presents a certificate of the cluster."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        # Read the CA file for each session, because a rotation of the CA replaces it.
        context.load_verify_locations(self._ca_file)
        return self._make_stream(
            *await asyncio.open_connection(sock=self._connection, ssl=context, server_hostname=LOOPBACK)
        )

    async def pass_through(self) -> Stream:
        """Return the connection as a plain stream, for a client that negotiates TLS itself."""
        return self._make_stream(*await asyncio.open_connection(sock=self._connection))

    def _make_stream(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> Stream:
        # The asyncio transport now owns the socket, so the cleanup must close the writer instead of the socket.
        self._cleanup.pop_all()
        self._cleanup.callback(writer.close)
        return Stream(reader, writer)


# A function that exchanges the first messages of the protocol with the client and with the server. All later bytes
# can be forwarded unchanged. The function returns the server's stream, or raises HostError.
Handshake = Callable[[Stream, PlaintextUpstream], Awaitable[Stream]]


def main(handshake: Handshake, ca_file: str, *routes: str) -> None:
    """Serve forever. Each route is ``LISTEN_PORT:ROUTER_PORT``."""
    asyncio.run(_serve(handshake, ca_file, routes))


async def _serve(handshake: Handshake, ca_file: str, routes: tuple[str, ...]) -> None:
    listeners = []
    for listen_port, router_port in (route.split(":") for route in routes):
        relay = partial(relay_session, handshake, ca_file, int(router_port))
        listeners.append(await asyncio.start_server(relay, LOOPBACK, int(listen_port), backlog=BACKLOG))
    notify("READY=1")
    await asyncio.gather(*(listener.serve_forever() for listener in listeners))


async def relay_session(
    handshake: Handshake, ca_file: str, port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
) -> None:
    """Relay one client's session to a local port, until either side closes its connection."""
    client = Stream(reader, writer)
    with ExitStack() as client_cleanup, ExitStack() as upstream_cleanup:
        client_cleanup.callback(writer.close)
        # asyncio turns Nagle's algorithm off only if the socket is created with IPPROTO_TCP.
        connection = upstream_cleanup.enter_context(
            socket.socket(socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP)
        )
        connection.setblocking(False)
        try:
            async with asyncio.timeout(HANDSHAKE_TIMEOUT_S):
                await asyncio.get_running_loop().sock_connect(connection, (LOOPBACK, port))
                server = await handshake(client, PlaintextUpstream(connection, ca_file, upstream_cleanup))
        except (EOFError, ConnectionError):
            # The client disconnected, or the router has no leader and reports that itself.
            return
        except (OSError, HostError) as error:
            print(
                f"cannot open a session to port {port}: {str(error) or 'it timed out'}", file=sys.stderr, flush=True
            )
            return
        tasks = [asyncio.create_task(_forward(client, server)), asyncio.create_task(_forward(server, client))]
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        for task in tasks:
            task.cancel()


async def _forward(source: Stream, target: Stream) -> None:
    with suppress(OSError):
        while data := await source.reader.read(CHUNK_BYTES):
            target.writer.write(data)
            await target.writer.drain()

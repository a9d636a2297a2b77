"""A loopback relay that adds TLS to the database sessions of clients that do not support it.

Databases negotiate TLS inside their own protocols, so a plain TLS tunnel does not work. Each engine provides the
`Handshake` of its protocol; after it, bytes are forwarded unparsed. The relay has no password: clients log in.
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
# Longer than a session can wait at the router, first for a leader and then in the queue.
HANDSHAKE_TIMEOUT_S = 60.0
CHUNK_BYTES = 256 * 1024
BACKLOG = 1024


@dataclass(frozen=True, slots=True)
class Stream:
    """One end of a session."""

    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter


class PlaintextUpstream:
    """The connection to the server before TLS. Unbuffered, so that injected plaintext cannot pass as encrypted."""

    def __init__(self, connection: socket.socket, authority: str, closing: ExitStack) -> None:
        self._connection, self._authority, self._closing = connection, authority, closing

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
        # Reload for each session, because a rotation replaces the file.
        context.load_verify_locations(self._authority)
        return self._stream(
            *await asyncio.open_connection(sock=self._connection, ssl=context, server_hostname=LOOPBACK)
        )

    async def pass_through(self) -> Stream:
        """Return the connection as a plain stream, for a client that negotiates TLS itself."""
        return self._stream(*await asyncio.open_connection(sock=self._connection))

    def _stream(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> Stream:
        # The transport closes the socket from now on.
        self._closing.pop_all()
        self._closing.callback(writer.close)
        return Stream(reader, writer)


# Brings client and server to the same point in their protocol, and returns the server's stream. Raises HostError.
Handshake = Callable[[Stream, PlaintextUpstream], Awaitable[Stream]]


def main(handshake: Handshake, authority: str, *routes: str) -> None:
    """Serve forever. ``authority`` is the path of the CA file. Each route is ``LISTEN_PORT:ROUTER_PORT``."""
    asyncio.run(_serve(handshake, authority, routes))


async def _serve(handshake: Handshake, authority: str, routes: tuple[str, ...]) -> None:
    servers = [
        await asyncio.start_server(
            partial(relay_session, handshake, authority, int(router_port)),
            LOOPBACK,
            int(listen_port),
            backlog=BACKLOG,
        )
        for listen_port, router_port in (route.split(":") for route in routes)
    ]
    notify("READY=1")
    await asyncio.gather(*(server.serve_forever() for server in servers))


async def relay_session(
    handshake: Handshake, authority: str, port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
) -> None:
    """Relay one client to a port, until either side ends."""
    client = Stream(reader, writer)
    with ExitStack() as cleanup, ExitStack() as upstream:
        cleanup.callback(writer.close)
        # Without the protocol's number asyncio leaves Nagle's algorithm on.
        connection = upstream.enter_context(socket.socket(socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP))
        connection.setblocking(False)
        try:
            async with asyncio.timeout(HANDSHAKE_TIMEOUT_S):
                await asyncio.get_running_loop().sock_connect(connection, (LOOPBACK, port))
                server = await handshake(client, PlaintextUpstream(connection, authority, upstream))
        except (EOFError, ConnectionError):
            # The client disconnected, or the router has no leader and reports that itself.
            return
        except (OSError, HostError) as error:
            print(
                f"cannot open a session to port {port}: {str(error) or 'it timed out'}", file=sys.stderr, flush=True
            )
            return
        tasks = [asyncio.create_task(_forward(*ends)) for ends in ((client, server), (server, client))]
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        for task in tasks:
            task.cancel()


async def _forward(source: Stream, target: Stream) -> None:
    with suppress(OSError):
        while data := await source.reader.read(CHUNK_BYTES):
            target.writer.write(data)
            await target.writer.drain()

"""A relay on loopback that encrypts the sessions of clients that cannot.

Databases agree on TLS inside their own protocols, so a plain TLS tunnel does not reach them. Each engine brings the
`Handshake` of its protocol; after it, bytes pass unread. The relay has no password: clients log in themselves.
"""

import asyncio
import socket
import ssl
import sys
from collections.abc import Awaitable, Callable
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from functools import partial

from holdfast.host.errors import Failed
from holdfast.host.notify import notify

LOCAL = "127.0.0.1"
# Longer than the router lets a session wait for a leader, and then for its turn.
HANDSHAKE_TIMEOUT_S = 60.0
CHUNK_BYTES = 256 * 1024
BACKLOG = 1024


@dataclass(frozen=True, slots=True)
class Stream:
    """One end of a session."""

    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter


class Server:
    """A connection before TLS. Unbuffered: else a stranger's bytes could wait, and pass for encrypted ones."""

    def __init__(self, connection: socket.socket, authority: str, closing: ExitStack) -> None:
        self._connection, self._authority, self._closing = connection, authority, closing

    async def readexactly(self, size_bytes: int) -> bytes:
        """Return so many bytes. Raises EOFError."""
        data = b""
        while len(data) < size_bytes:
            if not (more := await asyncio.get_running_loop().sock_recv(self._connection, size_bytes - len(data))):
                raise EOFError
            data += more
        return data

    async def send(self, data: bytes) -> None:
        """Send bytes in the clear."""
        await asyncio.get_running_loop().sock_sendall(self._connection, data)

    async def encrypted(self) -> Stream:
        """Begin TLS. Raises ssl.SSLError unless the server has a certificate of the cluster."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        # For each session: a rotation replaces the file.
        context.load_verify_locations(self._authority)
        return self._stream(*await asyncio.open_connection(sock=self._connection, ssl=context, server_hostname=LOCAL))

    async def unchanged(self) -> Stream:
        """Leave TLS to a client that asks for it."""
        return self._stream(*await asyncio.open_connection(sock=self._connection))

    def _stream(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> Stream:
        # The transport closes the socket from now on.
        self._closing.pop_all()
        self._closing.callback(writer.close)
        return Stream(reader, writer)


# Takes a client and its server up to where both speak of the same; returns the server's end. Raises Failed.
Handshake = Callable[[Stream, Server], Awaitable[Stream]]


def main(handshake: Handshake, authority: str, *routes: str) -> None:
    """Serve for ever. ``authority``: the file with the CA. Each route is ``PORT:PORT``, its own and the router's."""
    asyncio.run(_serve(handshake, authority, routes))


async def _serve(handshake: Handshake, authority: str, routes: tuple[str, ...]) -> None:
    servers = [
        await asyncio.start_server(partial(session, handshake, authority, int(to)), LOCAL, int(own), backlog=BACKLOG)
        for own, to in (each.split(":") for each in routes)
    ]
    notify("READY=1")
    await asyncio.gather(*(each.serve_forever() for each in servers))


async def session(
    handshake: Handshake, authority: str, port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
) -> None:
    """Relay one client to a port, until either side ends."""
    client = Stream(reader, writer)
    with ExitStack() as both, ExitStack() as upstream:
        both.callback(writer.close)
        # Without the protocol's number asyncio leaves Nagle's algorithm on.
        connection = upstream.enter_context(socket.socket(socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP))
        connection.setblocking(False)
        try:
            async with asyncio.timeout(HANDSHAKE_TIMEOUT_S):
                await asyncio.get_running_loop().sock_connect(connection, (LOCAL, port))
                server = await handshake(client, Server(connection, authority, upstream))
        except (EOFError, ConnectionError):
            # The client has left, or the router knows no leader and says so itself.
            return
        except (OSError, Failed) as error:
            print(f"no session with port {port}: {str(error) or 'it timed out'}", file=sys.stderr, flush=True)
            return
        ways = [asyncio.create_task(_pass_on(*each)) for each in ((client, server), (server, client))]
        await asyncio.wait(ways, return_when=asyncio.FIRST_COMPLETED)
        for each in ways:
            each.cancel()


async def _pass_on(source: Stream, target: Stream) -> None:
    with suppress(OSError):
        while data := await source.reader.read(CHUNK_BYTES):
            target.writer.write(data)
            await target.writer.drain()

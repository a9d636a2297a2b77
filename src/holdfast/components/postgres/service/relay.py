#!/usr/bin/python3 -Es
"""Encrypts the sessions of clients that cannot: relay AUTHORITY PORT:PORT…"""

import struct
import sys

from holdfast.host import relay
from holdfast.host.errors import Failed

SSL_REQUEST, GSSENC_REQUEST = (struct.pack("!II", 8, code) for code in (80877103, 80877104))
# The server's own limit for a first message.
STARTUP_MAX_BYTES = 10000
SASL = struct.pack("!I", 10)


async def handshake(client: relay.Stream, server: relay.Server) -> relay.Stream:
    """Ask for TLS in the client's place, and pass its first message on. Raises Failed."""
    while (startup := await first_message(client)) in (SSL_REQUEST, GSSENC_REQUEST):
        client.writer.write(b"N")
    await server.send(SSL_REQUEST)
    if await server.readexactly(1) != b"S":
        raise Failed("the server refuses TLS")
    secure = await server.encrypted()
    secure.writer.write(startup)
    while True:
        kind, size_bytes = struct.unpack("!cI", await secure.reader.readexactly(5))
        body = await secure.reader.readexactly(size_bytes - 4)
        if kind == b"R" and body.startswith(SASL):
            # Channel binding needs the client's own TLS, and libpq gives up when it is offered without.
            body = body.replace(b"SCRAM-SHA-256-PLUS\0", b"")
        client.writer.write(struct.pack("!cI", kind, len(body) + 4) + body)
        # A word on the protocol's version may come first.
        if kind != b"v":
            return secure


async def first_message(client: relay.Stream) -> bytes:
    """Return a message without a type, as a session begins with. Raises Failed."""
    head = await client.reader.readexactly(4)
    if not 8 <= (size_bytes := int.from_bytes(head, "big")) <= STARTUP_MAX_BYTES:
        raise Failed("the client speaks another protocol")
    return head + await client.reader.readexactly(size_bytes - 4)


if __name__ == "__main__":
    relay.main(handshake, *sys.argv[1:])

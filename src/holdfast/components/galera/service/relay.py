#!/usr/bin/python3 -Es
"""Encrypts the sessions of clients that cannot: relay AUTHORITY PORT:PORT…"""

import asyncio
import sys

from holdfast.host import relay
from holdfast.host.errors import Failed

# CLIENT_SSL is this bit in the second byte of a client's capabilities.
CLIENT_SSL = 0x08
# A request for TLS is the beginning of a login, up to the user's name.
SSL_REQUEST_BYTES = 32
# Twice what the attributes of a connection may have. The protocol allows 16 MB, to clients without a password.
LOGIN_MAX_BYTES = 2**17
OK, ERROR = b"\x00", b"\xff"


async def handshake(client: relay.Stream, server: relay.Server) -> relay.Stream:
    """Ask for TLS in the client's place, and pass its login on. Raises Failed.

    The client does not count that request: until the login ends, the server's numbers are one ahead.
    """
    client.writer.write(packet(*await read(server)))
    number, login = await read(client.reader)
    if len(login) < SSL_REQUEST_BYTES:
        raise Failed("the client speaks another protocol")
    if login[1] & CLIENT_SSL:
        # The greeting still offers TLS: newer clients insist on it, unless they are told otherwise.
        await server.send(packet(number, login))
        return await server.unchanged()
    login = bytes((login[0], login[1] | CLIENT_SSL)) + login[2:]
    await server.send(packet(number, login[:SSL_REQUEST_BYTES]))
    secure = await server.encrypted()
    while True:
        secure.writer.write(packet(number + 1, login))
        number, answer = await read(secure.reader)
        client.writer.write(packet(number - 1, answer))
        if answer.startswith((OK, ERROR)):
            return secure
        number, login = await read(client.reader)


async def read(source: asyncio.StreamReader | relay.Server) -> tuple[int, bytes]:
    """Return the sequence number and the payload of the next packet. Raises EOFError, Failed."""
    head = await source.readexactly(4)
    if (size_bytes := int.from_bytes(head[:3], "little")) > LOGIN_MAX_BYTES:
        raise Failed("the login is too long")
    return head[3], await source.readexactly(size_bytes)


def packet(number: int, payload: bytes) -> bytes:
    """Return a packet as it travels."""
    return len(payload).to_bytes(3, "little") + bytes((number % 256,)) + payload


if __name__ == "__main__":
    relay.main(handshake, *sys.argv[1:])

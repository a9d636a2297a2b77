"""Encrypt the sessions of clients that do not use TLS: relay CA_FILE LISTEN_PORT:ROUTER_PORT…"""

import asyncio
import sys

from holdfast.host import relay
from holdfast.host.errors import HostError

# The TLS flag, in the second byte of a client's capabilities.
CLIENT_SSL = 0x08
# A request for TLS consists of the first bytes of a login packet, up to the user's name.
SSL_REQUEST_BYTES = 32
# This is twice the maximum size of a login's connection attributes. Without a limit, the protocol would let an
# unauthenticated client send 16 MB.
LOGIN_MAX_BYTES = 2**17
OK, ERROR = b"\x00", b"\xff"


async def handshake(client: relay.Stream, server: relay.PlaintextUpstream) -> relay.Stream:
    """Request TLS on the client's behalf, and forward its login. Raises HostError.

    The request is an extra packet that the client does not know of. Until the login ends, sequence numbers are
    therefore one higher on the server's side than on the client's, and this function translates them.
    """
    client.writer.write(encode_packet(*await read_packet(server)))
    sequence, login = await read_packet(client.reader)
    if len(login) < SSL_REQUEST_BYTES:
        raise HostError("the client speaks another protocol")
    if login[1] & CLIENT_SSL:
        # This client uses TLS itself. It can do so because the server's greeting was forwarded with its offer of TLS.
        # That offer cannot be removed, since newer clients refuse a server that lacks it.
        await server.send(encode_packet(sequence, login))
        return await server.pass_through()
    login = bytes((login[0], login[1] | CLIENT_SSL)) + login[2:]
    await server.send(encode_packet(sequence, login[:SSL_REQUEST_BYTES]))
    tls_stream = await server.start_tls()
    while True:
        tls_stream.writer.write(encode_packet(sequence + 1, login))
        sequence, answer = await read_packet(tls_stream.reader)
        client.writer.write(encode_packet(sequence - 1, answer))
        if answer.startswith((OK, ERROR)):
            return tls_stream
        sequence, login = await read_packet(client.reader)


async def read_packet(source: asyncio.StreamReader | relay.PlaintextUpstream) -> tuple[int, bytes]:
    """Return the sequence number and the payload of the next packet. Raises EOFError, HostError."""
    header = await source.readexactly(4)
    if (size_bytes := int.from_bytes(header[:3], "little")) > LOGIN_MAX_BYTES:
        raise HostError("the login is too long")
    return header[3], await source.readexactly(size_bytes)


def encode_packet(sequence: int, payload: bytes) -> bytes:
    """Return a packet in its wire format."""
    return len(payload).to_bytes(3, "little") + bytes((sequence % 256,)) + payload


if __name__ == "__main__":
    relay.main(handshake, *sys.argv[1:])

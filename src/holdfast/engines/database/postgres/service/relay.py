"""Add TLS to the sessions of clients that do not support it: relay CA_FILE PORT:PORT…

CA_FILE is the file with the CA's certificate. `host/relay.py` accepts the connections and forwards their data; this
module has only PostgreSQL's handshake.
"""

import struct
import sys

from holdfast.host import relay
from holdfast.host.errors import HostError

# The messages by which a client asks for encryption. The server answers "S" to start TLS, or "N" to refuse.
SSL_REQUEST, GSSENC_REQUEST = (struct.pack("!II", 8, code) for code in (80877103, 80877104))
# The server's own size limit for a startup message.
STARTUP_MAX_BYTES = 10000
# An authentication request (message type "R") begins with this code if it lists the server's SASL mechanisms.
SASL_AUTH_CODE = struct.pack("!I", 10)


async def handshake(client: relay.Stream, server: relay.PlaintextUpstream) -> relay.Stream:
    """Negotiate TLS on the client's behalf, and forward its startup message. Raises HostError."""
    while (startup := await read_startup_message(client)) in (SSL_REQUEST, GSSENC_REQUEST):
        # The connection from the client stays unencrypted.
        client.writer.write(b"N")
    await server.send(SSL_REQUEST)
    if await server.readexactly(1) != b"S":
        raise HostError("the server refuses TLS")
    tls_stream = await server.start_tls()
    tls_stream.writer.write(startup)
    while True:
        # A message begins with a type byte and a 4-byte length. The length includes those 4 bytes.
        message_type, size_bytes = struct.unpack("!cI", await tls_stream.reader.readexactly(5))
        body = await tls_stream.reader.readexactly(size_bytes - 4)
        if message_type == b"R" and body.startswith(SASL_AUTH_CODE):
            # Remove the mechanism with channel binding. It works only if the client itself uses TLS, and libpq fails
            # if a server offers it on a connection without TLS.
            body = body.replace(b"SCRAM-SHA-256-PLUS\0", b"")
        client.writer.write(struct.pack("!cI", message_type, len(body) + 4) + body)
        # A NegotiateProtocolVersion message (type "v") may precede the authentication request.
        if message_type != b"v":
            return tls_stream


async def read_startup_message(client: relay.Stream) -> bytes:
    """Read a message without a type byte, as sent at the start of a session. Raises HostError."""
    length_field = await client.reader.readexactly(4)
    if not 8 <= (size_bytes := int.from_bytes(length_field, "big")) <= STARTUP_MAX_BYTES:
        raise HostError("the client speaks another protocol")
    return length_field + await client.reader.readexactly(size_bytes - 4)


if __name__ == "__main__":
    relay.main(handshake, *sys.argv[1:])

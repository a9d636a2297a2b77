"""A loopback relay that makes pgBackRest retry the requests that an object storage throttles.

Before version 2.57, pgBackRest retries after a status of 5xx, but gives up at a 429. Repeating its command is no
remedy: a backup would start again from its beginning, and an interrupted `stanza-create` leaves a repository that it
cannot complete. So the relay changes 429 to 503. All other bytes pass unchanged, including the signatures.
"""

import asyncio
import socket
import ssl
from contextlib import closing, suppress
from functools import cache, partial
from pathlib import Path
from typing import NamedTuple

from holdfast.host.errors import HostError
from holdfast.host.peers import run_in_background
from holdfast.host.relay import CHUNK_BYTES, HANDSHAKE_TIMEOUT_S, LOOPBACK

THROTTLED, UNAVAILABLE = b"HTTP/1.1 429", b"HTTP/1.1 503"


class Storage(NamedTuple):
    """The server of a bucket. ``ca_file`` is None if a public authority has issued its certificate."""

    hostname: str
    port: int
    ca_file: str | None
    access_key: str


@cache
def start_relay(storage: Storage, tls_folder: Path) -> int:
    """Relay connections to a storage until this process ends, and return the relay's port. Raises HostError."""
    # pgBackRest speaks only HTTPS. It need not verify this certificate, because the port is ours while it runs.
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    try:
        context.load_cert_chain(tls_folder / "host.crt", tls_folder / "host.key")
    except OSError as error:
        raise HostError(f"the certificate in {tls_folder} cannot be used: {error}") from None
    listener = socket.create_server((LOOPBACK, 0))
    listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    async def serve() -> None:
        server = await asyncio.start_server(partial(_relay_connection, storage), sock=listener, ssl=context)
        await server.serve_forever()

    run_in_background(asyncio.run, serve())
    return int(listener.getsockname()[1])


async def _relay_connection(storage: Storage, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with closing(writer), suppress(OSError, EOFError, asyncio.LimitOverrunError):
        async with asyncio.timeout(HANDSHAKE_TIMEOUT_S):
            first_headers = await reader.readuntil(b"\r\n\r\n")
            # Every user of this host can reach the port, even one whom the firewall keeps away from the storage.
            if f"Credential={storage.access_key}/".encode() not in first_headers:
                return
            try:
                storage_reader, storage_writer = await _connect(storage)
            except OSError as error:
                # pgBackRest shows the reason. It retries after 502, which would not help with a wrong certificate.
                status = 400 if isinstance(error, ssl.SSLCertVerificationError) else 502
                await _refuse(reader, writer, f"{status} {storage.hostname}: {error}")
                return
        with closing(storage_writer):
            storage_writer.write(first_headers)
            tasks = [
                asyncio.create_task(_forward(*ends)) for ends in ((reader, storage_writer), (storage_reader, writer))
            ]
            await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            for task in tasks:
                task.cancel()


async def _refuse(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, status: str) -> None:
    writer.write(f"HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: 0\r\n\r\n".encode())
    # A client that is still sending its body would see a broken connection instead of the reason.
    while await reader.read(CHUNK_BYTES):
        pass


async def _connect(storage: Storage) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    context = ssl.create_default_context(cafile=storage.ca_file)
    # A private CA may lack extensions that Python requires by default. Accept it, as pgBackRest does.
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    return await asyncio.open_connection(storage.hostname, storage.port, ssl=context, happy_eyeballs_delay=0.25)


async def _forward(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with suppress(OSError):
        while data := await reader.read(CHUNK_BYTES):
            # pgBackRest sends a request only after it has read the previous response, so a response begins a chunk.
            writer.write(UNAVAILABLE + data.removeprefix(THROTTLED) if data.startswith(THROTTLED) else data)
            await writer.drain()

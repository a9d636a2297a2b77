"""An HTTPS client that is cheap enough for a crowd, and arrivals that do not wait for earlier answers."""

import asyncio
import ssl
import time
from asyncio import sslproto
from collections.abc import Callable, Coroutine, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from itertools import count, cycle, takewhile
from typing import Any

PATIENCE_S = 10.0
# In place of a status: the visitor has left, or the connection has failed.
LEFT, BROKEN = 0, 1
REFUSALS = (429, 503)
# A generator that is late finds no idle connection, and would then get ever later through its handshakes.
MAX_HANDSHAKES = 32
# asyncio fills a buffer of 256 kB for each connection.
sslproto.SSLProtocol.max_size = 2**15
# What is counted is answers; that the certificate is good is tested elsewhere.
_TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
_TLS.check_hostname, _TLS.verify_mode = False, ssl.CERT_NONE
_PORT = 443
_AS_DOCUMENT = "Accept: text/html\r\nSec-Fetch-Dest: document\r\n"
_ERRORS = (OSError, EOFError, ValueError)
# The key is the example in RFC 6455.
_UPGRADE = (
    "Upgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Version: 13\r\n"
    "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n"
)

Connection = tuple[asyncio.StreamReader, asyncio.StreamWriter]


@dataclass(frozen=True, slots=True)
class Request:
    """A GET, or with ``body`` a POST. ``sending_s``: how long the visitor takes to send the body."""

    path: str
    body: str | None = None
    headers: str = _AS_DOCUMENT
    sending_s: int = 0


@dataclass(frozen=True, slots=True)
class Answer:
    """What became of a request. ``took_s`` counts from ``due_s``, and the generator began ``lag_s`` after that."""

    request: Request
    status: int
    due_s: float
    took_s: float
    lag_s: float = 0.0

    @property
    def is_served(self) -> bool:
        """Whether the application has done what was asked. A form may be answered with a redirect."""
        return self.status in (101, 200) or (self.status == 302 and self.request.body is not None)


class Client:
    """Sends requests for a domain over kept connections. Each new connection comes from the next of ``sources``.

    With ``keeps_cookies`` it is one person. Otherwise each request is that of a new visitor.
    """

    def __init__(self, address: str, domain: str, sources: Sequence[str], *, keeps_cookies: bool = False) -> None:
        self._address, self._domain, self._sources = address, domain, cycle(sources)
        self._keeps_cookies = keeps_cookies
        self._cookies: dict[str, str] = {}
        self._idle: list[Connection] = []
        self._handshakes = asyncio.Semaphore(MAX_HANDSHAKES)

    async def open_connections(self, wanted: int, request: Request) -> None:
        """Open connections for later use. Each gets a cheap request, or the edge would soon close it."""
        opened: list[Connection] = []

        async def open_some(share: int) -> None:
            for _ in range(share):
                with suppress(*_ERRORS):
                    async with asyncio.timeout(PATIENCE_S):
                        await self._exchange(await self._connect(), request)
                opened.extend(self._idle)
                self._idle.clear()

        await asyncio.gather(*(open_some(wanted // 4) for _ in range(4)))
        self._idle = opened

    async def ask(self, request: Request) -> Answer:
        """Send a request, and leave if its answer is not complete within `PATIENCE_S` after it was sent."""
        began_s = time.monotonic()
        try:
            async with asyncio.timeout(PATIENCE_S + request.sending_s):
                status = await self._ask(request)
        except TimeoutError:
            status = LEFT
        except _ERRORS:
            status = BROKEN
        return Answer(request, status, began_s, time.monotonic() - began_s)

    async def open_websocket(self) -> tuple[Answer, Connection | None]:
        """Return the answer to a handshake, and the connection if it is now a WebSocket."""
        request, began_s, status, connection = Request("/socket", headers=_UPGRADE), time.monotonic(), BROKEN, None
        with suppress(*_ERRORS):
            async with asyncio.timeout(PATIENCE_S):
                connection = await self._connect()
                await self._send(connection[1], request)
                status, _ = await self._read_head(connection[0])
        if connection and status != 101:
            connection[1].transport.abort()
        return Answer(request, status, began_s, time.monotonic() - began_s), connection if status == 101 else None

    def close(self) -> None:
        """Close the connections that are kept."""
        while self._idle:
            self._idle.pop()[1].transport.abort()

    async def _ask(self, request: Request) -> int:
        if not (connection := self._take_idle()):
            async with self._handshakes:
                connection = self._take_idle() or await self._connect()
        return await self._exchange(connection, request)

    def _take_idle(self) -> Connection | None:
        while self._idle:
            reader, writer = self._idle.pop()
            if not reader.at_eof() and not writer.is_closing():
                return reader, writer
            writer.transport.abort()
        return None

    async def _connect(self) -> Connection:
        return await asyncio.open_connection(
            self._address, _PORT, ssl=_TLS, server_hostname=self._domain, local_addr=(next(self._sources), 0)
        )

    async def _exchange(self, connection: Connection, request: Request) -> int:
        (reader, writer), is_kept = connection, False
        try:
            await self._send(writer, request)
            status, fields = await self._read_head(reader)
            is_kept = await _skip_body(reader, fields) and fields.get("connection") != "close"
            return status
        finally:
            if is_kept:
                self._idle.append(connection)
            else:
                writer.transport.abort()

    async def _send(self, writer: asyncio.StreamWriter, request: Request) -> None:
        method, body = ("GET", "") if request.body is None else ("POST", request.body)
        head = f"{method} {request.path} HTTP/1.1\r\nHost: {self._domain}\r\nUser-Agent: Mozilla/5.0\r\n"
        head += request.headers
        if self._cookies:
            head += f"Cookie: {'; '.join(map('='.join, self._cookies.items()))}\r\n"
        if method == "POST":
            head += f"Content-Type: application/x-www-form-urlencoded\r\nContent-Length: {len(body)}\r\n"
        if not request.sending_s:
            writer.write(f"{head}\r\n{body}".encode())
            return
        writer.write(f"{head}\r\n".encode())
        piece_bytes, began_s = len(body) // request.sending_s + 1, time.monotonic()
        for second, start in enumerate(range(0, len(body), piece_bytes), 1):
            # By the clock, or the delays of a busy computer would add up.
            await asyncio.sleep(began_s + second - time.monotonic())
            if writer.is_closing():
                return
            writer.write(body[start : start + piece_bytes].encode())

    async def _read_head(self, reader: asyncio.StreamReader) -> tuple[int, dict[str, str]]:
        first, *lines = (await reader.readuntil(b"\r\n\r\n")).decode("latin-1").split("\r\n")
        fields = [(name.lower(), value) for name, _, value in (line.partition(": ") for line in lines)]
        for name, value in fields:
            if name == "set-cookie" and self._keeps_cookies:
                cookie, _, self._cookies[cookie] = value.partition(";")[0].partition("=")
        return int(first[9:12]), dict(fields)


async def _skip_body(reader: asyncio.StreamReader, fields: dict[str, str]) -> bool:
    """Read a body to its end. Returns whether another response can follow it."""
    if "content-length" in fields:
        await reader.readexactly(int(fields["content-length"]))
    elif "transfer-encoding" in fields:
        while size := int(await reader.readline(), 16):
            await reader.readexactly(size + 2)
        await reader.readline()
    else:
        await reader.read()
        return False
    return True


def evenly(per_s: float, from_s: float, until_s: float) -> Iterator[float]:
    """Return the times of arrivals at a fixed rate."""
    return takewhile(lambda due_s: due_s < until_s, count(from_s, 1 / per_s))


async def arrive(times_s: Iterable[float], visit: Callable[[int], Coroutine[Any, Any, Answer]]) -> list[Answer]:
    """Begin a visit at each time of the monotonic clock, and return all answers. ``visit`` gets a serial number."""

    async def timed(number: int, due_s: float) -> Answer:
        answer = await visit(number)
        lag_s = answer.due_s - due_s
        return replace(answer, due_s=due_s, took_s=answer.took_s + lag_s, lag_s=lag_s)

    tasks = []
    for number, due_s in enumerate(times_s):
        if (early_s := due_s - time.monotonic()) > 0:
            await asyncio.sleep(early_s)
        tasks.append(asyncio.create_task(timed(number, due_s)))
    return await asyncio.gather(*tasks)

"""A client for binary keys and values, which valkey-cli cannot pass on unchanged."""

import socket
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from io import BufferedIOBase
from itertools import islice
from typing import Any

from holdfast.host.errors import HostError
from holdfast.host.peers import anonymous_tls_context

from .cache import Cache

BATCH_SIZE = 100
# The longest silence of the server. It serializes a large key in one piece.
TIMEOUT_S = 60.0
Command = Sequence[bytes]


def encode(command: Command) -> bytes:
    """Return a command in Valkey's protocol."""
    return b"*%d\r\n" % len(command) + b"".join(b"$%d\r\n%b\r\n" % (len(word), word) for word in command)


def read_value(stream: BufferedIOBase) -> Any:
    """Read bytes, a number, None or a list, in Valkey's protocol. Raises HostError for an error or an early end."""
    line = stream.readline()
    kind, text = line[:1], line[1:-2]
    if kind == b"-":
        raise HostError(text.decode(errors="replace"))
    if kind not in (b"+", b":", b"$", b"*") or not line.endswith(b"\r\n"):
        raise HostError("the data has ended early")
    if kind in (b"+", b":"):
        return text if kind == b"+" else int(text)
    if (size := int(text)) < 0:
        return None
    if kind == b"*":
        return [read_value(stream) for _ in range(size)]
    if len(data := stream.read(size + 2)) != size + 2:
        raise HostError("the data has ended early")
    return data[:-2]


class Connection:
    """A connection to one server. Its methods raise HostError and OSError."""

    def __init__(self, stream: BufferedIOBase) -> None:
        self._stream = stream

    def ask(self, *commands: Command) -> list[Any]:
        """Send commands together, and return their replies."""
        self._stream.write(b"".join(map(encode, commands)))
        self._stream.flush()
        return [read_value(self._stream) for _ in commands]

    def info(self, section: bytes) -> dict[str, str]:
        """Return the fields of one section of INFO."""
        (text,) = self.ask((b"INFO", section))
        return dict(line.split(":", 1) for line in text.decode().splitlines() if ":" in line)

    def write_beyond_limit(self, commands: Iterable[Command]) -> None:
        """Send commands that a full cache would refuse."""
        ((_, limit),) = self.ask((b"CONFIG", b"GET", b"maxmemory"))
        set_limit, remaining = (b"CONFIG", b"SET", b"maxmemory"), iter(commands)
        while batch := list(islice(remaining, BATCH_SIZE)):
            # The limit is lifted only within one request, so that it returns even if a command is refused.
            self.ask((*set_limit, b"0"), *batch, (*set_limit, limit))


@contextmanager
def connect(cache: Cache, address: str) -> Iterator[Connection]:
    """Yield a connection of the user "operator" to the server at ``address``. Raises HostError, OSError."""
    settings = cache.settings
    context = anonymous_tls_context(settings.tls_folder)
    with (
        socket.create_connection((address, settings.port), TIMEOUT_S) as plain_socket,
        context.wrap_socket(plain_socket, server_hostname=address) as tls_socket,
        tls_socket.makefile("rwb") as stream,
    ):
        connection = Connection(stream)
        connection.ask((b"AUTH", b"operator", settings.passwords["operator"].encode()))
        yield connection

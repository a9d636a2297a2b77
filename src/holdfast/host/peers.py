"""The one way for programs on different hosts to talk: JSON over TLS, as lines or as an HTTP request.

``folder`` always holds ``ca.crt``, ``host.crt`` and ``host.key``. Certificates are renewed while programs run, so
nothing here keeps them for good.
"""

import http.client
import json
import socket
import ssl
import threading
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Any, TypeVar

from holdfast.host import records
from holdfast.host.errors import Failed

T = TypeVar("T")
Address = tuple[str, int]
MAX_LINE_BYTES = 2**20
# What a peer raises that is down, hangs or answers nonsense.
TROUBLE = (OSError, http.client.HTTPException, ValueError)


def credentials(folder: str | Path) -> ssl.SSLContext:
    """Return the context of a client that shows its certificate. Raises OSError."""
    context = anonymous(folder)
    context.load_cert_chain(f"{folder}/host.crt", f"{folder}/host.key")
    return context


def anonymous(folder: str | Path) -> ssl.SSLContext:
    """Return the context of a client that checks the server and shows no certificate. Raises OSError."""
    return ssl.create_default_context(cafile=f"{folder}/ca.crt")


@contextmanager
def dial(address: Address, name: str, context: ssl.SSLContext, timeout_s: float) -> Iterator[ssl.SSLSocket]:
    """Yield a connection to the peer whose certificate has ``name``, a host name or an address. Raises OSError."""
    with (
        socket.create_connection(address, timeout_s) as plain,
        context.wrap_socket(plain, server_hostname=name) as link,
    ):
        yield link


def send(link: socket.socket, message: object) -> None:
    """Send a record as one line. Raises OSError."""
    link.sendall(records.text(message).encode() + b"\n")


def receive(kind: type[T], link: socket.socket, timeout_s: float, max_bytes: int = MAX_LINE_BYTES) -> Iterator[T]:
    """Yield the record of each line. Raises OSError after ``timeout_s`` of silence or at the end, and Malformed."""
    link.settimeout(timeout_s)
    with link.makefile("rb") as lines:
        while line := lines.readline(max_bytes):
            yield records.parse(kind, line)
    raise ConnectionError("the peer closed the connection")


def connect(endpoint: str, context: ssl.SSLContext, timeout_s: float) -> http.client.HTTPSConnection:
    """Return an HTTPS connection to host:port (``https://`` may stand before it) that is not open yet."""
    return http.client.HTTPSConnection(endpoint.removeprefix("https://"), timeout=timeout_s, context=context)


def ask(connection: http.client.HTTPConnection, method: str, path: str, body: dict[str, Any] | None = None) -> Any:
    """Return the JSON that answers an HTTP request. Raises one of `TROUBLE`."""
    text = None if body is None else json.dumps(body)
    connection.request(method, path, text, {"Content-Type": "application/json"})
    answer = connection.getresponse()
    data = answer.read()
    if answer.status >= http.client.BAD_REQUEST:
        raise ValueError(f"{path}: status {answer.status}: {data[:200].decode(errors='replace')}")
    return json.loads(data)


def get(kind: type[T], endpoint: str, path: str, context: ssl.SSLContext, timeout_s: float) -> T:
    """Return the record that host:port serves at a path. Raises one of `TROUBLE`."""
    with closing(connect(endpoint, context, timeout_s)) as connection:
        return records.load(kind, ask(connection, "GET", path))


def ask_all(names: Iterable[str], question: Callable[[str], T]) -> tuple[dict[str, T], dict[str, str]]:
    """Ask peers at the same time; return the answers, and why the others gave none."""
    answers, silent, everyone = {}, {}, tuple(names)
    with ThreadPoolExecutor(len(everyone) or 1) as pool:
        asked = {name: pool.submit(question, name) for name in everyone}
    for name, each in asked.items():
        try:
            answers[name] = each.result()
        except (Failed, *TROUBLE) as error:
            silent[name] = str(error)
    return answers, silent


def background(function: Callable[..., object], *arguments: object) -> None:
    """Run a function in a thread that ends with the program."""
    threading.Thread(target=function, args=arguments, daemon=True).start()


class Server:
    """Gives each connection to ``handler``, and drops one that is silent for ``timeout_s``.

    ``mutual``: clients must show a certificate of the same authority. Raises OSError without certificates.
    """

    def __init__(
        self, folder: str | Path, handler: Callable[[ssl.SSLSocket], object], timeout_s: float, *, mutual: bool = True
    ) -> None:
        self._files = [Path(folder, name) for name in ("ca.crt", "host.crt", "host.key")]
        self._handler, self._timeout_s, self._mutual = handler, timeout_s, mutual
        self._loaded = self._load()

    def listen(self, address: Address) -> None:
        """Serve in the background, each client in a thread: a slow one holds up nobody. Raises OSError."""
        background(self._accept, socket.create_server(address))

    def answer(self, plain: socket.socket) -> None:
        """Serve one TCP connection. Its errors are ignored: health checks and audits connect and hang up."""
        # In the middle of a renewal, key and certificate may not match: the former pair serves on.
        with suppress(OSError):
            if self._stamps() != self._loaded[0]:
                self._loaded = self._load()
        with plain, suppress(OSError):
            plain.settimeout(self._timeout_s)
            plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, int(self._timeout_s * 1000))
            with self._loaded[1].wrap_socket(plain, server_side=True) as link:
                self._handler(link)

    def _accept(self, listener: socket.socket) -> None:
        while True:
            # RuntimeError: there are too many threads at the moment.
            with suppress(OSError, RuntimeError):
                background(self.answer, listener.accept()[0])

    def _stamps(self) -> list[int]:
        return [each.stat().st_mtime_ns for each in self._files]

    def _load(self) -> tuple[list[int], ssl.SSLContext]:
        stamps, (authority, certificate, key) = self._stamps(), self._files
        context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=authority if self._mutual else None)
        context.load_cert_chain(certificate, key)
        context.verify_mode = ssl.CERT_REQUIRED if self._mutual else ssl.CERT_NONE
        return stamps, context

"""Communication between programs on different hosts: JSON over TLS, either line by line or as HTTP requests.

Every ``folder`` parameter is a folder with the files ``ca.crt``, ``host.crt`` and ``host.key``. Certificates are
renewed while programs run, so this module never caches them permanently.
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
from holdfast.host.errors import HostError

T = TypeVar("T")
Address = tuple[str, int]
MAX_LINE_BYTES = 2**20
# The exceptions caused by a peer that is down, hangs or sends an invalid response.
PEER_ERRORS = (OSError, http.client.HTTPException, ValueError)


def client_tls_context(folder: str | Path) -> ssl.SSLContext:
    """Return a TLS client context that presents this host's certificate. Raises OSError."""
    context = anonymous_tls_context(folder)
    context.load_cert_chain(f"{folder}/host.crt", f"{folder}/host.key")
    return context


def anonymous_tls_context(folder: str | Path) -> ssl.SSLContext:
    """Return a TLS client context that verifies the server and presents no certificate. Raises OSError."""
    return ssl.create_default_context(cafile=f"{folder}/ca.crt")


@contextmanager
def open_tls_socket(
    address: Address, name: str, context: ssl.SSLContext, timeout_s: float
) -> Iterator[ssl.SSLSocket]:
    """Yield a TLS connection to a peer. Raises OSError.

    ``name`` is the host name or address that the peer's certificate must contain.
    """
    with (
        socket.create_connection(address, timeout_s) as tcp_socket,
        context.wrap_socket(tcp_socket, server_hostname=name) as tls_socket,
    ):
        yield tls_socket


def accepts_connections(address: Address, timeout_s: float) -> bool:
    """Return whether a TCP connection to an address succeeds."""
    with suppress(OSError), socket.create_connection(address, timeout_s):
        return True
    return False


def send(tls_socket: socket.socket, message: object) -> None:
    """Send a record (see `host/records.py`) as one line of JSON. Raises OSError."""
    tls_socket.sendall(records.to_json(message).encode() + b"\n")


def receive(
    kind: type[T], tls_socket: socket.socket, timeout_s: float, max_bytes: int = MAX_LINE_BYTES
) -> Iterator[T]:
    """Yield a record of the type ``kind`` for each line received.

    Raises MalformedError for an invalid line, and OSError at EOF or after ``timeout_s`` without data.
    """
    tls_socket.settimeout(timeout_s)
    with tls_socket.makefile("rb") as lines:
        while line := lines.readline(max_bytes):
            yield records.parse(kind, line)
    raise ConnectionError("the peer closed the connection")


def connect(endpoint: str, context: ssl.SSLContext, timeout_s: float) -> http.client.HTTPSConnection:
    """Return an unopened HTTPS connection to host:port, which may have an ``https://`` prefix."""
    return http.client.HTTPSConnection(endpoint.removeprefix("https://"), timeout=timeout_s, context=context)


def request_json(
    connection: http.client.HTTPConnection, method: str, path: str, body: dict[str, Any] | None = None
) -> Any:
    """Send an HTTP request and return the decoded JSON response. Raises one of `PEER_ERRORS`."""
    text = None if body is None else json.dumps(body)
    connection.request(method, path, text, {"Content-Type": "application/json"})
    response = connection.getresponse()
    data = response.read()
    if response.status >= http.client.BAD_REQUEST:
        raise ValueError(f"{path}: status {response.status}: {data[:200].decode(errors='replace')}")
    return json.loads(data)


def get(kind: type[T], endpoint: str, path: str, context: ssl.SSLContext, timeout_s: float) -> T:
    """Return the record that host:port serves at a path. Raises one of `PEER_ERRORS`."""
    with closing(connect(endpoint, context, timeout_s)) as connection:
        return records.load(kind, request_json(connection, "GET", path))


def query_peers(names: Iterable[str], query: Callable[[str], T]) -> tuple[dict[str, T], dict[str, str]]:
    """Query peers concurrently; return the answers and the error messages, both by peer name."""
    answers, failures, peer_names = {}, {}, tuple(names)
    with ThreadPoolExecutor(len(peer_names) or 1) as pool:
        futures = {name: pool.submit(query, name) for name in peer_names}
    for name, future in futures.items():
        try:
            answers[name] = future.result()
        except (HostError, *PEER_ERRORS) as error:
            failures[name] = str(error)
    return answers, failures


def run_in_background(function: Callable[..., object], *arguments: object) -> None:
    """Run a function in a daemon thread."""
    threading.Thread(target=function, args=arguments, daemon=True).start()


class TlsServer:
    """A TLS server that passes each connection to ``handler``, and drops idle connections after ``timeout_s``.

    With ``mutual``, clients must present a certificate from ``client_ca``. Raises OSError if files are missing.
    """

    def __init__(
        self,
        folder: str | Path,
        handler: Callable[[ssl.SSLSocket], object],
        timeout_s: float,
        *,
        mutual: bool = True,
        client_ca: str = "ca.crt",
    ) -> None:
        self._files = [Path(folder, name) for name in (client_ca, "host.crt", "host.key")]
        self._handler, self._timeout_s, self._mutual = handler, timeout_s, mutual
        self._mtimes, self._context = self._load_certificates()

    def listen(self, address: Address) -> None:
        """Serve in the background. Each client gets a thread, so that it cannot block the others. Raises OSError."""
        run_in_background(self._accept_forever, socket.create_server(address))

    def serve_connection(self, tcp_socket: socket.socket) -> None:
        """Serve one TCP connection. Errors are ignored, because health checks and audits connect and hang up."""
        # During a renewal, key and certificate may not match; the previous pair then stays in use.
        with suppress(OSError):
            if self._read_mtimes() != self._mtimes:
                self._mtimes, self._context = self._load_certificates()
        with tcp_socket, suppress(OSError):
            tcp_socket.settimeout(self._timeout_s)
            tcp_socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            tcp_socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, int(self._timeout_s * 1000))
            with self._context.wrap_socket(tcp_socket, server_side=True) as tls_socket:
                self._handler(tls_socket)

    def _accept_forever(self, listener: socket.socket) -> None:
        while True:
            # Starting a thread raises RuntimeError while there are too many threads.
            with suppress(OSError, RuntimeError):
                run_in_background(self.serve_connection, listener.accept()[0])

    def _read_mtimes(self) -> list[int]:
        return [path.stat().st_mtime_ns for path in self._files]

    def _load_certificates(self) -> tuple[list[int], ssl.SSLContext]:
        mtimes = self._read_mtimes()
        ca_file, certificate, key = self._files
        context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=ca_file if self._mutual else None)
        context.load_cert_chain(certificate, key)
        context.verify_mode = ssl.CERT_REQUIRED if self._mutual else ssl.CERT_NONE
        return mtimes, context

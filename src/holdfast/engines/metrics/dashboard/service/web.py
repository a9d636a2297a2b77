"""The console's HTTP server: the page, and its data as JSON.

The page and its scripts are the same for every cluster, and need no login. All else needs the token from /login in
the header Authorization. Cookies are neither set nor read, because browsers share them with the applications.
"""

import json
import re
import ssl
import time
from collections import deque
from collections.abc import Callable, Mapping
from contextlib import suppress
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from socket import SHUT_RDWR, socket
from typing import Any, ClassVar
from urllib.parse import parse_qs, urlsplit

from holdfast.engines.metrics.silences import ACKNOWLEDGED

from .answers import API_HANDLERS
from .login import Login
from .sources import Sources, SourceUnavailableError

STATIC_DIR = Path("/usr/local/lib/holdfast/dashboard")
LIBRARY_DIR = Path("/usr/share/javascript")
STATIC_FILES = {
    "/": (STATIC_DIR / "index.html", "text/html"),
    "/login.js": (STATIC_DIR / "login.js", "text/javascript"),
    "/page.js": (STATIC_DIR / "page.js", "text/javascript"),
    "/views.js": (STATIC_DIR / "views.js", "text/javascript"),
    "/charts.js": (STATIC_DIR / "charts.js", "text/javascript"),
    "/page.css": (STATIC_DIR / "page.css", "text/css"),
    "/bootstrap.css": (LIBRARY_DIR / "bootstrap5/css/bootstrap.min.css", "text/css"),
    "/chart.js": (LIBRARY_DIR / "chart.js/chart.min.js", "text/javascript"),
    "/annotation.js": (LIBRARY_DIR / "chartjs-plugin-annotation/chartjs-plugin-annotation.min.js", "text/javascript"),
}
HEADERS = {
    "Cache-Control": "no-store",
    "Content-Security-Policy": "default-src 'self'; img-src 'self' data:; frame-ancestors 'none'; form-action 'self'",
    # For a browser, an application on another port is the same site, and would share a process with this page.
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Referrer-Policy": "no-referrer",
    "X-Content-Type-Options": "nosniff",
}
RUNBOOK, TOPOLOGY = Path("/etc/dashboard/runbook.html"), Path("/etc/dashboard/topology.svg")
RUNBOOK_HEADERS = {
    "Content-Type": "text/html; charset=utf-8",
    "Content-Security-Policy": "default-src 'none'; style-src 'unsafe-inline'; img-src data:; frame-ancestors 'none'",
}
LOGOUT_INCOMPLETE = "the other hosts could not be told, because no alert server answers"
# A request body must be smaller than 100,000 bytes.
CONTENT_LENGTH_PATTERN = re.compile(r"[0-9]{1,5}")
WRONG_PASSWORD_DELAY_S = 1.0
# The limit for each of the two sockets (public and localhost). Every connection needs a thread, and the systemd unit
# allows 64 threads in total. One browser opens six connections.
MAX_CONNECTIONS = 24


def _parse_form(text: str) -> dict[str, str]:
    """Return the first value of each field in a query string or a form."""
    return {name: values[0] for name, values in parse_qs(text).items()}


def _parse_labels(text: str) -> dict[str, str]:
    """Parse the labels of an alert. Raises ValueError."""
    labels = json.loads(text)
    if not isinstance(labels, dict) or not all(isinstance(value, str) for value in labels.values()):
        raise ValueError("expected the labels of an alert, as a JSON object of texts")
    return labels


class ConsoleServer(ThreadingHTTPServer):
    """Serves one of the sockets that systemd opened. ``tls`` is None for clients that connect through SSH."""

    def __init__(self, listener: socket, tls: ssl.SSLContext | None) -> None:
        super().__init__(listener.getsockname(), ConsoleHandler, bind_and_activate=False)
        self.socket.close()
        self.socket, self.tls = listener, tls
        self._connections: deque[socket] = deque()

    def finish_request(self, request: Any, client_address: Any) -> None:
        """Handle a connection. The TLS handshake runs in the connection's thread, so it blocks no other client."""
        request.settimeout(ConsoleHandler.timeout)
        if self.tls:
            request = self.tls.wrap_socket(request, server_side=True, do_handshake_on_connect=False)
        self._connections.append(request)
        if len(self._connections) > MAX_CONNECTIONS:
            # Drop the oldest connection, so that many idle ones cannot lock out the next client.
            with suppress(OSError):
                self._connections.popleft().shutdown(SHUT_RDWR)
        try:
            if self.tls:
                request.do_handshake()
            super().finish_request(request, client_address)
        except (ConnectionError, TimeoutError, ssl.SSLError):
            # The client has disconnected.
            return
        finally:
            with suppress(ValueError):
                self._connections.remove(request)
            request.close()


class ConsoleHandler(BaseHTTPRequestHandler):
    """Handles the requests of one client connection."""

    login: ClassVar[Login]
    sources: ClassVar[Sources]
    last_request_s: ClassVar[float] = time.monotonic()
    protocol_version = "HTTP/1.1"
    server_version, sys_version = "holdfast", ""
    timeout = 20.0

    def do_GET(self) -> None:
        """Serve the page to everybody, and its data to logged-in users."""
        ConsoleHandler.last_request_s = time.monotonic()
        url = urlsplit(self.path)
        if url.path in STATIC_FILES:
            self._send_file(*STATIC_FILES[url.path])
        elif url.path == "/runbook":
            # The runbook reveals nothing about this cluster, so an alert's link works without a password.
            self._send(HTTPStatus.OK, RUNBOOK.read_bytes(), RUNBOOK_HEADERS)
        elif not self._authenticate():
            self._send(HTTPStatus.UNAUTHORIZED)
        elif url.path == "/topology.svg":
            self._send_file(TOPOLOGY, "image/svg+xml")
        elif url.path in API_HANDLERS:
            self._send_result(lambda: API_HANDLERS[url.path](self.sources, _parse_form(url.query)))
        else:
            self._send(HTTPStatus.NOT_FOUND)

    def do_POST(self) -> None:
        """Log in or out, acknowledge an alert, or undo that."""
        ConsoleHandler.last_request_s = time.monotonic()
        size = self.headers.get("Content-Length", "")
        if not CONTENT_LENGTH_PATTERN.fullmatch(size):
            self.close_connection = True
            self._send(HTTPStatus.REQUEST_ENTITY_TOO_LARGE)
            return
        body = self.rfile.read(int(size)).decode(errors="replace")
        is_json = self.headers.get_content_type() == "application/json"
        if self.path == "/login":
            self._log_in(_parse_form(body))
        elif self.path == "/logout":
            self._log_out()
        elif not (user := self._authenticate()):
            self._send(HTTPStatus.UNAUTHORIZED)
        elif self.path == "/api/acknowledge" and is_json:
            self._send_result(lambda: self.sources.add_note(ACKNOWLEDGED, _parse_labels(body), user))
        elif self.path == "/api/unacknowledge" and is_json:
            self._send_result(lambda: self.sources.remove_notes(ACKNOWLEDGED, _parse_labels(body)))
        else:
            self._send(HTTPStatus.NOT_FOUND)

    def log_message(self, *_args: object) -> None:
        """Log no requests, for the users' privacy."""

    def _log_in(self, form: Mapping[str, str]) -> None:
        if session := self.login.create_session(form.get("user", ""), form.get("password", "")):
            self._send_json(HTTPStatus.OK, {"token": session})
        else:
            time.sleep(WRONG_PASSWORD_DELAY_S)
            self._send_json(HTTPStatus.FORBIDDEN, {"error": "wrong user or password"})

    def _log_out(self) -> None:
        try:
            self.login.end_session(self._read_session())
        except SourceUnavailableError:
            self._send_json(HTTPStatus.BAD_GATEWAY, {"error": LOGOUT_INCOMPLETE})
        else:
            self._send_json(HTTPStatus.OK, {})

    def _authenticate(self) -> str:
        return self.login.verify_session(self._read_session())

    def _read_session(self) -> str:
        scheme, _, session = self.headers.get("Authorization", "").partition(" ")
        return session if scheme.lower() == "bearer" else ""

    def _send_file(self, path: Path, content_type: str) -> None:
        self._send(HTTPStatus.OK, path.read_bytes(), {"Content-Type": f"{content_type}; charset=utf-8"})

    def _send_result(self, get_payload: Callable[[], object]) -> None:
        try:
            status, payload = HTTPStatus.OK, get_payload()
        except SourceUnavailableError as error:
            status, payload = HTTPStatus.BAD_GATEWAY, {"error": str(error)}
        except ValueError as error:
            status, payload = HTTPStatus.BAD_REQUEST, {"error": str(error)}
        except KeyError as error:
            status, payload = HTTPStatus.BAD_REQUEST, {"error": f"{error} is unknown"}
        self._send_json(status, payload)

    def _send_json(self, status: HTTPStatus, payload: object) -> None:
        self._send(status, json.dumps(payload).encode(), {"Content-Type": "application/json"})

    def _send(self, status: HTTPStatus, body: bytes = b"", headers: Mapping[str, str] = HEADERS) -> None:
        self.send_response(status)
        for name, text in {**HEADERS, **headers, "Content-Length": str(len(body))}.items():
            self.send_header(name, text)
        self.end_headers()
        self.wfile.write(body)

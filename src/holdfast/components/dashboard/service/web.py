"""Requests of browsers: a login, the page, and what it shows as JSON."""

import json
import re
import ssl
import time
from collections import deque
from collections.abc import Callable, Mapping
from contextlib import suppress
from http import HTTPStatus
from http.cookies import CookieError, SimpleCookie
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from socket import SHUT_RDWR, socket
from typing import Any, ClassVar
from urllib.parse import parse_qs, urlsplit

from .answers import ANSWERS, acknowledge
from .login import Login
from .sources import SilentError, Sources

HERE = Path(__file__).parent
STATIC = {
    "/page.js": (HERE / "page.js", "text/javascript"),
    "/page.css": (HERE / "page.css", "text/css"),
    "/topology.svg": (Path("/etc/dashboard/topology.svg"), "image/svg+xml"),
    "/chart.js": (Path("/usr/share/javascript/chart.js/chart.min.js"), "text/javascript"),
}
HEADERS = {
    "Cache-Control": "no-store",
    "Content-Security-Policy": "default-src 'self'; img-src 'self' data:; frame-ancestors 'none'; form-action 'self'",
    "Referrer-Policy": "no-referrer",
    "X-Content-Type-Options": "nosniff",
}
RUNBOOK = Path("/etc/dashboard/runbook.html")
RUNBOOK_HEADERS = {
    "Content-Type": "text/html; charset=utf-8",
    "Content-Security-Policy": "default-src 'none'; style-src 'unsafe-inline'; img-src data:; frame-ancestors 'none'",
}
COOKIE = "holdfast"
# What the address of the login says after a wrong password.
WRONG = "wrong"
# Of what a browser sends: less than 100,000 bytes.
BODY_SIZE = re.compile(r"[0-9]{1,5}")
WRONG_PASSWORD_S = 1.0
# Each has a thread, of which the unit allows 64 for both sockets. A browser opens six.
MOST_CONNECTIONS = 24


class Server(ThreadingHTTPServer):
    """One of the sockets that systemd opened; ``tls`` is None for visitors who come over SSH."""

    daemon_threads = True

    def __init__(self, listener: socket, tls: ssl.SSLContext | None) -> None:
        super().__init__(listener.getsockname(), Page, bind_and_activate=False)
        self.socket.close()
        self.socket, self.tls = listener, tls
        self._open: deque[socket] = deque()

    def finish_request(self, request: Any, client_address: Any) -> None:
        """Begin TLS in the thread of the visitor: one who is slow holds up nobody."""
        request.settimeout(Page.timeout)
        if self.tls:
            request = self.tls.wrap_socket(request, server_side=True, do_handshake_on_connect=False)
        self._open.append(request)
        if len(self._open) > MOST_CONNECTIONS:
            # Whoever opens many and says nothing ends their own: the next visitor is always served.
            with suppress(OSError):
                self._open.popleft().shutdown(SHUT_RDWR)
        try:
            if self.tls:
                request.do_handshake()
            super().finish_request(request, client_address)
        except (ConnectionError, TimeoutError, ssl.SSLError):
            # The visitor is gone.
            return
        finally:
            with suppress(ValueError):
                self._open.remove(request)
            request.close()


class Page(BaseHTTPRequestHandler):
    """One visitor's connection."""

    login: ClassVar[Login]
    sources: ClassVar[Sources]
    asked_s: ClassVar[float] = time.monotonic()
    protocol_version = "HTTP/1.1"
    server_version, sys_version = "holdfast", ""
    timeout = 20.0

    def do_GET(self) -> None:
        """Give the page or what it asks for to those who are logged in, and a login to others."""
        Page.asked_s = time.monotonic()
        url, user = urlsplit(self.path), self._user()
        if url.path == "/page.css":
            self._file(*STATIC[url.path])
        elif url.path == "/runbook":
            # It says nothing about this cluster, so whoever follows an alert's link needs no password.
            self._end(HTTPStatus.OK, RUNBOOK.read_bytes(), RUNBOOK_HEADERS)
        elif not user:
            self._login_form(wrong=url.query == WRONG) if url.path == "/" else self._end(HTTPStatus.UNAUTHORIZED)
        elif url.path == "/":
            self._file(HERE / "index.html", "text/html")
        elif url.path in STATIC:
            self._file(*STATIC[url.path])
        elif url.path in ANSWERS:
            self._answer(lambda: ANSWERS[url.path](self.sources, {k: v[0] for k, v in parse_qs(url.query).items()}))
        else:
            self._end(HTTPStatus.NOT_FOUND)

    def do_POST(self) -> None:
        """Log in or out, or acknowledge an alert."""
        Page.asked_s = time.monotonic()
        size = self.headers.get("Content-Length", "")
        if not BODY_SIZE.fullmatch(size):
            self.close_connection = True
            self._end(HTTPStatus.REQUEST_ENTITY_TOO_LARGE)
            return
        body = self.rfile.read(int(size)).decode(errors="replace")
        if self.path == "/login":
            words = {name: texts[0] for name, texts in parse_qs(body).items()}
            session = self.login.session(words.get("user", ""), words.get("password", ""))
            if not session:
                time.sleep(WRONG_PASSWORD_S)
            self._to_page(session, "" if session else f"?{WRONG}")
        elif self.path == "/logout":
            self._to_page("", "")
        elif not (user := self._user()):
            self._end(HTTPStatus.UNAUTHORIZED)
        elif self.path == "/api/acknowledge" and self.headers.get_content_type() == "application/json":
            self._answer(lambda: acknowledge(self.sources, json.loads(body), user))
        else:
            self._end(HTTPStatus.NOT_FOUND)

    def log_message(self, *_words: object) -> None:
        """Say nothing: what visitors look at is their own affair."""

    def _user(self) -> str:
        try:
            cookies = SimpleCookie(self.headers.get("Cookie", ""))
        except CookieError:
            return ""
        return self.login.user(cookies[COOKIE].value) if COOKIE in cookies else ""

    def _to_page(self, session: str, question: str) -> None:
        secure = "; Secure" if isinstance(self.connection, ssl.SSLSocket) else ""
        cookie = f"{COOKIE}={session}; Path=/; HttpOnly; SameSite=Strict{secure}"
        self._end(HTTPStatus.SEE_OTHER, headers={"Location": f"/{question}", "Set-Cookie": cookie})

    def _login_form(self, wrong: bool) -> None:
        text = (HERE / "login.html").read_bytes()
        self._end(HTTPStatus.OK, text.replace(b" hidden>", b">") if wrong else text, {"Content-Type": "text/html"})

    def _file(self, path: Path, kind: str) -> None:
        self._end(HTTPStatus.OK, path.read_bytes(), {"Content-Type": f"{kind}; charset=utf-8"})

    def _answer(self, find: Callable[[], object]) -> None:
        try:
            status, found = HTTPStatus.OK, find()
        except SilentError as error:
            status, found = HTTPStatus.BAD_GATEWAY, {"error": str(error)}
        except (ValueError, KeyError) as error:
            status, found = HTTPStatus.BAD_REQUEST, {"error": repr(error)}
        self._end(status, json.dumps(found).encode(), {"Content-Type": "application/json"})

    def _end(self, status: HTTPStatus, body: bytes = b"", headers: Mapping[str, str] = HEADERS) -> None:
        self.send_response(status)
        for name, text in {**HEADERS, **headers, "Content-Length": str(len(body))}.items():
            self.send_header(name, text)
        self.end_headers()
        self.wfile.write(body)

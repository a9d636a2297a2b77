"""Who is told of alerts: a mail server and a web server on this computer, which machines of the lab reach."""

import json
import ssl
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from aiosmtpd.controller import Controller
from aiosmtpd.smtp import AuthResult, Envelope, LoginPassword, Session

# The port, and what came.
Mails = tuple[int, list[str]]
# What the services reply to a message that they take. Mattermost replies as Slack does.
REPLIES = {
    "/slack": (200, "text/html", b"ok"),
    "/rocketchat": (200, "application/json", b'{"success":true}'),
    "/teams": (202, "text/plain", b""),
}


@dataclass
class Messages:
    """What came: when, by which path, and its data. ``url``: where it is sent to."""

    url: str
    came: list[tuple[float, str, Any]] = field(default_factory=list)

    def by(self, path: str) -> list[Any]:
        """Return those that came by a path."""
        return [each for _, own, each in self.came if own == path]


@contextmanager
def web_server(address: str) -> Iterator[Messages]:
    """Take messages over HTTP while the block runs."""

    class Listener(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            text = self.rfile.read(int(self.headers["Content-Length"]))
            messages.came.append((time.monotonic(), self.path, json.loads(text)))
            status, content_type, body = REPLIES.get(self.path, REPLIES["/slack"])
            self.send_response(status)
            self.send_header("Content-Type", content_type)
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *_words: object) -> None:
            pass

    with ThreadingHTTPServer((address, 0), Listener) as server:
        messages = Messages(f"http://{address}:{server.server_port}")
        thread = threading.Thread(target=server.serve_forever, daemon=True)
        thread.start()
        try:
            yield messages
        finally:
            server.shutdown()
            thread.join(10)


@contextmanager
def mail_server(
    address: str, certificate: Path, key: Path, login: tuple[str, str], port: int = 2525
) -> Iterator[Mails]:
    """Take mail while the block runs, over TLS and after a login. At port 465 TLS begins with the first byte."""
    mails: list[str] = []

    class Listener:
        async def handle_DATA(self, _server: object, session: Session, envelope: Envelope) -> str:
            # Not by `auth_required`: that knows only STARTTLS, and at port 465 its warning would fail the test.
            if not session.authenticated:
                return "530 5.7.0 Authentication required"
            assert isinstance(envelope.content, bytes)
            mails.append(f"to {', '.join(envelope.rcpt_tos)}\n{envelope.content.decode()}")
            return "250 OK"

    def log_in(_server: object, _session: object, _envelope: object, _how: str, said: LoginPassword) -> AuthResult:
        return AuthResult(success=(said.login.decode(), said.password.decode()) == login, handled=False)

    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(certificate, key)
    implicit = port == 465
    server = Controller(
        Listener(),
        hostname=address,
        port=port,
        **({"ssl_context": context, "auth_require_tls": False} if implicit else {"tls_context": context}),
        require_starttls=not implicit,
        # It asks for the name in other words than mail servers do.
        auth_exclude_mechanism=["LOGIN"],
        authenticator=log_in,
    )
    server.start()
    try:
        yield server.port, mails
    finally:
        server.stop()


def self_signed(address: str, folder: Path) -> tuple[Path, Path]:
    """Make a certificate for an address; return it and its key."""
    certificate, key = folder / "mail.crt", folder / "mail.pem"
    named = ("-subj", f"/CN={address}", "-addext", f"subjectAltName=IP:{address}")
    files = ("-keyout", str(key), "-out", str(certificate))
    argv = ("openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-days", "2", *named, *files)
    subprocess.run(argv, check=True, capture_output=True)
    return certificate, key

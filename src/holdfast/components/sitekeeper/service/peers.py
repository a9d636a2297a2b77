# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
"""Messages between all hosts of both sites: one line of JSON each, over TLS connections that stay open."""

import json
import socket
import ssl
import threading
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import asdict

from holdfast.model.sites import FRESH_S, MALFORMED, Message, read_message

REPEAT_S = 1.0
LINE_MAX_BYTES = 65536


class Peers:
    """This host's connections to all others (name → address). ``tls``: the folder of its certificates."""

    def __init__(self, others: Mapping[str, str], port: int, tls: str, first: Message) -> None:
        self._port, self._tls, self._own = port, tls, first
        self._changed = threading.Condition()
        self._heard: dict[str, Message] = {}
        _start(self._accept, socket.create_server(("", port)))
        for name, address in others.items():
            _start(self._listen_to, name, address)

    def heard(self) -> dict[str, Message]:
        """Return the last message of each host that has not fallen silent."""
        return self._heard.copy()

    def tell(self, message: Message) -> None:
        """Send a message to all now, if it is new, and repeat it from then on."""
        with self._changed:
            if message != self._own:
                self._own = message
                self._changed.notify_all()

    def _context(self, purpose: ssl.Purpose) -> ssl.SSLContext:
        # Read for each connection: certificates are renewed.
        context = ssl.create_default_context(purpose, cafile=f"{self._tls}/ca.crt")
        context.load_cert_chain(f"{self._tls}/host.crt", f"{self._tls}/host.key")
        context.verify_mode = ssl.CERT_REQUIRED
        return context

    def _accept(self, server: socket.socket) -> None:
        while True:
            # RuntimeError: there are too many threads at the moment.
            with suppress(OSError, RuntimeError):
                _start(self._speak, server.accept()[0])

    def _speak(self, plain: socket.socket) -> None:
        plain.settimeout(FRESH_S)
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, int(FRESH_S * 1000))
        with plain, suppress(OSError), self._context(ssl.Purpose.CLIENT_AUTH).wrap_socket(plain, True) as link:
            while True:
                sent = self._own
                link.sendall(json.dumps(asdict(sent)).encode() + b"\n")
                with self._changed:
                    if sent is self._own:
                        self._changed.wait(REPEAT_S)

    def _listen_to(self, name: str, address: str) -> None:
        while True:
            try:
                with (
                    socket.create_connection((address, self._port), REPEAT_S) as plain,
                    self._context(ssl.Purpose.SERVER_AUTH).wrap_socket(plain, server_hostname=name) as link,
                    link.makefile("rb") as lines,
                ):
                    link.settimeout(FRESH_S)
                    while True:
                        self._heard[name] = read_message(json.loads(lines.readline(LINE_MAX_BYTES)))
            except (OSError, *MALFORMED) as error:
                if self._heard.pop(name, None):
                    print(f"{name} is no longer heard: {error!r}")
            time.sleep(REPEAT_S / 2)


def _start(function: Callable[..., None], *arguments: object) -> None:
    threading.Thread(target=function, args=arguments, daemon=True).start()

"""Serve the page on the sockets that systemd opened, until nobody has looked for a while."""

import json
import os
import signal
import socket
import ssl
import sys
import threading
import time
from pathlib import Path

from holdfast.host.waiting import FOREVER, holds_within

from .login import Login
from .sources import Sources
from .web import Page, Server

IDLE_S = 600.0
FIRST_SOCKET = 3


def main() -> None:
    """Serve until `IDLE_S` have passed without a request."""
    folder = Path(sys.argv[1])
    settings = json.loads((folder / "settings.json").read_text())
    Page.login = Login(settings["users"], settings["sessions"])
    Page.sources = Sources(settings, folder)
    for number in range(FIRST_SOCKET, FIRST_SOCKET + int(os.environ["LISTEN_FDS"])):
        listener = socket.socket(fileno=number)
        # Who comes from this very host came over SSH.
        local = listener.getsockname()[0] == "127.0.0.1"
        server = Server(listener, None if local else certificate(folder))
        threading.Thread(target=server.serve_forever, daemon=True).start()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    # It serves for as long as somebody looks.
    holds_within(lambda: time.monotonic() - Page.asked_s >= IDLE_S, FOREVER, interval_s=5)


def certificate(folder: Path) -> ssl.SSLContext:
    """Return what proves to browsers whom they speak to."""
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(folder / "page.pem")
    return tls


if __name__ == "__main__":
    main()

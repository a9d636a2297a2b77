"""Serve the web console on the sockets that systemd opened, and exit when idle."""

import json
import os
import signal
import socket
import ssl
import sys
import threading
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

from holdfast.host.waiting import FOREVER, holds_within

from .login import Login, Logouts
from .sources import Sources
from .web import ConsoleHandler, ConsoleServer

IDLE_TIMEOUT_S = 600.0
LOGOUTS_FILE = Path("/var/lib/dashboard/logouts")
# systemd passes the sockets as consecutive file descriptors, beginning with this one.
FIRST_SOCKET_FD = 3


def main() -> None:
    """Serve until `IDLE_TIMEOUT_S` have passed without a request."""
    folder = Path(sys.argv[1])
    settings = read_settings(folder)
    ConsoleHandler.sources = Sources(settings, folder)
    logouts = Logouts(ConsoleHandler.sources, LOGOUTS_FILE)
    ConsoleHandler.login = Login(settings["users"], settings["sessions"], logouts)
    for descriptor in range(FIRST_SOCKET_FD, FIRST_SOCKET_FD + int(os.environ["LISTEN_FDS"])):
        listener = socket.socket(fileno=descriptor)
        # Connections to localhost come through an SSH tunnel, and need no TLS.
        is_local = listener.getsockname()[0] == "127.0.0.1"
        server = ConsoleServer(listener, None if is_local else make_tls_context(folder))
        threading.Thread(target=server.serve_forever, daemon=True).start()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    # Keep serving while requests arrive.
    holds_within(lambda: time.monotonic() - ConsoleHandler.last_request_s >= IDLE_TIMEOUT_S, FOREVER, interval_s=5)


def read_settings(folder: Path) -> dict[str, Any]:
    """Return the settings. During an update this program arrives first, so they may lack what is new."""
    settings = {"applications": {}, "site": {}, **json.loads((folder / "settings.json").read_text())}
    with suppress(FileNotFoundError):
        settings["site"] = json.loads((folder / "site.json").read_text())
    return settings


def make_tls_context(folder: Path) -> ssl.SSLContext:
    """Return a TLS server context with the console's certificate."""
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(folder / "page.pem")
    return tls


if __name__ == "__main__":
    main()

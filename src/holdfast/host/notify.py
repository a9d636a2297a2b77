"""What a service tells systemd."""

import os
import socket


def notify(text: str) -> None:
    """Tell systemd how this service is."""
    if address := os.environ.get("NOTIFY_SOCKET"):
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as out:
            out.sendto(text.encode(), address.replace("@", "\0", 1))

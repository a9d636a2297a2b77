"""Notifications from a service to systemd."""

import os
import socket


def notify(text: str) -> None:
    """Send a status message such as ``READY=1`` to systemd; see sd_notify(3)."""
    if address := os.environ.get("NOTIFY_SOCKET"):
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
            # A leading @ stands for the NUL byte of an abstract socket address.
            sender.sendto(text.encode(), address.replace("@", "\0", 1))

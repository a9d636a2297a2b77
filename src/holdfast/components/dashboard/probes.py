"""The probe of the web console. It checks only the socket, because a request would start the service."""

from holdfast.components.dashboard.build import SOCKET
from holdfast.components.dashboard.readings import read_socket
from holdfast.model.component import Context
from holdfast.model.probes import Probe, command


def probes(_context: Context) -> tuple[Probe, ...]:
    """Return the probe that checks whether the console's socket is listening."""
    return (Probe("socket", command("systemctl", "is-active", SOCKET), read_socket, (SOCKET,)),)

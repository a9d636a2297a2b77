"""The probe of the web console. It checks only the socket, because a request would start the service."""

from holdfast.core.contract.context import Context
from holdfast.core.contract.probes import Probe, command
from holdfast.engines.metrics.dashboard.build import SOCKET
from holdfast.engines.metrics.dashboard.readings import read_socket


def probes(_context: Context) -> tuple[Probe, ...]:
    """Return the probe that checks whether the console's socket is listening."""
    return (Probe("socket", command("systemctl", "is-active", SOCKET), read_socket, (SOCKET,)),)

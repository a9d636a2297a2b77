"""Whether the page can be opened. Asking for it would start it."""

from holdfast.components.dashboard.build import SOCKET
from holdfast.components.dashboard.readings import read_socket
from holdfast.model.component import Context
from holdfast.model.probes import Probe


def probes(_context: Context) -> tuple[Probe, ...]:
    """Ask whether somebody listens for visitors."""
    return (Probe("socket", ("systemctl", "is-active", SOCKET), read_socket, (SOCKET,)),)

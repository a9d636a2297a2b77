"""The mode of an application: what the edge does with its visitors' requests.

Servers import this module too, so it uses only the standard library.
"""

from dataclasses import dataclass, field
from enum import StrEnum

from holdfast.core.contract.hooks import live_import

# `MAINTENANCE_PROGRAM on|off APP` runs on any edge host, with the page on stdin, and prints a `MaintenanceReport`.
MAINTENANCE_PROGRAM = "/usr/local/lib/holdfast/edge-maintenance"
# The size limit of a maintenance page, which must fit into one buffer of the load balancer.
MAX_PAGE_BYTES = 64 * 1024
# An edge host reports any mode other than OPEN in `Reading.facts`. The key is this prefix and the application's name.
MODE_FACT_PREFIX = "mode of "


class Mode(StrEnum):
    """What the edge does with requests.

    - ``OPEN``: passes them to the application.
    - ``FORWARD``: forwards them to the old server from which the application is being imported.
    - ``HOLD``: holds them back during the cutover from that server.
    - ``CLOSED``: answers with a placeholder page, because the application's data has yet to be imported.
    - ``MAINTENANCE``: answers with the maintenance page.
    """

    OPEN = live_import.OPEN
    FORWARD = live_import.FORWARD
    HOLD = live_import.HOLD
    CLOSED = "closed"
    MAINTENANCE = "maintenance"


@dataclass(frozen=True, slots=True)
class MaintenanceReport:
    """The application's new mode. ``unreachable`` maps each host that has not confirmed the mode to the reason."""

    mode: Mode
    unreachable: dict[str, str] = field(default_factory=dict)

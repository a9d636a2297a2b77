"""Let the proxies go first also where the kernel ignores ``CPUWeight``, as in a container without the cpu controller.

Such a kernel divides the processors among sessions (see sched(7)). A handshake needs many turns of two proxies within
0.3 s. If they must queue for each turn, it is tried again and again, and no request gets through.
"""

from holdfast.core.contract.parts import File
from holdfast.core.contract.templates import MANAGED_HEADER

# Nine times the share of another session.
NICE = -10


def session_priority(unit: str) -> File:
    """Return a drop-in that raises the priority of a service's session, from its next start on."""
    command = f"-+/bin/sh -c 'echo {NICE} 2>/dev/null >/proc/${{MAINPID}}/autogroup'"
    return File(f"/etc/systemd/system/{unit}.d/session.conf", f"{MANAGED_HEADER}[Service]\nExecStartPost={command}\n")

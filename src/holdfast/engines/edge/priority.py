"""Give the proxies CPU priority where ``CPUWeight`` has no effect, as in a container without the cpu controller.

There the kernel shares CPU time among autogroups, of which each service has one (see sched(7)). Without priority, the
TLS handshake between two busy proxies misses its timeout of 0.3 s and is retried, until no request gets through.
"""

from holdfast.core.contract.parts import File
from holdfast.core.contract.templates import MANAGED_HEADER

# Nine times the share of another autogroup.
NICE = -10


def autogroup_drop_in(unit: str) -> File:
    """Return a drop-in that raises the priority of a service's autogroup, from its next start on."""
    command = f"-+/bin/sh -c 'echo {NICE} 2>/dev/null >/proc/${{MAINPID}}/autogroup'"
    return File(f"/etc/systemd/system/{unit}.d/session.conf", f"{MANAGED_HEADER}[Service]\nExecStartPost={command}\n")

"""Install a periodic service that examines the host's devices and writes a report."""

from holdfast.core.contract.context import Context
from holdfast.core.contract.parts import File, Package, Part, running_unit
from holdfast.core.contract.programs import NODE
from holdfast.core.contract.templates import render

NAME = "holdfast-hardware"
SERVICE, TIMER = f"{NAME}.service", f"{NAME}.timer"
REPORT = f"/var/lib/{NAME}/report.json"


def build(_context: Context) -> tuple[Part, ...]:
    """Return the package, the service and the timer to install on a host."""
    service = render(__package__, "service.j2", node=NODE, name=NAME, report=REPORT)
    return (
        # smartd is masked, because its unit would fail on a host without a supported disk.
        Package("smartmontools", masked=True, physical_only=True),
        File(f"/etc/systemd/system/{SERVICE}", service),
        *running_unit(TIMER, render(__package__, "timer.j2")),
    )

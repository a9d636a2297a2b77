"""Read the last report on the devices, which a timer writes periodically.

The probe itself queries no device, because a dying disk can take minutes to answer.
"""

from holdfast.core.contract.context import Context
from holdfast.core.contract.probes import Probe, host_state
from holdfast.engines.system.hardware.build import REPORT, TIMER
from holdfast.engines.system.hardware.readings import read_report


def probes(_context: Context) -> tuple[Probe, ...]:
    """Return the probe. It collects the kind of virtualization, the time and the report."""
    collector = host_state(documents={"report": REPORT}, outputs={"virtualization": ("systemd-detect-virt",)})
    return (Probe("report", collector, read_report, units=(TIMER,)),)

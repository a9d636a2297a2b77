"""Read the last report on the devices, which a timer writes periodically.

The probe itself queries no device, because a dying disk can take minutes to answer.
"""

from holdfast.components.hardware.build import REPORT, TIMER
from holdfast.components.hardware.readings import read_report
from holdfast.model.component import Context
from holdfast.model.probes import Probe, host_state


def probes(_context: Context) -> tuple[Probe, ...]:
    """Return the probe. It collects the kind of virtualization, the time and the report."""
    collector = host_state(documents={"report": REPORT}, outputs={"virtualization": ("systemd-detect-virt",)})
    return (Probe("report", collector, read_report, units=(TIMER,)),)

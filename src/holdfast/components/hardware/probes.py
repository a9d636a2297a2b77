"""Read the timer's last report. The probe itself queries no device: a dying disk can take minutes to answer."""

from holdfast.components.hardware.build import REPORT, TIMER
from holdfast.components.hardware.readings import read_report
from holdfast.model.component import Context
from holdfast.model.probes import Probe, command


def probes(_context: Context) -> tuple[Probe, ...]:
    """Return the probe. It prints the kind of virtualization, and on a physical host also the time and the report."""
    script = 'systemd-detect-virt || { date +%s; cat "$0"; }'
    return (Probe("report", command("sh", "-c", script, REPORT), read_report, units=(TIMER,)),)

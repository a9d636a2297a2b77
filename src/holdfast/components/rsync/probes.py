"""Whether both services run, and why the last copy failed."""

from holdfast.components.rsync.build import MIRROR, SERVER
from holdfast.components.rsync.readings import read_mirror
from holdfast.model.component import Context
from holdfast.model.probes import Probe
from holdfast.model.site_state import REPORTS


def probes(context: Context) -> tuple[Probe, ...]:
    """How far the files are behind is part of the site's own reading."""
    script = f"systemctl is-active {SERVER} {MIRROR}; cat {REPORTS}/{context.layer.name}/failure 2>/dev/null; true"
    return (Probe("mirror", ("sh", "-c", script), read_mirror, units=(SERVER, MIRROR)),)

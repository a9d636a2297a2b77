"""The mirror's probe: whether both services run, why the last copy failed, and whether a lost site left files."""

from holdfast.components.rsync.build import MIRROR, SERVER
from holdfast.components.rsync.readings import LOST_FILES_PREFIX, read_mirror
from holdfast.model.component import Context
from holdfast.model.folders import mount_point
from holdfast.model.probes import Probe, command
from holdfast.model.site_state import REPORTS_FOLDER


def probes(context: Context) -> tuple[Probe, ...]:
    """Return the mirror's probe. It does not report how far the copy lags: the probe of the whole site does that."""
    layer = context.layer.name
    script = (
        f"systemctl is-active {SERVER} {MIRROR}; grep -s . {REPORTS_FOLDER}/{layer}/failure; "
        f"find {mount_point(layer)}/.replaced/lost-* -type f "
        f"-printf '{LOST_FILES_PREFIX}%H\\n' -quit 2>/dev/null; true"
    )
    return (Probe("mirror", command("sh", "-c", script), read_mirror, units=(SERVER, MIRROR)),)

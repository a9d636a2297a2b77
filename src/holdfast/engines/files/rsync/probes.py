"""Probe the mirror, the service that copies the other site's shared folder to this site.

The probe reports whether the rsync server and the mirror run, and why the last copy failed. A site that returns after
a forced failover may have files that the other site never received. The mirror moves such files to a folder named
``lost-*``, and the probe reports that folder too.
"""

from holdfast.config.options.folders import mount_point
from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.site_state import REPORTS_FOLDER
from holdfast.core.contract.probes import Probe, own_collector
from holdfast.engines.files.rsync.build import CACHED_MOUNT, MIRROR, SERVER
from holdfast.engines.files.rsync.readings import read_mirror


def probes(context: Context) -> tuple[Probe, ...]:
    """Return the mirror's probe. It does not report how far the copy lags: the probe of the whole site does that."""
    layer = context.layer.name
    units, failure_file = (SERVER, MIRROR, CACHED_MOUNT), f"{REPORTS_FOLDER}/{layer}/failure"
    lost_pattern = f"{mount_point(layer)}/.replaced/lost-*"
    collector = own_collector(__package__, units=units, failure_file=failure_file, lost_pattern=lost_pattern)
    return (Probe("mirror", collector, read_mirror, units),)

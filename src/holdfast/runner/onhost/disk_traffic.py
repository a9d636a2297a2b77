"""Measure the disk traffic of systemd units. It shows progress where an engine reports none."""

from holdfast.host.activity import measure_disk_bytes
from holdfast.runner.onhost.protocol import Data


def answer(request: Data) -> Data:
    """Return ``disk_bytes``: how much the requested ``units`` have read and written."""
    return {"disk_bytes": measure_disk_bytes(request["units"])}

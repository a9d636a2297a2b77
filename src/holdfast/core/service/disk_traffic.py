"""Measure the disk traffic of systemd units, as a sign of progress for services that do not report any."""

from holdfast.core.service.protocol import Data
from holdfast.core.service.requests import DiskTrafficRequest
from holdfast.host.activity import measure_disk_bytes


def answer(request: DiskTrafficRequest) -> Data:
    """Return ``disk_bytes``: the number of bytes that the requested ``units`` have read and written."""
    return {"disk_bytes": measure_disk_bytes(request["units"])}

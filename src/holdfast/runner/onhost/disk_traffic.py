"""How much some units have read and written: a gate's measure of progress where an engine has none."""

from holdfast.host.activity import disk_bytes_of
from holdfast.runner.onhost.protocol import Data


def answer(request: Data) -> Data:
    """Return the ``disk_bytes`` of some ``units``."""
    return {"disk_bytes": disk_bytes_of(request["units"])}

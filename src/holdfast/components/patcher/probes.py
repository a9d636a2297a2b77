"""Which updates are open, and how the last turn went. A timer asks apt; the probe only reads files."""

from holdfast.components.patcher.build import SERVICE, STATE
from holdfast.components.patcher.readings import read_patching
from holdfast.model.component import Context
from holdfast.model.probes import Probe

_SHOW = 'cd "$0" && date +%s && { grep -sH "" open.json turn.json result.json || true; }'


def probes(_context: Context) -> tuple[Probe, ...]:
    """The host's clock, and what the program has written down."""
    return (Probe("updates", ("sh", "-c", _SHOW, STATE), read_patching, units=(SERVICE,)),)

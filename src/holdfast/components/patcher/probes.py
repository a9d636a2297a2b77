"""Probe the pending updates and the result of the last patching. A timer queries apt; the probe only reads files."""

from holdfast.components.patcher.build import SERVICE, STATE_FOLDER
from holdfast.components.patcher.readings import read_patching
from holdfast.model.component import Context
from holdfast.model.probes import Probe, command

_PRINT_STATE_FILES = 'cd "$0" && date +%s && { grep -sH "" open.json turn.json result.json || true; }'


def probes(_context: Context) -> tuple[Probe, ...]:
    """Return the probe that prints the host's time and the patcher's state files."""
    return (Probe("updates", command("sh", "-c", _PRINT_STATE_FILES, STATE_FOLDER), read_patching, units=(SERVICE,)),)

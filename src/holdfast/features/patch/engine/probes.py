"""Probe the pending updates and the result of the last patching. A timer queries apt; the probe never does."""

from holdfast.core.contract.context import Context
from holdfast.core.contract.probes import Probe, host_state
from holdfast.features.patch.engine.build import SERVICE, STATE_FOLDER, TIMER
from holdfast.features.patch.engine.readings import read_patching


def probes(_context: Context) -> tuple[Probe, ...]:
    """Return the probe that reads the host's time, the patcher's state files and the time of its next run."""
    # These files hold the pending updates, the progress of the current patching, and the result of the last one.
    documents = {name: f"{STATE_FOLDER}/{name}.json" for name in ("open", "turn", "result")}
    next_run = ("systemctl", "show", "--timestamp=utc", "--value", "--property=NextElapseUSecRealtime", TIMER)
    collector = host_state(documents=documents, listings={"folder": STATE_FOLDER}, outputs={"next": next_run})
    return (Probe("updates", collector, read_patching, units=(SERVICE,)),)

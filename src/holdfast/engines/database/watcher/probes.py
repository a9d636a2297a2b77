"""Probe the health of the watcher (the fast failover service), and whether it is fencing an old database leader."""

from holdfast.core.contract.context import Context
from holdfast.core.contract.probes import Probe, host_state
from holdfast.engines.database.watcher.build import names_of
from holdfast.engines.database.watcher.readings import read_watch


def probes(context: Context) -> tuple[Probe, ...]:
    """Return the probe that reads the host's time and the status file. A stale file means the watcher hangs."""
    names = names_of(context.layer)
    collector = host_state(documents={"status": f"/run/{names.service}/status.json"})
    return (Probe("watch", collector, read_watch, units=(names.unit,)),)

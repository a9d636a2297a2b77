"""Health of the service, and the fence that its host may hold."""

from holdfast.components.watcher.build import names_of
from holdfast.components.watcher.readings import read_watch
from holdfast.model.component import Context
from holdfast.model.probes import Probe


def probes(context: Context) -> tuple[Probe, ...]:
    """What the service wrote last, and the time: an old status is that of a service that hangs."""
    names = names_of(context.layer)
    argv = ("sh", "-c", f"date +%s && cat /run/{names.service}/status.json")
    return (Probe("watch", argv, read_watch, units=(names.unit,)),)

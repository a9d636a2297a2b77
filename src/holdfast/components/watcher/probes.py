"""Probe the watcher's health, and any fence that its host holds."""

from holdfast.components.watcher.build import names_of
from holdfast.components.watcher.readings import read_watch
from holdfast.model.component import Context
from holdfast.model.probes import Probe, command


def probes(context: Context) -> tuple[Probe, ...]:
    """Return the probe that reads the host's time and the status file. A stale file means the watcher hangs."""
    names = names_of(context.layer)
    argv = ("sh", "-c", f"date +%s && cat /run/{names.service}/status.json")
    return (Probe("watch", command(*argv), read_watch, units=(names.unit,)),)

"""Probe whether a log server accepts lines."""

from holdfast.components.victorialogs.build import FOLDER, INTAKE_UNIT, PARTITIONS, PORT, UNIT
from holdfast.components.victorialogs.readings import read_metrics
from holdfast.model.component import Context
from holdfast.model.damaged_data import quarantine_probe
from holdfast.model.probes import LOCAL_REQUEST_TIMEOUT_S, Probe, own_collector


def probes(context: Context) -> tuple[Probe, ...]:
    """Return the probes for the server's metrics and for damaged data that was quarantined."""
    collector = own_collector(__package__, url=f"https://{context.host.name}:{PORT}/metrics", folder=FOLDER)
    metrics_probe = Probe("metrics", collector, read_metrics, (UNIT, INTAKE_UNIT), LOCAL_REQUEST_TIMEOUT_S)
    return (metrics_probe, quarantine_probe(PARTITIONS, UNIT))

"""Probe whether a log server accepts lines."""

from holdfast.core.contract.context import Context
from holdfast.core.contract.probes import LOCAL_REQUEST_TIMEOUT_S, Probe, own_collector
from holdfast.engines.damaged_data import quarantine_probe
from holdfast.engines.logs.victorialogs.build import FOLDER, INTAKE_UNIT, PARTITIONS, PORT, UNIT
from holdfast.engines.logs.victorialogs.readings import read_metrics


def probes(context: Context) -> tuple[Probe, ...]:
    """Return the probes for the server's metrics and for damaged data that was quarantined."""
    collector = own_collector(__package__, url=f"https://{context.host.name}:{PORT}/metrics", folder=FOLDER)
    metrics_probe = Probe("metrics", collector, read_metrics, (UNIT, INTAKE_UNIT), LOCAL_REQUEST_TIMEOUT_S)
    return (metrics_probe, quarantine_probe(PARTITIONS, UNIT))

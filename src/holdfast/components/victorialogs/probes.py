"""Probe whether a log server accepts lines."""

from holdfast.components.victorialogs.build import FOLDER, PARTITIONS, PORT, UNIT
from holdfast.components.victorialogs.readings import read_metrics
from holdfast.model.component import Context
from holdfast.model.damaged_data import quarantine_probe
from holdfast.model.probes import LOCAL_REQUEST_TIMEOUT_S, Probe, command


def probes(context: Context) -> tuple[Probe, ...]:
    """Return the probes for the server's metrics and for damaged data that was quarantined."""
    url = f"https://{context.host.name}:{PORT}/metrics"
    argv = ("curl", "--config", f"{FOLDER}/curl", url)
    return (
        Probe("metrics", command(*argv), read_metrics, (UNIT,), LOCAL_REQUEST_TIMEOUT_S),
        quarantine_probe(PARTITIONS, UNIT),
    )

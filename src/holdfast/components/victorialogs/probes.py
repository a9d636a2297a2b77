"""Whether a server takes lines."""

from holdfast.components.victorialogs.build import DAYS, FOLDER, PORT, UNIT
from holdfast.components.victorialogs.readings import read_metrics
from holdfast.model.component import Context
from holdfast.model.damaged_data import aside
from holdfast.model.probes import REQUEST_S, Probe


def probes(context: Context) -> tuple[Probe, ...]:
    """Ask it for its own metrics."""
    url = f"https://{context.host.name}:{PORT}/metrics"
    ask = ("curl", "--config", f"{FOLDER}/curl", url)
    return (Probe("metrics", ask, read_metrics, (UNIT,), REQUEST_S), aside(DAYS, UNIT))

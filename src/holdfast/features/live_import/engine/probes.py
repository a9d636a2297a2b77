"""The importer's probe: whether its units run, and what its jobs on this host report."""

from holdfast.core.contract.context import Context
from holdfast.core.contract.probes import Probe, host_state
from holdfast.features.live_import.engine.names import ImporterNames
from holdfast.features.live_import.engine.readings import read_importer


def probes(context: Context) -> tuple[Probe, ...]:
    """Return the importer's probe."""
    names = ImporterNames(context.layer)
    collector = host_state(units=(names.unit,), documents={"reports": f"{names.run_folder}/reports.json"})
    return (Probe("importer", collector, read_importer, (names.unit, names.tunnel_unit)),)

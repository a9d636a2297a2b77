"""Report when the staging copy got its data. Its web pages are not checked, because experiments may break them."""

from holdfast.core.contract.context import Context
from holdfast.core.contract.probes import Probe, host_state
from holdfast.features.staging.engine.names import StagingNames
from holdfast.features.staging.engine.readings import read_creation_time


def probes(context: Context) -> tuple[Probe, ...]:
    """Return the probe that reads the timestamp written by `holdfast staging create`."""
    collector = host_state(texts={"made": StagingNames(context.layer).created_file})
    return (Probe("made", collector, read_creation_time),)

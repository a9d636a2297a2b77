"""Report when the staging copy got its data. Its web pages are not checked, because experiments may break them."""

from holdfast.components.staging.names import StagingNames
from holdfast.components.staging.readings import read_creation_time
from holdfast.model.component import Context
from holdfast.model.probes import Probe, host_state


def probes(context: Context) -> tuple[Probe, ...]:
    """Return the probe that reads the timestamp written by `holdfast staging create`."""
    collector = host_state(texts={"made": StagingNames(context.layer).created_file})
    return (Probe("made", collector, read_creation_time),)

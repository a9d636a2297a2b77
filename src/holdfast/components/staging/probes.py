"""Probe when the staging copy got its data. Its pages are not checked, because a copy is allowed to break."""

from holdfast.components.staging.names import StagingNames
from holdfast.components.staging.readings import read_creation_time
from holdfast.model.component import Context
from holdfast.model.probes import Probe, command


def probes(context: Context) -> tuple[Probe, ...]:
    """Return the probe that reads the timestamp written by `holdfast staging create`."""
    return (
        Probe(
            "made",
            command("sh", "-c", '[ ! -e "$0" ] || cat "$0"', StagingNames(context.layer).created_file),
            read_creation_time,
        ),
    )

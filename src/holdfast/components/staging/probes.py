"""Since when the copy has its data. Its pages are not asked: a copy is there to be broken."""

from holdfast.components.staging.names import Names
from holdfast.components.staging.readings import read_made
from holdfast.model.component import Context
from holdfast.model.probes import Probe


def probes(context: Context) -> tuple[Probe, ...]:
    """Read the note that `holdfast staging create` leaves."""
    return (Probe("made", ("sh", "-c", '[ ! -e "$0" ] || cat "$0"', Names(context.layer).made), read_made),)

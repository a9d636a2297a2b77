"""Report when the staging copy got its data, and the state of its fence.

Its web pages are not checked, because experiments may break them.
"""

from holdfast.core.contract.context import Context
from holdfast.core.contract.probes import Probe, host_state
from holdfast.features.staging.engine.names import StagingNames
from holdfast.features.staging.engine.openings import NFT, OPENING_SET, Opening
from holdfast.features.staging.engine.readings import read_creation_time, read_fence


def probes(context: Context) -> tuple[Probe, ...]:
    """Return the probes that read the timestamp written by `holdfast staging create`, and the kernel's rules."""
    names = StagingNames(context.layer)
    listings: dict[str, tuple[str, ...]] = {
        opening.value: (NFT, "--json", "list", "set", "inet", names.opening_table(opening), OPENING_SET)
        for opening in Opening
    }
    listings["fence"] = (NFT, "list", "chain", "inet", names.fence_table, "output")
    return (
        Probe("made", host_state(texts={"made": names.created_file}), read_creation_time),
        Probe("fence", host_state(outputs=listings), read_fence, units=(names.fence_unit,)),
    )

"""What the design document says about this engine."""

from collections.abc import Iterator

from holdfast.components.galera.spec import options_of
from holdfast.model.note import Note, Topic
from holdfast.model.spec import Layer, Spec


def notes(spec: Spec, layer: Layer) -> Iterator[Note]:
    """Yield who takes writes, and the limits that an owner must know."""
    options = options_of(layer)
    if spec.sites:
        yield Note(
            Topic.RISKS,
            "MariaDB at the standby site starts from a whole dump, and needs a new one after a restore or the loss "
            "of a site. For a large database that takes hours, during which the standby cannot take over.",
        )
    if len(layer.hosts) == 1:
        yield Note(Topic.ARCHITECTURE, "MariaDB runs on one server, without a replica.")
        return
    writers = "One server takes all writes" if options.writers == "one" else "Every server with data takes writes"
    votes = f" Server {options.arbitrator} only votes and keeps no data." if options.arbitrator else ""
    yield Note(
        Topic.ARCHITECTURE,
        f"MariaDB with Galera serves applications written for MySQL. {writers}, and a write is confirmed once the "
        f"others have received it. Without a majority of its servers, it neither reads nor writes.{votes}",
    )
    yield Note(Topic.RISKS, "One very large change in MariaDB, such as altering a big table, holds up all writes.")

"""What the design document says about this engine."""

from collections.abc import Iterator

from holdfast.components.postgres.spec import EARLY_FAILOVER_S, EARLY_HOSTS, HOST_DEATH_S, options_of
from holdfast.model.note import Note, Topic
from holdfast.model.spec import Durability, Layer, Spec


def notes(spec: Spec, layer: Layer) -> Iterator[Note]:
    """Yield what a commit waits for, and what the choice of failover costs."""
    options = options_of(layer)
    if len(layer.hosts) == 1:
        yield Note(Topic.ARCHITECTURE, "PostgreSQL runs on one server, without a replica.")
        return
    safe = f"A write is confirmed once {options.sync_replicas + 1} servers have it on disk."
    commits = {
        Durability.PERFORMANCE: "A write is confirmed before a replica has it. That is faster, but a failover can "
        "lose it.",
        Durability.AVAILABILITY: f"{safe} If replicas are missing, the leader carries on with fewer copies.",
        Durability.PROTECTION: f"{safe} If too few replicas are left, writes stop.",
    }[spec.promises.durability]
    yield Note(
        Topic.ARCHITECTURE,
        "PostgreSQL has one leader, which takes all writes, and replicas with full copies. Electing a new leader "
        f"takes a majority, so a split network cannot produce two. {commits}",
    )
    if len(layer.hosts) < EARLY_HOSTS:
        return
    if options.early_failover:
        yield Note(
            Topic.RISKS,
            f"The failover time of {EARLY_FAILOVER_S:g} s relies on early failover, a young part of Holdfast that "
            f"has been tested in labs only. Without it, a failover takes up to {HOST_DEATH_S:g} s.",
        )
    else:
        yield Note(
            Topic.ARCHITECTURE,
            f"Early failover would cut a failover from {HOST_DEATH_S:g} s to {EARLY_FAILOVER_S:g} s. It is off, "
            "because it is young and has been tested in labs only.",
        )

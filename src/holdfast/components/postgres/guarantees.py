"""What PostgreSQL under Patroni guarantees, and what it cannot do."""

from holdfast.components.postgres.spec import (
    EARLY_FAILOVER_S,
    HOST_DEATH_S,
    PostgresOptions,
    early_failover_requirement,
    failover_s,
)
from holdfast.model.guarantees import Feature, Guarantees
from holdfast.model.note import Note, Topic
from holdfast.model.spec import Durability, Layer, Spec

UNSUPPORTED_FEATURES = {
    Feature.ALL_WRITE: "Only the leader of PostgreSQL takes writes.",
    Feature.SESSION_DRAIN: "A switchover of PostgreSQL ends open transactions; the application must repeat them.",
}
_EARLY_FAILOVER_NOTE = Note(
    Topic.RISKS,
    f"PostgreSQL's failover in {EARLY_FAILOVER_S:g} s relies on early failover, a young part of Holdfast that has "
    f"been tested in labs only. When it cannot act, a failover takes up to {HOST_DEATH_S:g} s.",
)
_NO_EARLY_FAILOVER_NOTE = Note(
    Topic.ARCHITECTURE,
    f"Early failover would cut a failover from {HOST_DEATH_S:g} s to {EARLY_FAILOVER_S:g} s. The file turns it off.",
)


def guarantees(spec: Spec, layer: Layer) -> Guarantees:
    """Return a layer's guarantees: commit durability, failover time, and the trade-off of early failover."""
    options, duration_s = PostgresOptions.of(layer), failover_s(spec, layer)
    sync_text = f"A write is confirmed once {options.sync_replicas + 1} servers have it on disk."
    commit_text = {
        Durability.PERFORMANCE: "A write is confirmed before a replica has it. That is faster, but a failover can "
        "lose it.",
        Durability.AVAILABILITY: f"{sync_text} If replicas are missing, the leader carries on with fewer copies.",
        Durability.PROTECTION: f"{sync_text} If too few replicas are left, writes stop.",
    }[spec.promises.durability]
    replication = Note(
        Topic.ARCHITECTURE,
        "PostgreSQL has one leader, which takes all writes, and replicas with full copies. Electing a new leader "
        f"takes a majority, so a split network cannot produce two. {commit_text}",
    )
    missing = early_failover_requirement(spec, layer.hosts)
    failover_notes = () if missing else (_EARLY_FAILOVER_NOTE if options.early_failover else _NO_EARLY_FAILOVER_NOTE,)
    if missing:
        speedup_hint = f"; early failover is faster, but needs {missing}"
    else:
        speedup_hint = "" if options.early_failover else f", or remove early_failover: false from layer {layer.name}"
    return Guarantees(
        "PostgreSQL", layer.hosts, duration_s, (replication, *failover_notes), UNSUPPORTED_FEATURES, speedup_hint
    )

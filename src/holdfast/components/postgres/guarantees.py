"""What PostgreSQL under Patroni guarantees, and what it cannot do."""

from holdfast.components.postgres.spec import PostgresOptions, early_failover_requirement, failover_s
from holdfast.model.guarantees import Feature, Guarantees
from holdfast.model.spec import Layer, Spec

UNSUPPORTED_FEATURES = {
    Feature.ALL_WRITE: "Only the leader of PostgreSQL takes writes.",
    Feature.SESSION_DRAIN: "A switchover of PostgreSQL ends open transactions; the application must repeat them.",
}


def guarantees(spec: Spec, layer: Layer) -> Guarantees:
    """Return a layer's guarantees: its copies, its failover time, and how to shorten that time."""
    options, duration_s = PostgresOptions.of(layer), failover_s(spec, layer)
    unmet_requirement = early_failover_requirement(spec, layer.hosts)
    if unmet_requirement:
        speedup_hint = f"; early failover is faster, but needs {unmet_requirement}"
    else:
        speedup_hint = (
            "" if options.early_failover else f", or remove `early_failover: false` from layer {layer.name}"
        )
    return Guarantees("PostgreSQL", layer.hosts, duration_s, UNSUPPORTED_FEATURES, speedup_hint)

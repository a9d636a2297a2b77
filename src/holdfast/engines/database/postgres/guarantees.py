"""What PostgreSQL under Patroni guarantees, and what it cannot do."""

from holdfast.config.spec import Layer, Spec
from holdfast.core.contract.hooks.guarantees import Feature, Guarantees
from holdfast.engines.database.postgres.spec import PostgresOptions, early_failover_requirement, failover_s

UNSUPPORTED_FEATURES = {
    Feature.ALL_WRITE: "Only the leader of PostgreSQL takes writes.",
    Feature.SESSION_DRAIN: "A switchover of PostgreSQL ends open transactions, unless they go through a pooler.",
}


def guarantees(spec: Spec, layer: Layer) -> Guarantees:
    """Return a layer's guarantees: the hosts with its data, its failover time, and how to shorten that time."""
    speedup_hint = ""
    if unmet_requirement := early_failover_requirement(spec, layer.hosts):
        speedup_hint = f"; early failover is faster, but needs {unmet_requirement}"
    elif not PostgresOptions.of(layer).early_failover:
        speedup_hint = f", or remove `early_failover: false` from layer {layer.name}"
    return Guarantees("PostgreSQL", layer.hosts, failover_s(spec, layer), UNSUPPORTED_FEATURES, speedup_hint)

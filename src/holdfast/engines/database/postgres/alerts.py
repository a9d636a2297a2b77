"""Alerts for a database in danger, based on Patroni's metrics."""

from holdfast.config.options.promises import Durability
from holdfast.config.spec import Layer, Spec
from holdfast.core.contract.hooks.alerts import Alert, alerts_for_two_sites

# If a database server dies while Prometheus restarts, Prometheus returns that server's last samples for five minutes.
# Multiplying by `up` turns those samples into 0.
_ONLY_IF_UP = "* on (job, host) up"
WITHOUT_LEADER = Alert(
    "DatabaseWithoutLeader",
    f"max by (job) (patroni_primary {_ONLY_IF_UP}) == 0",
    "{{ $labels.job }} has no leader: nobody can write",
    "holdfast status shows why no member is promoted",
    for_s=20,
    urgent=True,
)
WITHOUT_STANDBY = Alert(
    "DatabaseWithoutStandby",
    f"sum by (job) ((patroni_sync_standby + patroni_quorum_standby) {_ONLY_IF_UP}) == 0",
    "no replica of {{ $labels.job }} is synchronous: losing one more server could lose commits",
    "bring back a host with a replica; holdfast status shows why it is not replicating",
    for_s=120,
    urgent=True,
)


def alerts(spec: Spec, layer: Layer) -> tuple[Alert, ...]:
    """Return a database's alerts. The standby alert applies only if replication is meant to be synchronous."""
    is_synchronous = len(layer.hosts) > 1 and spec.promises.durability is not Durability.PERFORMANCE
    layer_alerts = (WITHOUT_LEADER, WITHOUT_STANDBY) if is_synchronous else (WITHOUT_LEADER,)
    return alerts_for_two_sites(layer_alerts) if spec.sites else layer_alerts

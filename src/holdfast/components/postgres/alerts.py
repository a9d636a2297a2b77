"""What Patroni's metrics say when a database is in danger."""

from holdfast.model.alert import Alert

# After a start of its own Prometheus believes for five minutes what a member said before that died meanwhile.
_ALIVE = "* on (job, host) up"
ALERTS = (
    Alert(
        "DatabaseWithoutLeader",
        f"max by (job) (patroni_primary {_ALIVE}) == 0",
        "{{ $labels.job }} has no leader: nobody can write",
        "holdfast status shows why no member is promoted",
        for_s=20,
        urgent=True,
    ),
    Alert(
        "DatabaseWithoutStandby",
        f"sum by (job) ((patroni_sync_standby + patroni_quorum_standby) {_ALIVE}) == 0",
        "no replica of {{ $labels.job }} is synchronous: losing one more server could lose commits",
        "bring back a host with a replica; holdfast status shows why it is not replicating",
        for_s=120,
        urgent=True,
    ),
)

"""What Patroni's metrics say when a database is in danger."""

from dataclasses import replace

from holdfast.model.alert import Alert

# After a start of its own Prometheus believes for five minutes what a member said before that died meanwhile.
_ALIVE = "* on (job, host) up"
ALERTS = (
    Alert(
        "DatabaseWithoutLeader",
        f"max by (job) (patroni_primary {_ALIVE}) == 0",
        "{{ $labels.job }} has no leader: nobody can write",
        "holdfast status says why no member takes the lead",
        for_s=20,
        urgent=True,
    ),
    Alert(
        "DatabaseWithoutStandby",
        f"sum by (job) ((patroni_sync_standby + patroni_quorum_standby) {_ALIVE}) == 0",
        "no replica of {{ $labels.job }} has every commit: the loss of one more server could cost data",
        "bring back a host with a replica; holdfast status says what keeps it away",
        for_s=120,
        urgent=True,
    ),
)
_AT_STANDBY_SITE = 'holdfast_member_role{role="standby site"}'
# With two sites, each has its own Prometheus. Both tell when the standby site is not ready.
SITE_ALERTS = (
    *(replace(each, when=f"{each.when} unless on () {_AT_STANDBY_SITE}") for each in ALERTS),
    Alert(
        "StandbySiteNotReady",
        'max(holdfast_member_fact{fact="standby ready"}) == 0',
        "the standby site is silent or behind: the loss of the site in charge would cost data",
        "holdfast status says which host does not follow, and how far behind it is",
        for_s=120,
        urgent=True,
    ),
)

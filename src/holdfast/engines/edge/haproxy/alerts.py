"""Alerts and charts from HAProxy's metrics: whether the database is unreachable, and how long outages last."""

from holdfast.core.contract.hooks.alerts import Alert
from holdfast.core.contract.hooks.monitoring import Chart

_LEADER_SELECTOR = 'proxy=~"sql_leader.*"'
# The downtime that HAProxy fails to count in each outage. Its checks need 1.25 s to notice a failure, and its
# counter is truncated to whole seconds, which loses another 0.5 s on average.
_UNCOUNTED_S = 1.75
_DOWNTIME = f"increase(haproxy_backend_downtime_seconds_total{{{_LEADER_SELECTOR}}}[2m])"
_DOWN_COUNT = f"increase(haproxy_backend_check_up_down_total{{{_LEADER_SELECTOR}}}[2m])"
# Other components use this recording rule to report how long applications could not write.
RECORDS = {"holdfast_interruption_seconds": f"max({_DOWNTIME} + {_UNCOUNTED_S} * ({_DOWN_COUNT} > bool 0))"}
ALERTS = (
    Alert(
        "DatabaseUnreachable",
        f"haproxy_backend_active_servers{{{_LEADER_SELECTOR}}} == 0",
        "applications on {{ $labels.host }} cannot reach a database that accepts writes",
        "holdfast status shows whether the database is down, or only unreachable from that host",
        for_s=30,
        urgent=True,
    ),
)
CHARTS = (
    Chart(
        title="Connections to the database",
        unit="open",
        expression=f"sum by (host) (haproxy_backend_current_sessions{{{_LEADER_SELECTOR}}})",
    ),
)

"""Alerts, charts and limits based on the members' metrics."""

from holdfast.core.contract.hooks.alerts import Alert
from holdfast.core.contract.hooks.monitoring import Chart, Limit

# Multiplying by `up` zeroes the metrics of a dead member. Without that, a restarted Prometheus would return the
# member's last samples for five minutes.
_ZERO_IF_DOWN = "* on (job, host) up"
_CONNECTION_USAGE = "mysql_global_status_threads_connected / mysql_global_variables_max_connections"
_PAUSED_FRACTION = "rate(mysql_global_status_wsrep_flow_control_paused_ns[{}]) / 1e9"
_OPEN_TRANSACTIONS_QUERY = (
    "SELECT trx_mysql_thread_id, trx_started, trx_query FROM information_schema.INNODB_TRX ORDER BY trx_started"
)

ALERTS = (
    Alert(
        "DatabaseWithoutWriter",
        f"max by (job) (galera_writer {_ZERO_IF_DOWN}) == 0",
        "no member of {{ $labels.job }} accepts writes",
        "holdfast status shows which member the others are waiting for",
        for_s=20,
        urgent=True,
    ),
    Alert(
        "DatabaseWithoutSecondCopy",
        f"sum by (job) (galera_serves {_ZERO_IF_DOWN}) == 1 and on (job) count by (job) (up) > 1",
        "only one member of {{ $labels.job }} is synced: losing its server would stop the database",
        "bring back the others; holdfast status shows why they are not synced",
        for_s=120,
        urgent=True,
    ),
    Alert(
        "DatabaseMemberBehind",
        f"galera_serves {_ZERO_IF_DOWN} == 0 and on (job, host) up == 1",
        "{{ $labels.job }} on {{ $labels.host }} has not been synced for half an hour",
        "a state transfer (SST) of a large database is slow; the member's journal shows its progress",
        for_s=1800,
    ),
    Alert(
        "DatabaseFlowControl",
        # All members pause together. The slow member is the one that has requested the pause.
        "rate(mysql_global_status_wsrep_flow_control_sent[2m]) > 0 "
        f"and on (job) max by (job) ({_PAUSED_FRACTION.format('2m')}) > 0.1",
        "flow control: all writes to {{ $labels.job }} wait for {{ $labels.host }}, which is slower than the others",
        "check the disk and CPU load of that host; a very large transaction has the same effect",
        for_s=120,
    ),
    Alert(
        "DatabaseConnectionsHigh",
        f"{_CONNECTION_USAGE} > 0.85",
        "{{ $labels.job }} on {{ $labels.host }} has {{ $value | humanizePercentage }} of its connections in use",
        "see who holds them: SHOW PROCESSLIST; or raise the limit with `parameters: {max_connections: …}`",
        urgent=True,
    ),
    Alert(
        "DatabaseTransactionOpen",
        "galera_longest_transaction_seconds > 3600",
        "a transaction on {{ $labels.host }} has been open for {{ $value | humanizeDuration }}: the undo log grows",
        f"find it, and KILL its thread: {_OPEN_TRANSACTIONS_QUERY}",
    ),
)
CHARTS = (Chart("Time paused by flow control", "%", f"100 * {_PAUSED_FRACTION.format('$range')}"),)
LIMITS = (Limit("connections of {job} on {host}", _CONNECTION_USAGE),)

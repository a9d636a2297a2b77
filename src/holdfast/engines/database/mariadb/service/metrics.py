"""A server's metrics, in the text format of Prometheus.

MariaDB's own counters have the same names as in mysqld_exporter, so ready-made charts work with them.
"""

from collections.abc import Iterable

_STATUS_VARIABLES = (
    "aborted_connects",
    "connection_errors_max_connections",
    "innodb_buffer_pool_read_requests",
    "innodb_buffer_pool_reads",
    "innodb_row_lock_time",
    "questions",
    "slow_queries",
    "threads_connected",
    "threads_running",
    "uptime",
    "wsrep_cluster_size",
    "wsrep_flow_control_paused_ns",
    "wsrep_flow_control_sent",
    "wsrep_last_committed",
    "wsrep_local_bf_aborts",
    "wsrep_local_cert_failures",
    "wsrep_local_recv_queue",
    "wsrep_local_send_queue",
    "wsrep_local_state",
    "wsrep_replicated_bytes",
)
_QUOTED_NAMES = ", ".join(f"'{name}'" for name in _STATUS_VARIABLES)
# Each row of the result is one line of the metrics page.
METRICS_QUERY = f"""SELECT CONCAT('mysql_global_status_', LOWER(VARIABLE_NAME), ' ', VARIABLE_VALUE)
    FROM information_schema.GLOBAL_STATUS WHERE VARIABLE_NAME IN ({_QUOTED_NAMES})
    UNION ALL SELECT CONCAT('mysql_global_variables_max_connections ', @@max_connections)
    UNION ALL SELECT CONCAT('galera_longest_transaction_seconds ',
        COALESCE(MAX(TIMESTAMPDIFF(SECOND, trx_started, NOW())), 0))
    FROM information_schema.INNODB_TRX"""  # noqa: S608


def render_metrics(lines: Iterable[str], *, serves: bool, writes: bool) -> str:
    """Return the metrics page. ``lines`` are the rows of `METRICS_QUERY`, or empty if the server does not answer.

    ``serves`` is whether the member is the writer or a replica, and ``writes`` whether it is the writer.
    """
    role_lines = (f"galera_serves {serves:d}", f"galera_writer {writes:d}")
    return "\n".join((*role_lines, *lines))

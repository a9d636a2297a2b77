# As alerts.yml, for a database with engine galera.
rule_files: [galera-rules.yml]
evaluation_interval: 5s
tests:
  - interval: 15s
    input_series:
      - {series: 'up{job="galera",host="a"}', values: 1x12 0x28}
      - {series: 'up{job="galera",host="b"}', values: 1x40}
      - {series: 'galera_writer{job="galera",host="a"}', values: 1x40}
      - {series: 'galera_writer{job="galera",host="b"}', values: 0x40}
      - {series: 'galera_serves{job="galera",host="a"}', values: 1x40}
      - {series: 'galera_serves{job="galera",host="b"}', values: 1x40}
    alert_rule_test:
      - alertname: DatabaseWithoutWriter
        eval_time: 3m
      - alertname: DatabaseWithoutWriter
        eval_time: 4m
        exp_alerts:
          - exp_labels: {severity: critical, follows: "false", job: galera}
            exp_annotations:
              runbook: holdfast runbook databasewithoutwriter
              what: "no member of galera accepts writes"
              remedy: holdfast status shows which member the others are waiting for
      - alertname: DatabaseWithoutSecondCopy
        eval_time: 3m
      - alertname: DatabaseWithoutSecondCopy
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: critical, follows: "false", job: galera}
            exp_annotations:
              runbook: holdfast runbook databasewithoutsecondcopy
              what: "only one member of galera is synced: losing its server would stop the database"
              remedy: bring back the others; holdfast status shows why they are not synced

  - interval: 1m
    input_series:
      - {series: 'up{job="galera",host="a"}', values: 1x80}
      - {series: 'up{job="galera",host="b"}', values: 1x80}
      - {series: 'up{job="galera",host="c"}', values: 1x80}
      - {series: 'galera_serves{job="galera",host="a"}', values: 1x80}
      - {series: 'galera_serves{job="galera",host="b"}', values: 1x80}
      - {series: 'galera_serves{job="galera",host="c"}', values: 0x80}
      - {series: 'mysql_global_status_threads_connected{job="galera",host="a"}', values: 20x4 450x76}
      - {series: 'mysql_global_variables_max_connections{job="galera",host="a"}', values: 500x80}
      - {series: 'galera_longest_transaction_seconds{job="galera",host="b"}', values: 0+60x80}
    alert_rule_test:
      - alertname: DatabaseMemberBehind
        eval_time: 20m
      - alertname: DatabaseMemberBehind
        eval_time: 40m
        exp_alerts:
          - exp_labels: {severity: warning, follows: "false", job: galera, host: c}
            exp_annotations:
              runbook: holdfast runbook databasememberbehind
              what: galera on c has not been synced for half an hour
              remedy: a state transfer (SST) of a large database is slow; the member's journal shows its progress
      - alertname: DatabaseConnectionsHigh
        eval_time: 3m
      - alertname: DatabaseConnectionsHigh
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, follows: "false", job: galera, host: a}
            exp_annotations:
              runbook: holdfast runbook databaseconnectionshigh
              what: galera on a has 90% of its connections in use
              remedy: "see who holds them: SHOW PROCESSLIST; or raise the limit with `parameters: {max_connections: …}`"
      - alertname: DatabaseTransactionOpen
        eval_time: 50m
      - alertname: DatabaseTransactionOpen
        eval_time: 70m
        exp_alerts:
          - exp_labels: {severity: warning, follows: "false", job: galera, host: b}
            exp_annotations:
              runbook: holdfast runbook databasetransactionopen
              what: "a transaction on b has been open for 1h 10m 0s: the undo log grows"
              remedy: "find it, and KILL its thread: SELECT trx_mysql_thread_id, trx_started, trx_query FROM information_schema.INNODB_TRX ORDER BY trx_started"

  - interval: 15s
    input_series:
      - {series: 'mysql_global_status_wsrep_flow_control_paused_ns{job="galera",host="a"}', values: 0x8 3e9+3e9x40}
      - {series: 'mysql_global_status_wsrep_flow_control_paused_ns{job="galera",host="b"}', values: 0x8 3e9+3e9x40}
      - {series: 'mysql_global_status_wsrep_flow_control_sent{job="galera",host="a"}', values: 0x48}
      - {series: 'mysql_global_status_wsrep_flow_control_sent{job="galera",host="b"}', values: 0x8 5+5x40}
    alert_rule_test:
      - alertname: DatabaseFlowControl
        eval_time: 2m
      - alertname: DatabaseFlowControl
        eval_time: 8m
        exp_alerts:
          - exp_labels: {severity: warning, follows: "false", job: galera, host: b}
            exp_annotations:
              runbook: holdfast runbook databaseflowcontrol
              what: "flow control: all writes to galera wait for b, which is slower than the others"
              remedy: "check the disk and CPU load of that host; a very large transaction has the same effect"

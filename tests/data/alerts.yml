# What brings about each alert, and what people read then: for `promtool test rules`, with the rules beside it.
rule_files: [rules.yml]
evaluation_interval: 5s
tests:
  - interval: 5s
    input_series:
      - {series: 'up{job="host",host="a"}', values: 1x19 0x20}
      - {series: 'haproxy_backend_downtime_seconds_total{proxy="sql_leader",host="b"}', values: 7x40}
      - {series: 'haproxy_backend_check_up_down_total{proxy="sql_leader",host="b"}', values: 3x19 4x20}
    alert_rule_test:
      - alertname: HostDown
        eval_time: 120s
        exp_alerts:
          - exp_labels: {severity: critical, follows: "false", job: host, host: a}
            exp_annotations:
              runbook: holdfast runbook hostdown
              what: host a does not answer; nobody could write to the database for about 2 s
              remedy: "check its power and network; if it is lost for good, set up a new server and run holdfast host replace a"
      - alertname: HostDiedLately
        eval_time: 120s
        exp_alerts:
          - exp_labels: {severity: warning, follows: "false", job: host, host: a}
            exp_annotations: {what: host a died within the last hour, remedy: nothing}

  - interval: 15s
    input_series:
      - {series: 'haproxy_backend_active_servers{proxy="sql_leader",job="haproxy",host="a"}', values: 1x8 0x8}
      - {series: 'haproxy_backend_active_servers{proxy="sql_leader",job="haproxy",host="b"}', values: 1x16}
    alert_rule_test:
      - alertname: DatabaseUnreachable
        eval_time: 4m
        exp_alerts:
          - exp_labels: {severity: critical, follows: "false", proxy: sql_leader, job: haproxy, host: a}
            exp_annotations:
              runbook: holdfast runbook databaseunreachable
              what: applications on a cannot reach a database that accepts writes
              remedy: holdfast status shows whether the database is down, or only unreachable from that host

  - interval: 15s
    input_series:
      - {series: 'patroni_primary{job="postgres",host="a"}', values: 1x8 0x8}
      - {series: 'patroni_primary{job="postgres",host="b"}', values: 0x16}
      - {series: 'up{job="postgres",host="a"}', values: 1x16}
      - {series: 'up{job="postgres",host="b"}', values: 1x16}
    alert_rule_test:
      - alertname: DatabaseWithoutLeader
        eval_time: 4m
        exp_alerts:
          - exp_labels: {severity: critical, follows: "false", job: postgres}
            exp_annotations:
              runbook: holdfast runbook databasewithoutleader
              what: "postgres has no leader: nobody can write"
              remedy: holdfast status shows why no member is promoted

  - interval: 15s
    input_series:
      - {series: 'up{job="postgres",host="a"}', values: 1x20}
      - {series: 'up{job="postgres",host="b"}', values: 1x8 0x12}
      - {series: 'patroni_sync_standby{job="postgres",host="a"}', values: 0x20}
      - {series: 'patroni_quorum_standby{job="postgres",host="a"}', values: 0x20}
      - {series: 'patroni_sync_standby{job="postgres",host="b"}', values: 0x20}
      - {series: 'patroni_quorum_standby{job="postgres",host="b"}', values: 1x20}
    alert_rule_test:
      - alertname: DatabaseWithoutStandby
        eval_time: 3m
      - alertname: DatabaseWithoutStandby
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: critical, follows: "false", job: postgres}
            exp_annotations:
              runbook: holdfast runbook databasewithoutstandby
              what: "no replica of postgres is synchronous: losing one more server could lose commits"
              remedy: bring back a host with a replica; holdfast status shows why it is not replicating

  - interval: 1m
    input_series:
      - {series: 'holdfast_member_state{member="valkey",vital="true",job="host",host="a"}', values: 0x4 4x30}
      - {series: 'holdfast_member_reason{member="valkey",vital="true",reason="it is stopped",remedy="start it",job="host",host="a"}', values: _x4 1x30}
      - {series: 'holdfast_member_state{member="watcher",vital="false",job="host",host="b"}', values: 0x4 2x30}
      - {series: 'holdfast_member_reason{member="watcher",vital="false",reason="it hangs",remedy="restart it",job="host",host="b"}', values: _x4 1x30}
      - {series: 'holdfast_member_warning{member="pki",vital="false",code="CERTIFICATE_EXPIRING",warning="a certificate ends soon",job="host",host="b"}', values: 1x34}
      # It has an alert of its own.
      - {series: 'holdfast_member_warning{member="pki",vital="false",code="DISK_NEARLY_FULL",warning="any words",job="host",host="b"}', values: 1x34}
      # From a host with an older Holdfast.
      - {series: 'holdfast_member_warning{member="app",vital="true",warning="a job failed",job="host",host="c"}', values: 1x34}
    alert_rule_test:
      - alertname: EngineUnhealthy
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: critical, follows: "true", member: valkey, vital: "true", job: host, host: a}
            exp_annotations: {what: "valkey on a: it is stopped", remedy: start it, runbook: holdfast runbook engineunhealthy}
      - alertname: HelperUnhealthy
        eval_time: 7m
      - alertname: HelperUnhealthy
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, follows: "true", member: watcher, vital: "false", job: host, host: b}
            exp_annotations: {what: "watcher on b: it hangs", remedy: restart it, runbook: holdfast runbook helperunhealthy}
      - alertname: MemberWarning
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, follows: "false", member: pki, host: b, code: CERTIFICATE_EXPIRING}
            exp_annotations:
              runbook: holdfast runbook certificate_expiring
              what: "pki on b: a certificate ends soon"
              remedy: nothing is broken yet; holdfast status shows it too
          - exp_labels: {severity: warning, follows: "false", member: app, host: c}
            exp_annotations:
              runbook: holdfast runbook memberwarning
              what: "app on c: a job failed"
              remedy: nothing is broken yet; holdfast status shows it too

  - interval: 1m
    input_series:
      - {series: 'node_textfile_mtime_seconds{file="/run/members.prom",job="host",host="c"}', values: 0x20}
      - {series: 'node_memory_MemAvailable_bytes{job="host",host="a"}', values: 4e9x5 1e8x15}
      - {series: 'node_memory_MemTotal_bytes{job="host",host="a"}', values: 8e9x20}
      - {series: 'alertmanager_notifications_failed_total{integration="email",reason="other",job="alerts",host="b"}', values: 0+1x20}
    alert_rule_test:
      - alertname: HealthChecksStale
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, follows: "false", file: /run/members.prom, job: host, host: c}
            exp_annotations:
              runbook: holdfast runbook healthchecksstale
              what: c has not run its health checks for 15m 0s
              remedy: "on that host: journalctl -u prometheus-members -u prometheus-requests"
      - alertname: MemoryAlmostFull
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: critical, follows: "false", job: host, host: a}
            exp_annotations:
              runbook: holdfast runbook memoryalmostfull
              what: a has 1.25% of its memory left
              remedy: "find what uses it, before the kernel kills a process: ps aux --sort=-rss | head"
      - alertname: AlertsNotDelivered
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: critical, follows: "false", integration: email, reason: other, job: alerts, host: b}
            exp_annotations:
              runbook: holdfast runbook alertsnotdelivered
              what: b cannot send alerts by email
              remedy: "on that host: journalctl -u prometheus-alertmanager; then test with: holdfast alert test"

  - interval: 4m
    input_series:
      - {series: 'node_filesystem_avail_bytes{mountpoint="/",fstype="ext4",job="host",host="a"}', values: 39e9-4e7x150}
      - {series: 'node_filesystem_size_bytes{mountpoint="/",fstype="ext4",job="host",host="a"}', values: 100e9x150}
      - {series: 'node_filesystem_avail_bytes{mountpoint="/",fstype="ext4",job="host",host="b"}', values: 39e9x150}
      - {series: 'node_filesystem_size_bytes{mountpoint="/",fstype="ext4",job="host",host="b"}', values: 100e9x150}
    alert_rule_test:
      - alertname: DiskFillsSoon
        eval_time: 9h
        exp_alerts:
          - exp_labels: {severity: warning, follows: "false", mountpoint: /, fstype: ext4, job: host, host: a}
            exp_annotations:
              runbook: holdfast runbook diskfillssoon
              what: the disk at / of a will be full within three days
              remedy: "find what is growing: du -xh --max-depth=3 / | sort -h | tail"

  # On a something writes without end, on b a large copy ends after three minutes, on c there is little left.
  - interval: 5s
    input_series:
      - {series: 'node_filesystem_avail_bytes{mountpoint="/",fstype="ext4",job="host",host="a"}', values: 10e9x120 9.95e9-2e7x120}
      - {series: 'node_filesystem_size_bytes{mountpoint="/",fstype="ext4",job="host",host="a"}', values: 21e9x240}
      - {series: 'node_filesystem_avail_bytes{mountpoint="/",fstype="ext4",job="host",host="b"}', values: 10e9x120 9.95e9-2e7x36 9.2e9x84}
      - {series: 'node_filesystem_size_bytes{mountpoint="/",fstype="ext4",job="host",host="b"}', values: 21e9x240}
      - {series: 'node_filesystem_avail_bytes{mountpoint="/",fstype="ext4",job="host",host="c"}', values: 3e9x120 1e9x120}
      - {series: 'node_filesystem_size_bytes{mountpoint="/",fstype="ext4",job="host",host="c"}', values: 20e9x240}
      # The same disk once more, by a bind mount.
      - {series: 'node_filesystem_avail_bytes{mountpoint="/var/lib/bound",fstype="ext4",job="host",host="c"}', values: 3e9x120 1e9x120}
      - {series: 'node_filesystem_size_bytes{mountpoint="/var/lib/bound",fstype="ext4",job="host",host="c"}', values: 20e9x240}
    alert_rule_test:
      - alertname: DiskFillsNow
        eval_time: 9m
      - alertname: DiskFillsNow
        eval_time: 18m
        exp_alerts:
          - exp_labels: {severity: critical, follows: "false", mountpoint: /, fstype: ext4, job: host, host: a}
            exp_annotations:
              runbook: holdfast runbook diskfillsnow
              what: the disk at / of a will be full within the hour
              remedy: "find what is growing: du -xh --max-depth=3 / | sort -h | tail"
      - alertname: DiskNearlyFull
        eval_time: 9m
      - alertname: DiskNearlyFull
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, follows: "false", mountpoint: /, fstype: ext4, job: host, host: c}
            exp_annotations:
              runbook: holdfast runbook disknearlyfull
              what: the disk at / of c has 5% left
              remedy: "find what is growing: du -xh --max-depth=3 / | sort -h | tail"
  # A host that reboots in its turn wakes nobody, unless it stays away.
  - interval: 1m
    input_series:
      - {series: 'up{job="host",host="a"}', values: 1x3 0x20}
      - {series: 'holdfast_member_fact{fact="being patched",host="a"}', values: 0 0 1 1 stale}
    alert_rule_test:
      - {alertname: HostDown, eval_time: 9m}
    promql_expr_test:
      - expr: count(ALERTS{alertname="HostDown",alertstate="firing"})
        eval_time: 13m
        exp_samples: [{value: 1}]

  # Both judges agree, and are one alert. Judge b then stops, with its verdict left in its file.
  - interval: 5s
    input_series:
      - {series: 'holdfast_judged_time_seconds{host="a"}', values: 0+5x100}
      - {series: 'holdfast_judged_time_seconds{host="b"}', values: 0x100}
      - {series: 'holdfast_application_alerting{application="shop",incident="1",alert="RequestsFail",host="a"}', values: 1x40 stale}
      - {series: 'holdfast_application_alerting{application="shop",incident="1",alert="RequestsFail",host="b"}', values: 1x100}
      - {series: 'holdfast_application_state{application="shop",state="down",host="a"}', values: 1x100}
      - {series: 'holdfast_application_problem{application="shop",incident="1",alert="RequestsFail",rank="1",what="less",host="a"}', values: 0x100}
      - {series: 'holdfast_application_problem{application="shop",incident="1",alert="RequestsFail",rank="0",what="GET / fails",host="b"}', values: 0x100}
      - {series: 'holdfast_application_cause{application="shop",incident="1",rank="0",weak="false",cause="c is full",evidence="0 MB",remedy="clean c",host="a"}', values: 0x100}
      - {series: 'holdfast_application_alerting{application="shop",incident="2",alert="RequestsFail",host="a"}', values: 1x40 stale}
      - {series: 'holdfast_application_problem{application="shop",incident="2",alert="RequestsFail",rank="2",what="POST /pay fails",host="a"}', values: 0x100}
      - {series: 'holdfast_application_alerting{application="blog",incident="1",alert="RequestsSlow",host="a"}', values: 1x100}
      - {series: 'holdfast_application_problem{application="blog",incident="1",alert="RequestsSlow",rank="0",what="slow",host="a"}', values: 0x100}
      - {series: 'holdfast_application_alerting{application="blog",incident="1",alert="TrafficStopped",host="a"}', values: 1x100}
      - {series: 'holdfast_application_alerting{application="blog",incident="1",alert="CheckFails",host="a"}', values: 1x100}
    alert_rule_test:
      - alertname: RequestsFail
        eval_time: 30s
        exp_alerts:
          - exp_labels: {severity: critical, follows: "false", application: shop, incident: "1"}
            exp_annotations:
              runbook: holdfast runbook requestsfail
              what: "shop is down: GET / fails"
              cause: "Most likely cause: c is full (0 MB)"
              remedy: clean c
          - exp_labels: {severity: critical, follows: "false", application: shop, incident: "2"}
            exp_annotations: {what: "shop is down: POST /pay fails", cause: &none No cause has been found yet, remedy: &diagnose run holdfast diagnose, runbook: holdfast runbook requestsfail}
      - alertname: RequestsFail
        eval_time: 5m
      - alertname: RequestsSlow
        eval_time: 30s
        exp_alerts:
          - exp_labels: {severity: warning, follows: "false", application: blog, incident: "1"}
            exp_annotations: {what: "blog: slow", cause: *none, remedy: *diagnose, runbook: holdfast runbook requestsslow}
      - alertname: TrafficStopped
        eval_time: 30s
        exp_alerts:
          - exp_labels: {severity: critical, follows: "false", application: blog, incident: "1"}
            exp_annotations: {what: "blog: customers are affected", cause: *none, remedy: *diagnose, runbook: holdfast runbook trafficstopped}
      - alertname: CheckFails
        eval_time: 30s
        exp_alerts:
          - exp_labels: {severity: critical, follows: "false", application: blog, incident: "1"}
            exp_annotations: {what: "blog: customers are affected", cause: *none, remedy: *diagnose, runbook: holdfast runbook checkfails}

  # A crowd, on servers that the usual peak has outgrown.
  - interval: 15s
    input_series:
      - {series: 'holdfast_judged_time_seconds{host="a"}', values: 0+15x20}
      - {series: 'holdfast_application_alerting{application="shop",incident="1",alert="VisitorsTurnedAway",host="a"}', values: 1x20}
      - {series: 'holdfast_application_problem{application="shop",incident="1",alert="VisitorsTurnedAway",rank="0",what="the site is busy",host="a"}', values: 0x20}
      - {series: 'holdfast_application_headroom_warning{application="shop",what="no room",host="a"}', values: 1x20}
    alert_rule_test:
      - alertname: VisitorsTurnedAway
        eval_time: 30s
        exp_alerts:
          - exp_labels: {severity: critical, follows: "false", application: shop, incident: "1"}
            exp_annotations: {what: "shop: the site is busy", cause: *none, remedy: *diagnose, runbook: holdfast runbook visitorsturnedaway}
      - alertname: PeakOutgrowsServers
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: warning, follows: "false", application: shop}
            exp_annotations:
              what: "shop: no room"
              remedy: add a server, or make the busiest pages cheaper; holdfast drill load --failures measures what remains
              runbook: holdfast runbook peakoutgrowsservers

  # The job on b fails once, in a failover, and one health check sees it.
  - interval: 15s
    input_series:
      - {series: 'holdfast_member_warning{member="shop",code="WORKERS_STALLED",warning="stuck",host="a"}', values: 1x9}
      - {series: 'holdfast_member_warning{member="shop",code="JOB_FAILED",warning="failed",host="a"}', values: 1x9}
      - {series: 'holdfast_member_warning{member="shop",code="JOB_FAILED",warning="failed",host="b"}', values: _ 1x4 stale}
      - {series: 'holdfast_member_warning{member="shop",code="JOB_OVERRAN",warning="late",host="a"}', values: 1x9}
    alert_rule_test:
      - alertname: WorkersStalled
        eval_time: 15s
        exp_alerts:
          - exp_labels: {severity: critical, follows: "false", member: shop, host: a, code: WORKERS_STALLED}
            exp_annotations: {what: "shop on a: stuck", remedy: &logs run holdfast logs --app shop --host a, runbook: holdfast runbook workers_stalled}
      - alertname: JobFailed
        eval_time: 90s
        exp_alerts:
          - exp_labels: {severity: warning, follows: "false", member: shop, host: a, code: JOB_FAILED}
            exp_annotations: {what: "shop on a: failed", remedy: *logs, runbook: holdfast runbook job_failed}
      - alertname: JobOverdue
        eval_time: 90s
        exp_alerts:
          - exp_labels: {severity: warning, follows: "false", member: shop, host: a, code: JOB_OVERRAN}
            exp_annotations: {what: "shop on a: late", remedy: *logs, runbook: holdfast runbook job_overran}

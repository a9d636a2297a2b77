# As alerts.yml, for what takes days.
rule_files: [rules.yml]
evaluation_interval: 1h
tests:
  - interval: 1h
    input_series:
      - {series: 'holdfast_member_fact{fact="outdated services",member="base",vital="true",job="host",host="a"}', values: 0x3 2x200}
      - {series: 'holdfast_member_fact{fact="outdated services",member="base",vital="true",job="host",host="b"}', values: 2x100 0x3 1x100}
    alert_rule_test:
      - alertname: RestartOverdue
        eval_time: 160h
      - alertname: RestartOverdue
        eval_time: 180h
        exp_alerts:
          - exp_labels: {severity: warning, follows: "false", fact: outdated services, member: base, vital: "true", job: host, host: a}
            exp_annotations:
              runbook: holdfast runbook restartoverdue
              what: 2 services on a have needed a restart for a week, to load their updates
              remedy: holdfast apply restarts them, one member at a time
  - interval: 1h
    input_series:
      - {series: 'holdfast_member_fact{fact="days unpatched",host="a"}', values: 7x9 8x40}
      - {series: 'holdfast_member_fact{fact="exploited vulnerabilities",host="a"}', values: 0x9 2x40}
    alert_rule_test:
      - {alertname: SecurityUpdatesOverdue, eval_time: 9h}
      - alertname: SecurityUpdatesOverdue
        eval_time: 12h
        exp_alerts:
          - exp_labels: {severity: warning, follows: "false", fact: days unpatched, host: a}
            exp_annotations:
              runbook: holdfast runbook securityupdatesoverdue
              what: security updates have been pending on a for 8 days
              remedy: run holdfast host patch; holdfast status lists the affected packages
      - {alertname: VulnerabilityExploited, eval_time: 9h}
      - alertname: VulnerabilityExploited
        eval_time: 12h
        exp_alerts:
          - exp_labels: {severity: critical, follows: "false", fact: exploited vulnerabilities, host: a}
            exp_annotations:
              runbook: holdfast runbook vulnerabilityexploited
              what: a has 2 vulnerabilities that are known to be exploited
              remedy: run holdfast host patch; holdfast status lists the affected packages

# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
{
 "groups": [
  {
   "name": "haproxy at once",
   "interval": "5s",
   "rules": [
    {
     "record": "holdfast_interruption_seconds",
     "expr": "max(increase(haproxy_backend_downtime_seconds_total{proxy=~\"sql_leader.*\"}[2m]) + 1.75 * (increase(haproxy_backend_check_up_down_total{proxy=~\"sql_leader.*\"}[2m]) > bool 0))"
    }
   ]
  },
  {
   "name": "haproxy",
   "rules": [
    {
     "alert": "DatabaseUnreachable",
     "expr": "haproxy_backend_active_servers{proxy=~\"sql_leader.*\"} == 0",
     "for": "30s",
     "labels": {
      "severity": "critical",
      "follows": "false"
     },
     "annotations": {
      "what": "applications on {{ $labels.host }} cannot reach a database that accepts writes",
      "remedy": "holdfast status shows whether the database is down, or only unreachable from that host",
      "runbook": "holdfast runbook databaseunreachable",
      "summary": "applications on {{ $labels.host }} cannot reach a database that accepts writes",
      "description": "What to do: holdfast status shows whether the database is down, or only unreachable from that host."
     }
    }
   ]
  },
  {
   "name": "host at once",
   "interval": "5s",
   "rules": [
    {
     "alert": "RequestsFail",
     "expr": "max by (application, incident) (holdfast_application_alerting{alert=\"RequestsFail\"} and on (host) (time() - holdfast_judged_time_seconds < 120))",
     "for": "0s",
     "keep_firing_for": "60s",
     "labels": {
      "severity": "critical",
      "follows": "false"
     },
     "annotations": {
      "what": "{{ $labels.application }}{{ with query (printf `holdfast_application_state{application=%q,incident=~\"%s|\",state=\"down\"} and on (host) (time() - holdfast_judged_time_seconds < 120)` $labels.application $labels.incident) | sortByLabel \"rank\" }}{{ with first . }} is down{{ end }}{{ else }}{{ end }}: {{ with query (printf `holdfast_application_problem{application=%q,incident=~\"%s|\",alert=\"RequestsFail\"} and on (host) (time() - holdfast_judged_time_seconds < 120)` $labels.application $labels.incident) | sortByLabel \"rank\" }}{{ with first . }}{{ .Labels.what }}{{ end }}{{ else }}customers are affected{{ end }}",
      "remedy": "{{ with query (printf `holdfast_application_cause{application=%q,incident=~\"%s|\",rank=\"0\",remedy!=\"\"} and on (host) (time() - holdfast_judged_time_seconds < 120)` $labels.application $labels.incident) | sortByLabel \"rank\" }}{{ with first . }}{{ .Labels.remedy }}{{ end }}{{ else }}run holdfast diagnose{{ end }}",
      "cause": "{{ with query (printf `holdfast_application_cause{application=%q,incident=~\"%s|\",rank=\"0\"} and on (host) (time() - holdfast_judged_time_seconds < 120)` $labels.application $labels.incident) | sortByLabel \"rank\" }}{{ with first . }}{{ if eq .Labels.weak \"true\" }}Best lead{{ else }}Most likely cause{{ end }}: {{ .Labels.cause }}{{ with .Labels.evidence }} ({{ . }}){{ end }}{{ end }}{{ else }}No cause has been found yet{{ end }}",
      "runbook": "holdfast runbook requestsfail",
      "summary": "{{ $labels.application }}{{ with query (printf `holdfast_application_state{application=%q,incident=~\"%s|\",state=\"down\"} and on (host) (time() - holdfast_judged_time_seconds < 120)` $labels.application $labels.incident) | sortByLabel \"rank\" }}{{ with first . }} is down{{ end }}{{ else }}{{ end }}: {{ with query (printf `holdfast_application_problem{application=%q,incident=~\"%s|\",alert=\"RequestsFail\"} and on (host) (time() - holdfast_judged_time_seconds < 120)` $labels.application $labels.incident) | sortByLabel \"rank\" }}{{ with first . }}{{ .Labels.what }}{{ end }}{{ else }}customers are affected{{ end }}",
      "description": "{{ with query (printf `holdfast_application_cause{application=%q,incident=~\"%s|\",rank=\"0\"} and on (host) (time() - holdfast_judged_time_seconds < 120)` $labels.application $labels.incident) | sortByLabel \"rank\" }}{{ with first . }}{{ if eq .Labels.weak \"true\" }}Best lead{{ else }}Most likely cause{{ end }}: {{ .Labels.cause }}{{ with .Labels.evidence }} ({{ . }}){{ end }}{{ end }}{{ else }}No cause has been found yet{{ end }}. What to do: {{ with query (printf `holdfast_application_cause{application=%q,incident=~\"%s|\",rank=\"0\",remedy!=\"\"} and on (host) (time() - holdfast_judged_time_seconds < 120)` $labels.application $labels.incident) | sortByLabel \"rank\" }}{{ with first . }}{{ .Labels.remedy }}{{ end }}{{ else }}run holdfast diagnose{{ end }}."
     }
    },
    {
     "alert": "RequestsSlow",
     "expr": "max by (application, incident) (holdfast_application_alerting{alert=\"RequestsSlow\"} and on (host) (time() - holdfast_judged_time_seconds < 120))",
     "for": "0s",
     "keep_firing_for": "60s",
     "labels": {
      "severity": "warning",
      "follows": "false"
     },
     "annotations": {
      "what": "{{ $labels.application }}{{ with query (printf `holdfast_application_state{application=%q,incident=~\"%s|\",state=\"down\"} and on (host) (time() - holdfast_judged_time_seconds < 120)` $labels.application $labels.incident) | sortByLabel \"rank\" }}{{ with first . }} is down{{ end }}{{ else }}{{ end }}: {{ with query (printf `holdfast_application_problem{application=%q,incident=~\"%s|\",alert=\"RequestsSlow\"} and on (host) (time() - holdfast_judged_time_seconds < 120)` $labels.application $labels.incident) | sortByLabel \"rank\" }}{{ with first . }}{{ .Labels.what }}{{ end }}{{ else }}customers are affected{{ end }}",
      "remedy": "{{ with query (printf `holdfast_application_cause{application=%q,incident=~\"%s|\",rank=\"0\",remedy!=\"\"} and on (host) (time() - holdfast_judged_time_seconds < 120)` $labels.application $labels.incident) | sortByLabel \"rank\" }}{{ with first . }}{{ .Labels.remedy }}{{ end }}{{ else }}run holdfast diagnose{{ end }}",
      "cause": "{{ with query (printf `holdfast_application_cause{application=%q,incident=~\"%s|\",rank=\"0\"} and on (host) (time() - holdfast_judged_time_seconds < 120)` $labels.application $labels.incident) | sortByLabel \"rank\" }}{{ with first . }}{{ if eq .Labels.weak \"true\" }}Best lead{{ else }}Most likely cause{{ end }}: {{ .Labels.cause }}{{ with .Labels.evidence }} ({{ . }}){{ end }}{{ end }}{{ else }}No cause has been found yet{{ end }}",
      "runbook": "holdfast runbook requestsslow",
      "summary": "{{ $labels.application }}{{ with query (printf `holdfast_application_state{application=%q,incident=~\"%s|\",state=\"down\"} and on (host) (time() - holdfast_judged_time_seconds < 120)` $labels.application $labels.incident) | sortByLabel \"rank\" }}{{ with first . }} is down{{ end }}{{ else }}{{ end }}: {{ with query (printf `holdfast_application_problem{application=%q,incident=~\"%s|\",alert=\"RequestsSlow\"} and on (host) (time() - holdfast_judged_time_seconds < 120)` $labels.application $labels.incident) | sortByLabel \"rank\" }}{{ with first . }}{{ .Labels.what }}{{ end }}{{ else }}customers are affected{{ end }}",
      "description": "{{ with query (printf `holdfast_application_cause{application=%q,incident=~\"%s|\",rank=\"0\"} and on (host) (time() - holdfast_judged_time_seconds < 120)` $labels.application $labels.incident) | sortByLabel \"rank\" }}{{ with first . }}{{ if eq .Labels.weak \"true\" }}Best lead{{ else }}Most likely cause{{ end }}: {{ .Labels.cause }}{{ with .Labels.evidence }} ({{ . }}){{ end }}{{ end }}{{ else }}No cause has been found yet{{ end }}. What to do: {{ with query (printf `holdfast_application_cause{application=%q,incident=~\"%s|\",rank=\"0\",remedy!=\"\"} and on (host) (time() - holdfast_judged_time_seconds < 120)` $labels.application $labels.incident) | sortByLabel \"rank\" }}{{ with first . }}{{ .Labels.remedy }}{{ end }}{{ else }}run holdfast diagnose{{ end }}."
     }
    },
    {
     "alert": "VisitorsTurnedAway",
     "expr": "max by (application, incident) (holdfast_application_alerting{alert=\"VisitorsTurnedAway\"} and on (host) (time() - holdfast_judged_time_seconds < 120))",
     "for": "0s",
     "keep_firing_for": "60s",
     "labels": {
      "severity": "critical",
      "follows": "false"
     },
     "annotations": {
      "what": "{{ $labels.application }}{{ with query (printf `holdfast_application_state{application=%q,incident=~\"%s|\",state=\"down\"} and on (host) (time() - holdfast_judged_time_seconds < 120)` $labels.application $labels.incident) | sortByLabel \"rank\" }}{{ with first . }} is down{{ end }}{{ else }}{{ end }}: {{ with query (printf `holdfast_application_problem{application=%q,incident=~\"%s|\",alert=\"VisitorsTurnedAway\"} and on (host) (time() - holdfast_judged_time_seconds < 120)` $labels.application $labels.incident) | sortByLabel \"rank\" }}{{ with first . }}{{ .Labels.what }}{{ end }}{{ else }}customers are affected{{ end }}",
      "remedy": "{{ with query (printf `holdfast_application_cause{application=%q,incident=~\"%s|\",rank=\"0\",remedy!=\"\"} and on (host) (time() - holdfast_judged_time_seconds < 120)` $labels.application $labels.incident) | sortByLabel \"rank\" }}{{ with first . }}{{ .Labels.remedy }}{{ end }}{{ else }}run holdfast diagnose{{ end }}",
      "cause": "{{ with query (printf `holdfast_application_cause{application=%q,incident=~\"%s|\",rank=\"0\"} and on (host) (time() - holdfast_judged_time_seconds < 120)` $labels.application $labels.incident) | sortByLabel \"rank\" }}{{ with first . }}{{ if eq .Labels.weak \"true\" }}Best lead{{ else }}Most likely cause{{ end }}: {{ .Labels.cause }}{{ with .Labels.evidence }} ({{ . }}){{ end }}{{ end }}{{ else }}No cause has been found yet{{ end }}",
      "runbook": "holdfast runbook visitorsturnedaway",
      "summary": "{{ $labels.application }}{{ with query (printf `holdfast_application_state{application=%q,incident=~\"%s|\",state=\"down\"} and on (host) (time() - holdfast_judged_time_seconds < 120)` $labels.application $labels.incident) | sortByLabel \"rank\" }}{{ with first . }} is down{{ end }}{{ else }}{{ end }}: {{ with query (printf `holdfast_application_problem{application=%q,incident=~\"%s|\",alert=\"VisitorsTurnedAway\"} and on (host) (time() - holdfast_judged_time_seconds < 120)` $labels.application $labels.incident) | sortByLabel \"rank\" }}{{ with first . }}{{ .Labels.what }}{{ end }}{{ else }}customers are affected{{ end }}",
      "description": "{{ with query (printf `holdfast_application_cause{application=%q,incident=~\"%s|\",rank=\"0\"} and on (host) (time() - holdfast_judged_time_seconds < 120)` $labels.application $labels.incident) | sortByLabel \"rank\" }}{{ with first . }}{{ if eq .Labels.weak \"true\" }}Best lead{{ else }}Most likely cause{{ end }}: {{ .Labels.cause }}{{ with .Labels.evidence }} ({{ . }}){{ end }}{{ end }}{{ else }}No cause has been found yet{{ end }}. What to do: {{ with query (printf `holdfast_application_cause{application=%q,incident=~\"%s|\",rank=\"0\",remedy!=\"\"} and on (host) (time() - holdfast_judged_time_seconds < 120)` $labels.application $labels.incident) | sortByLabel \"rank\" }}{{ with first . }}{{ .Labels.remedy }}{{ end }}{{ else }}run holdfast diagnose{{ end }}."
     }
    },
    {
     "alert": "TrafficStopped",
     "expr": "max by (application, incident) (holdfast_application_alerting{alert=\"TrafficStopped\"} and on (host) (time() - holdfast_judged_time_seconds < 120))",
     "for": "0s",
     "keep_firing_for": "60s",
     "labels": {
      "severity": "critical",
      "follows": "false"
     },
     "annotations": {
      "what": "{{ $labels.application }}{{ with query (printf `holdfast_application_state{application=%q,incident=~\"%s|\",state=\"down\"} and on (host) (time() - holdfast_judged_time_seconds < 120)` $labels.application $labels.incident) | sortByLabel \"rank\" }}{{ with first . }} is down{{ end }}{{ else }}{{ end }}: {{ with query (printf `holdfast_application_problem{application=%q,incident=~\"%s|\",alert=\"TrafficStopped\"} and on (host) (time() - holdfast_judged_time_seconds < 120)` $labels.application $labels.incident) | sortByLabel \"rank\" }}{{ with first . }}{{ .Labels.what }}{{ end }}{{ else }}customers are affected{{ end }}",
      "remedy": "{{ with query (printf `holdfast_application_cause{application=%q,incident=~\"%s|\",rank=\"0\",remedy!=\"\"} and on (host) (time() - holdfast_judged_time_seconds < 120)` $labels.application $labels.incident) | sortByLabel \"rank\" }}{{ with first . }}{{ .Labels.remedy }}{{ end }}{{ else }}run holdfast diagnose{{ end }}",
      "cause": "{{ with query (printf `holdfast_application_cause{application=%q,incident=~\"%s|\",rank=\"0\"} and on (host) (time() - holdfast_judged_time_seconds < 120)` $labels.application $labels.incident) | sortByLabel \"rank\" }}{{ with first . }}{{ if eq .Labels.weak \"true\" }}Best lead{{ else }}Most likely cause{{ end }}: {{ .Labels.cause }}{{ with .Labels.evidence }} ({{ . }}){{ end }}{{ end }}{{ else }}No cause has been found yet{{ end }}",
      "runbook": "holdfast runbook trafficstopped",
      "summary": "{{ $labels.application }}{{ with query (printf `holdfast_application_state{application=%q,incident=~\"%s|\",state=\"down\"} and on (host) (time() - holdfast_judged_time_seconds < 120)` $labels.application $labels.incident) | sortByLabel \"rank\" }}{{ with first . }} is down{{ end }}{{ else }}{{ end }}: {{ with query (printf `holdfast_application_problem{application=%q,incident=~\"%s|\",alert=\"TrafficStopped\"} and on (host) (time() - holdfast_judged_time_seconds < 120)` $labels.application $labels.incident) | sortByLabel \"rank\" }}{{ with first . }}{{ .Labels.what }}{{ end }}{{ else }}customers are affected{{ end }}",
      "description": "{{ with query (printf `holdfast_application_cause{application=%q,incident=~\"%s|\",rank=\"0\"} and on (host) (time() - holdfast_judged_time_seconds < 120)` $labels.application $labels.incident) | sortByLabel \"rank\" }}{{ with first . }}{{ if eq .Labels.weak \"true\" }}Best lead{{ else }}Most likely cause{{ end }}: {{ .Labels.cause }}{{ with .Labels.evidence }} ({{ . }}){{ end }}{{ end }}{{ else }}No cause has been found yet{{ end }}. What to do: {{ with query (printf `holdfast_application_cause{application=%q,incident=~\"%s|\",rank=\"0\",remedy!=\"\"} and on (host) (time() - holdfast_judged_time_seconds < 120)` $labels.application $labels.incident) | sortByLabel \"rank\" }}{{ with first . }}{{ .Labels.remedy }}{{ end }}{{ else }}run holdfast diagnose{{ end }}."
     }
    },
    {
     "alert": "CheckFails",
     "expr": "max by (application, incident) (holdfast_application_alerting{alert=\"CheckFails\"} and on (host) (time() - holdfast_judged_time_seconds < 120))",
     "for": "0s",
     "keep_firing_for": "60s",
     "labels": {
      "severity": "critical",
      "follows": "false"
     },
     "annotations": {
      "what": "{{ $labels.application }}{{ with query (printf `holdfast_application_state{application=%q,incident=~\"%s|\",state=\"down\"} and on (host) (time() - holdfast_judged_time_seconds < 120)` $labels.application $labels.incident) | sortByLabel \"rank\" }}{{ with first . }} is down{{ end }}{{ else }}{{ end }}: {{ with query (printf `holdfast_application_problem{application=%q,incident=~\"%s|\",alert=\"CheckFails\"} and on (host) (time() - holdfast_judged_time_seconds < 120)` $labels.application $labels.incident) | sortByLabel \"rank\" }}{{ with first . }}{{ .Labels.what }}{{ end }}{{ else }}customers are affected{{ end }}",
      "remedy": "{{ with query (printf `holdfast_application_cause{application=%q,incident=~\"%s|\",rank=\"0\",remedy!=\"\"} and on (host) (time() - holdfast_judged_time_seconds < 120)` $labels.application $labels.incident) | sortByLabel \"rank\" }}{{ with first . }}{{ .Labels.remedy }}{{ end }}{{ else }}run holdfast diagnose{{ end }}",
      "cause": "{{ with query (printf `holdfast_application_cause{application=%q,incident=~\"%s|\",rank=\"0\"} and on (host) (time() - holdfast_judged_time_seconds < 120)` $labels.application $labels.incident) | sortByLabel \"rank\" }}{{ with first . }}{{ if eq .Labels.weak \"true\" }}Best lead{{ else }}Most likely cause{{ end }}: {{ .Labels.cause }}{{ with .Labels.evidence }} ({{ . }}){{ end }}{{ end }}{{ else }}No cause has been found yet{{ end }}",
      "runbook": "holdfast runbook checkfails",
      "summary": "{{ $labels.application }}{{ with query (printf `holdfast_application_state{application=%q,incident=~\"%s|\",state=\"down\"} and on (host) (time() - holdfast_judged_time_seconds < 120)` $labels.application $labels.incident) | sortByLabel \"rank\" }}{{ with first . }} is down{{ end }}{{ else }}{{ end }}: {{ with query (printf `holdfast_application_problem{application=%q,incident=~\"%s|\",alert=\"CheckFails\"} and on (host) (time() - holdfast_judged_time_seconds < 120)` $labels.application $labels.incident) | sortByLabel \"rank\" }}{{ with first . }}{{ .Labels.what }}{{ end }}{{ else }}customers are affected{{ end }}",
      "description": "{{ with query (printf `holdfast_application_cause{application=%q,incident=~\"%s|\",rank=\"0\"} and on (host) (time() - holdfast_judged_time_seconds < 120)` $labels.application $labels.incident) | sortByLabel \"rank\" }}{{ with first . }}{{ if eq .Labels.weak \"true\" }}Best lead{{ else }}Most likely cause{{ end }}: {{ .Labels.cause }}{{ with .Labels.evidence }} ({{ . }}){{ end }}{{ end }}{{ else }}No cause has been found yet{{ end }}. What to do: {{ with query (printf `holdfast_application_cause{application=%q,incident=~\"%s|\",rank=\"0\",remedy!=\"\"} and on (host) (time() - holdfast_judged_time_seconds < 120)` $labels.application $labels.incident) | sortByLabel \"rank\" }}{{ with first . }}{{ .Labels.remedy }}{{ end }}{{ else }}run holdfast diagnose{{ end }}."
     }
    },
    {
     "alert": "WorkersStalled",
     "expr": "max by (host, member, code) (holdfast_member_warning{code=\"WORKERS_STALLED\"}) == 1",
     "for": "0s",
     "labels": {
      "severity": "critical",
      "follows": "false"
     },
     "annotations": {
      "what": "{{ $labels.member }} on {{ $labels.host }}: {{ with query (printf \"holdfast_member_warning{host=%q,member=%q,code=%q}\" $labels.host $labels.member $labels.code) }}{{ . | first | label \"warning\" }}{{ end }}",
      "remedy": "run holdfast logs --app {{ $labels.member }} --host {{ $labels.host }}",
      "runbook": "holdfast runbook {{ or $labels.code \"WorkersStalled\" | toLower }}",
      "summary": "{{ $labels.member }} on {{ $labels.host }}: {{ with query (printf \"holdfast_member_warning{host=%q,member=%q,code=%q}\" $labels.host $labels.member $labels.code) }}{{ . | first | label \"warning\" }}{{ end }}",
      "description": "What to do: run holdfast logs --app {{ $labels.member }} --host {{ $labels.host }}."
     }
    },
    {
     "alert": "HostDown",
     "expr": "up{job=\"host\"} == 0 unless on (host) (last_over_time(holdfast_member_fact{fact=\"being patched\"}[10m]) == 1 and min_over_time(holdfast_member_fact{fact=\"being patched\"}[10m]) == 0)",
     "for": "5s",
     "labels": {
      "severity": "critical",
      "follows": "false"
     },
     "annotations": {
      "what": "host {{ $labels.host }} does not answer{{ with query \"holdfast_interruption_seconds > 0\" }}; nobody could write to the database for about {{ . | first | value | printf \"%.0f\" }} s{{ end }}",
      "remedy": "check its power and network; if it is lost for good, set up a new server and run holdfast host replace {{ $labels.host }}",
      "runbook": "holdfast runbook hostdown",
      "summary": "host {{ $labels.host }} does not answer{{ with query \"holdfast_interruption_seconds > 0\" }}; nobody could write to the database for about {{ . | first | value | printf \"%.0f\" }} s{{ end }}",
      "description": "What to do: check its power and network; if it is lost for good, set up a new server and run holdfast host replace {{ $labels.host }}."
     }
    },
    {
     "alert": "HostDiedLately",
     "expr": "up{job=\"host\"} == 0 and max_over_time(up{job=\"host\"}[1h]) == 1",
     "for": "0s",
     "labels": {
      "severity": "warning",
      "follows": "false"
     },
     "annotations": {
      "what": "host {{ $labels.host }} died within the last hour",
      "remedy": "nothing",
      "summary": "host {{ $labels.host }} died within the last hour",
      "description": "What to do: nothing."
     }
    }
   ]
  },
  {
   "name": "host",
   "rules": [
    {
     "alert": "PeakOutgrowsServers",
     "expr": "max by (application) (holdfast_application_headroom_warning and on (host) (time() - holdfast_judged_time_seconds < 120))",
     "for": "60s",
     "keep_firing_for": "900s",
     "labels": {
      "severity": "warning",
      "follows": "false"
     },
     "annotations": {
      "what": "{{ $labels.application }}: {{ with query (printf `holdfast_application_headroom_warning{application=%q,incident=~\"%s|\",what!=\"\"} and on (host) (time() - holdfast_judged_time_seconds < 120)` $labels.application $labels.incident) | sortByLabel \"rank\" }}{{ with first . }}{{ .Labels.what }}{{ end }}{{ else }}its usual peak needs all servers{{ end }}",
      "remedy": "add a server, or make the busiest pages cheaper; holdfast drill load --failures measures what remains",
      "runbook": "holdfast runbook peakoutgrowsservers",
      "summary": "{{ $labels.application }}: {{ with query (printf `holdfast_application_headroom_warning{application=%q,incident=~\"%s|\",what!=\"\"} and on (host) (time() - holdfast_judged_time_seconds < 120)` $labels.application $labels.incident) | sortByLabel \"rank\" }}{{ with first . }}{{ .Labels.what }}{{ end }}{{ else }}its usual peak needs all servers{{ end }}",
      "description": "What to do: add a server, or make the busiest pages cheaper; holdfast drill load --failures measures what remains."
     }
    },
    {
     "alert": "JobFailed",
     "expr": "max by (host, member, code) (holdfast_member_warning{code=\"JOB_FAILED\"}) == 1",
     "for": "75s",
     "labels": {
      "severity": "warning",
      "follows": "false"
     },
     "annotations": {
      "what": "{{ $labels.member }} on {{ $labels.host }}: {{ with query (printf \"holdfast_member_warning{host=%q,member=%q,code=%q}\" $labels.host $labels.member $labels.code) }}{{ . | first | label \"warning\" }}{{ end }}",
      "remedy": "run holdfast logs --app {{ $labels.member }} --host {{ $labels.host }}",
      "runbook": "holdfast runbook {{ or $labels.code \"JobFailed\" | toLower }}",
      "summary": "{{ $labels.member }} on {{ $labels.host }}: {{ with query (printf \"holdfast_member_warning{host=%q,member=%q,code=%q}\" $labels.host $labels.member $labels.code) }}{{ . | first | label \"warning\" }}{{ end }}",
      "description": "What to do: run holdfast logs --app {{ $labels.member }} --host {{ $labels.host }}."
     }
    },
    {
     "alert": "JobOverdue",
     "expr": "max by (host, member, code) (holdfast_member_warning{code=\"JOB_OVERRAN\"}) == 1",
     "for": "75s",
     "labels": {
      "severity": "warning",
      "follows": "false"
     },
     "annotations": {
      "what": "{{ $labels.member }} on {{ $labels.host }}: {{ with query (printf \"holdfast_member_warning{host=%q,member=%q,code=%q}\" $labels.host $labels.member $labels.code) }}{{ . | first | label \"warning\" }}{{ end }}",
      "remedy": "run holdfast logs --app {{ $labels.member }} --host {{ $labels.host }}",
      "runbook": "holdfast runbook {{ or $labels.code \"JobOverdue\" | toLower }}",
      "summary": "{{ $labels.member }} on {{ $labels.host }}: {{ with query (printf \"holdfast_member_warning{host=%q,member=%q,code=%q}\" $labels.host $labels.member $labels.code) }}{{ . | first | label \"warning\" }}{{ end }}",
      "description": "What to do: run holdfast logs --app {{ $labels.member }} --host {{ $labels.host }}."
     }
    },
    {
     "alert": "EngineUnhealthy",
     "expr": "holdfast_member_state{vital=\"true\"} > 1 unless on (host) (last_over_time(holdfast_member_fact{fact=\"being patched\"}[10m]) == 1 and min_over_time(holdfast_member_fact{fact=\"being patched\"}[10m]) == 0)",
     "for": "75s",
     "labels": {
      "severity": "critical",
      "follows": "true"
     },
     "annotations": {
      "what": "{{ $labels.member }} on {{ $labels.host }}: {{ with query (printf \"holdfast_member_reason{host=%q,member=%q}\" $labels.host $labels.member) }}{{ . | first | label \"reason\" }}{{ end }}",
      "remedy": "{{ with query (printf \"holdfast_member_reason{host=%q,member=%q}\" $labels.host $labels.member) }}{{ . | first | label \"remedy\" }}{{ end }}",
      "runbook": "holdfast runbook engineunhealthy",
      "summary": "{{ $labels.member }} on {{ $labels.host }}: {{ with query (printf \"holdfast_member_reason{host=%q,member=%q}\" $labels.host $labels.member) }}{{ . | first | label \"reason\" }}{{ end }}",
      "description": "What to do: {{ with query (printf \"holdfast_member_reason{host=%q,member=%q}\" $labels.host $labels.member) }}{{ . | first | label \"remedy\" }}{{ end }}."
     }
    },
    {
     "alert": "HelperUnhealthy",
     "expr": "holdfast_member_state{vital=\"false\"} > 1",
     "for": "600s",
     "labels": {
      "severity": "warning",
      "follows": "true"
     },
     "annotations": {
      "what": "{{ $labels.member }} on {{ $labels.host }}: {{ with query (printf \"holdfast_member_reason{host=%q,member=%q}\" $labels.host $labels.member) }}{{ . | first | label \"reason\" }}{{ end }}",
      "remedy": "{{ with query (printf \"holdfast_member_reason{host=%q,member=%q}\" $labels.host $labels.member) }}{{ . | first | label \"remedy\" }}{{ end }}",
      "runbook": "holdfast runbook helperunhealthy",
      "summary": "{{ $labels.member }} on {{ $labels.host }}: {{ with query (printf \"holdfast_member_reason{host=%q,member=%q}\" $labels.host $labels.member) }}{{ . | first | label \"reason\" }}{{ end }}",
      "description": "What to do: {{ with query (printf \"holdfast_member_reason{host=%q,member=%q}\" $labels.host $labels.member) }}{{ . | first | label \"remedy\" }}{{ end }}."
     }
    },
    {
     "alert": "MemberWarning",
     "expr": "max by (host, member, code) (holdfast_member_warning{code!~\"DISK_NEARLY_FULL|SECURITY_UPDATES_PENDING|VULNERABILITY_EXPLOITED|WORKERS_STALLED|JOB_FAILED|JOB_OVERRAN|SSH_PASSWORD_LOGIN|IMPORT_FOLLOWING\"}) == 1",
     "for": "900s",
     "labels": {
      "severity": "warning",
      "follows": "false"
     },
     "annotations": {
      "what": "{{ $labels.member }} on {{ $labels.host }}: {{ with query (printf \"holdfast_member_warning{host=%q,member=%q,code=%q}\" $labels.host $labels.member $labels.code) }}{{ . | first | label \"warning\" }}{{ end }}",
      "remedy": "nothing is broken yet; holdfast status shows it too",
      "runbook": "holdfast runbook {{ or $labels.code \"MemberWarning\" | toLower }}",
      "summary": "{{ $labels.member }} on {{ $labels.host }}: {{ with query (printf \"holdfast_member_warning{host=%q,member=%q,code=%q}\" $labels.host $labels.member $labels.code) }}{{ . | first | label \"warning\" }}{{ end }}",
      "description": "What to do: nothing is broken yet; holdfast status shows it too."
     }
    },
    {
     "alert": "HealthChecksStale",
     "expr": "time() - node_textfile_mtime_seconds{file=~\".*(members|requests).prom\"} > 600",
     "for": "60s",
     "labels": {
      "severity": "warning",
      "follows": "false"
     },
     "annotations": {
      "what": "{{ $labels.host }} has not run its health checks for {{ $value | humanizeDuration }}",
      "remedy": "on that host: journalctl -u prometheus-members -u prometheus-requests",
      "runbook": "holdfast runbook healthchecksstale",
      "summary": "{{ $labels.host }} has not run its health checks for {{ $value | humanizeDuration }}",
      "description": "What to do: on that host: journalctl -u prometheus-members -u prometheus-requests."
     }
    },
    {
     "alert": "RestartOverdue",
     "expr": "holdfast_member_fact{fact=\"outdated services\"} > 0",
     "for": "604800s",
     "labels": {
      "severity": "warning",
      "follows": "false"
     },
     "annotations": {
      "what": "{{ $value }} services on {{ $labels.host }} have needed a restart for a week, to load their updates",
      "remedy": "holdfast apply restarts them, one member at a time",
      "runbook": "holdfast runbook restartoverdue",
      "summary": "{{ $value }} services on {{ $labels.host }} have needed a restart for a week, to load their updates",
      "description": "What to do: holdfast apply restarts them, one member at a time."
     }
    },
    {
     "alert": "SecurityUpdatesOverdue",
     "expr": "holdfast_member_fact{fact=\"days unpatched\"} > 7",
     "for": "60s",
     "labels": {
      "severity": "warning",
      "follows": "false"
     },
     "annotations": {
      "what": "security updates have been pending on {{ $labels.host }} for {{ $value }} days",
      "remedy": "run holdfast host patch; holdfast status lists the affected packages",
      "runbook": "holdfast runbook securityupdatesoverdue",
      "summary": "security updates have been pending on {{ $labels.host }} for {{ $value }} days",
      "description": "What to do: run holdfast host patch; holdfast status lists the affected packages."
     }
    },
    {
     "alert": "VulnerabilityExploited",
     "expr": "holdfast_member_fact{fact=\"exploited vulnerabilities\"} > 0",
     "for": "60s",
     "labels": {
      "severity": "critical",
      "follows": "false"
     },
     "annotations": {
      "what": "{{ $labels.host }} has {{ $value }} vulnerabilities that are known to be exploited",
      "remedy": "run holdfast host patch; holdfast status lists the affected packages",
      "runbook": "holdfast runbook vulnerabilityexploited",
      "summary": "{{ $labels.host }} has {{ $value }} vulnerabilities that are known to be exploited",
      "description": "What to do: run holdfast host patch; holdfast status lists the affected packages."
     }
    },
    {
     "alert": "DiskFillsNow",
     "expr": "predict_linear(node_filesystem_avail_bytes{fstype!~\"tmpfs|ramfs|squashfs|efivarfs\",mountpoint!~\"/usr/lib/.*\"}[10m], 3600) < 0 and predict_linear(node_filesystem_avail_bytes{fstype!~\"tmpfs|ramfs|squashfs|efivarfs\",mountpoint!~\"/usr/lib/.*\"}[2m], 3600) < 0 and node_filesystem_avail_bytes{fstype!~\"tmpfs|ramfs|squashfs|efivarfs\",mountpoint!~\"/usr/lib/.*\"} / (node_filesystem_size_bytes{fstype!~\"tmpfs|ramfs|squashfs|efivarfs\",mountpoint!~\"/usr/lib/.*\"} unless (node_filesystem_size_bytes{mountpoint=~\"/var/lib/.+\"} and on (host, device) node_filesystem_size_bytes{mountpoint=~\"/|/var|/var/lib\"})) < 0.5",
     "for": "30s",
     "labels": {
      "severity": "critical",
      "follows": "false"
     },
     "annotations": {
      "what": "the disk at {{ $labels.mountpoint }} of {{ $labels.host }} will be full within the hour",
      "remedy": "find what is growing: du -xh --max-depth=3 / | sort -h | tail",
      "runbook": "holdfast runbook diskfillsnow",
      "summary": "the disk at {{ $labels.mountpoint }} of {{ $labels.host }} will be full within the hour",
      "description": "What to do: find what is growing: du -xh --max-depth=3 / | sort -h | tail."
     }
    },
    {
     "alert": "DiskNearlyFull",
     "expr": "node_filesystem_avail_bytes{fstype!~\"tmpfs|ramfs|squashfs|efivarfs\",mountpoint!~\"/usr/lib/.*\"} / (node_filesystem_size_bytes{fstype!~\"tmpfs|ramfs|squashfs|efivarfs\",mountpoint!~\"/usr/lib/.*\"} unless (node_filesystem_size_bytes{mountpoint=~\"/var/lib/.+\"} and on (host, device) node_filesystem_size_bytes{mountpoint=~\"/|/var|/var/lib\"})) < 0.1",
     "for": "60s",
     "labels": {
      "severity": "warning",
      "follows": "false"
     },
     "annotations": {
      "what": "the disk at {{ $labels.mountpoint }} of {{ $labels.host }} has {{ $value | humanizePercentage }} left",
      "remedy": "find what is growing: du -xh --max-depth=3 / | sort -h | tail",
      "runbook": "holdfast runbook disknearlyfull",
      "summary": "the disk at {{ $labels.mountpoint }} of {{ $labels.host }} has {{ $value | humanizePercentage }} left",
      "description": "What to do: find what is growing: du -xh --max-depth=3 / | sort -h | tail."
     }
    },
    {
     "alert": "DiskFillsSoon",
     "expr": "predict_linear(node_filesystem_avail_bytes{fstype!~\"tmpfs|ramfs|squashfs|efivarfs\",mountpoint!~\"/usr/lib/.*\"}[6h], 3 * 86400) < 0 and node_filesystem_avail_bytes{fstype!~\"tmpfs|ramfs|squashfs|efivarfs\",mountpoint!~\"/usr/lib/.*\"} / (node_filesystem_size_bytes{fstype!~\"tmpfs|ramfs|squashfs|efivarfs\",mountpoint!~\"/usr/lib/.*\"} unless (node_filesystem_size_bytes{mountpoint=~\"/var/lib/.+\"} and on (host, device) node_filesystem_size_bytes{mountpoint=~\"/|/var|/var/lib\"})) < 0.4",
     "for": "3600s",
     "labels": {
      "severity": "warning",
      "follows": "false"
     },
     "annotations": {
      "what": "the disk at {{ $labels.mountpoint }} of {{ $labels.host }} will be full within three days",
      "remedy": "find what is growing: du -xh --max-depth=3 / | sort -h | tail",
      "runbook": "holdfast runbook diskfillssoon",
      "summary": "the disk at {{ $labels.mountpoint }} of {{ $labels.host }} will be full within three days",
      "description": "What to do: find what is growing: du -xh --max-depth=3 / | sort -h | tail."
     }
    },
    {
     "alert": "MemoryAlmostFull",
     "expr": "node_memory_MemAvailable_bytes / node_memory_MemTotal_bytes < 0.05",
     "for": "300s",
     "labels": {
      "severity": "critical",
      "follows": "false"
     },
     "annotations": {
      "what": "{{ $labels.host }} has {{ $value | humanizePercentage }} of its memory left",
      "remedy": "find what uses it, before the kernel kills a process: ps aux --sort=-rss | head",
      "runbook": "holdfast runbook memoryalmostfull",
      "summary": "{{ $labels.host }} has {{ $value | humanizePercentage }} of its memory left",
      "description": "What to do: find what uses it, before the kernel kills a process: ps aux --sort=-rss | head."
     }
    }
   ]
  },
  {
   "name": "postgres",
   "rules": [
    {
     "alert": "DatabaseWithoutLeader",
     "expr": "max by (job) (patroni_primary * on (job, host) up) == 0",
     "for": "20s",
     "labels": {
      "severity": "critical",
      "follows": "false"
     },
     "annotations": {
      "what": "{{ $labels.job }} has no leader: nobody can write",
      "remedy": "holdfast status shows why no member is promoted",
      "runbook": "holdfast runbook databasewithoutleader",
      "summary": "{{ $labels.job }} has no leader: nobody can write",
      "description": "What to do: holdfast status shows why no member is promoted."
     }
    },
    {
     "alert": "DatabaseWithoutStandby",
     "expr": "sum by (job) ((patroni_sync_standby + patroni_quorum_standby) * on (job, host) up) == 0",
     "for": "120s",
     "labels": {
      "severity": "critical",
      "follows": "false"
     },
     "annotations": {
      "what": "no replica of {{ $labels.job }} is synchronous: losing one more server could lose commits",
      "remedy": "bring back a host with a replica; holdfast status shows why it is not replicating",
      "runbook": "holdfast runbook databasewithoutstandby",
      "summary": "no replica of {{ $labels.job }} is synchronous: losing one more server could lose commits",
      "description": "What to do: bring back a host with a replica; holdfast status shows why it is not replicating."
     }
    }
   ]
  },
  {
   "name": "prometheus at once",
   "interval": "5s",
   "rules": [
    {
     "alert": "Heartbeat",
     "expr": "vector(1)",
     "for": "0s",
     "labels": {
      "severity": "warning",
      "follows": "false"
     },
     "annotations": {
      "what": "the monitoring works",
      "remedy": "nothing",
      "summary": "the monitoring works",
      "description": "What to do: nothing."
     }
    }
   ]
  },
  {
   "name": "prometheus",
   "rules": [
    {
     "alert": "AlertsNotDelivered",
     "expr": "rate(alertmanager_notifications_failed_total[5m]) > 0",
     "for": "120s",
     "labels": {
      "severity": "critical",
      "follows": "false"
     },
     "annotations": {
      "what": "{{ $labels.host }} cannot send alerts by {{ $labels.integration }}",
      "remedy": "on that host: journalctl -u prometheus-alertmanager; then test with: holdfast alert test",
      "runbook": "holdfast runbook alertsnotdelivered",
      "summary": "{{ $labels.host }} cannot send alerts by {{ $labels.integration }}",
      "description": "What to do: on that host: journalctl -u prometheus-alertmanager; then test with: holdfast alert test."
     }
    }
   ]
  }
 ]
}

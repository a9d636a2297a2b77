"""Alerts for hosts, their members and the monitoring itself, and the charts of hosts."""

from holdfast.core.contract.hooks.alerts import NO_REMEDY, Alert
from holdfast.core.contract.hooks.monitoring import Chart, Limit
from holdfast.core.contract.thresholds import DISK_NEARLY_FULL_PERCENT
from holdfast.core.contract.warnings import Code

_DISK_METRIC = 'node_filesystem_{}_bytes{{fstype!~"tmpfs|ramfs|squashfs|efivarfs",mountpoint!~"/usr/lib/.*"}}'
# Matches the data folders that are bind mounts. They are excluded, or their disk would be reported a second time.
_BIND_MOUNTS = (
    'node_filesystem_size_bytes{mountpoint=~"/var/lib/.+"} '
    'and on (host, device) node_filesystem_size_bytes{mountpoint=~"/|/var|/var/lib"}'
)
_FREE_BYTES = _DISK_METRIC.format("avail")
_SIZE_BYTES = f"({_DISK_METRIC.format('size')} unless ({_BIND_MOUNTS}))"


def _label_template(metric: str, label: str, match_labels: tuple[str, ...] = ("host", "member")) -> str:
    """Return an alert template that prints the value of ``label`` in the metric ``holdfast_member_<metric>``.

    The template selects the sample that has the same ``match_labels`` as the alert. The value is not made a label
    of the alert itself, because every change of an alert's labels restarts the alert.
    """
    matchers = ",".join(f"{name}=%q" for name in match_labels)
    values = " ".join(f"$labels.{name}" for name in match_labels)
    query = f'printf "holdfast_member_{metric}{{{matchers}}}" {values}'
    return f'{{{{ with query ({query}) }}}}{{{{ . | first | label "{label}" }}}}{{{{ end }}}}'


_MEMBER_ON_HOST = "{{ $labels.member }} on {{ $labels.host }}"
_WARNING = f"{_MEMBER_ON_HOST}: {_label_template('warning', 'warning', ('host', 'member', 'code'))}"
_DISK_REMEDY = "find what is growing: du -xh --max-depth=3 / | sort -h | tail"
# This alert fires for an hour after a host dies. It is sent to nobody, and only inhibits the alerts that are
# consequences of that host's failure.
DIED_RECENTLY = "HostDiedLately"
# A *fact* is a named number that a member's health check reports.
# During the first ten minutes of its patching, a host may be down without raising an alert. `_BEING_PATCHED` matches
# a host whose fact "being patched" is 1 now, and was still 0 at some time in the last ten minutes.
_PATCH_FACT = 'holdfast_member_fact{fact="being patched"}'
_BEING_PATCHED = f"(last_over_time({_PATCH_FACT}[10m]) == 1 and min_over_time({_PATCH_FACT}[10m]) == 0)"
_PATCH_REMEDY = "run holdfast host patch; holdfast status lists the affected packages"
# Warnings that do not raise the general alert MemberWarning. Each maps to the alert that covers it instead, or to ""
# if it raises no alert.
DEDICATED_ALERTS = {
    Code.DISK_NEARLY_FULL: "DiskNearlyFull",
    Code.SECURITY_UPDATES_PENDING: "SecurityUpdatesOverdue",
    Code.VULNERABILITY_EXPLOITED: "VulnerabilityExploited",
    Code.WORKERS_STALLED: "WorkersStalled",
    Code.JOB_FAILED: "JobFailed",
    Code.JOB_OVERRAN: "JobOverdue",
    # Allowing password logins is the owner's choice, and the situation does not get worse over time.
    Code.SSH_PASSWORD_LOGIN: "",
    # An import that still replicates from the old server is waiting for the operator's cutover, as intended.
    Code.IMPORT_FOLLOWING: "",
}
_DEDICATED_CODES = "|".join(code.name for code in DEDICATED_ALERTS)
# The verdict of a judge that has stopped stays in its file, but must neither raise an alert nor keep one going.
_JUDGED_LATELY = "and on (host) (time() - holdfast_judged_time_seconds < 120)"


def _verdict_template(metric: str, matcher: str, text: str, otherwise: str) -> str:
    """Return an alert template that prints ``text`` for the best-ranked series of a verdict, which is `.` in it."""
    selector = f'holdfast_application_{metric}{{application=%q,incident=~"%s|",{matcher}}}'
    query = f"printf `{selector} {_JUDGED_LATELY}` $labels.application $labels.incident"
    series = f'query ({query}) | sortByLabel "rank"'
    return f"{{{{ with {series} }}}}{{{{ with first . }}}}{text}{{{{ end }}}}{{{{ else }}}}{otherwise}{{{{ end }}}}"


def _request_alert(name: str, urgent: bool = True) -> Alert:
    """Return an alert that passes on the verdict of `service/requests.py`, which has done all the waiting."""
    state = _verdict_template("state", 'state="down"', " is down", "")
    what = _verdict_template("problem", f'alert="{name}"', "{{ .Labels.what }}", "customers are affected")
    title = '{{ if eq .Labels.weak "true" }}Best lead{{ else }}Most likely cause{{ end }}'
    cause = f"{title}: {{{{ .Labels.cause }}}}{{{{ with .Labels.evidence }}}} ({{{{ . }}}}){{{{ end }}}}"
    return Alert(
        name,
        f'max by (application, incident) (holdfast_application_alerting{{alert="{name}"}} {_JUDGED_LATELY})',
        f"{{{{ $labels.application }}}}{state}: {what}",
        _verdict_template("cause", 'rank="0",remedy!=""', "{{ .Labels.remedy }}", "run holdfast diagnose"),
        for_s=0,
        urgent=urgent,
        cause=_verdict_template("cause", 'rank="0"', cause, "No cause has been found yet"),
        keep_s=60,
    )


def _warning_alert(code: Code, for_s: int, urgent: bool = False) -> Alert:
    """Return the dedicated alert of an application's warning."""
    return Alert(
        DEDICATED_ALERTS[code],
        f'max by (host, member, code) (holdfast_member_warning{{code="{code.name}"}}) == 1',
        _WARNING,
        "run holdfast logs --app {{ $labels.member }} --host {{ $labels.host }}",
        for_s=for_s,
        urgent=urgent,
        topic_label="code",
    )


HOST_ALERTS = (
    _request_alert("RequestsFail"),
    _request_alert("RequestsSlow", urgent=False),
    _request_alert("VisitorsTurnedAway"),
    _request_alert("TrafficStopped"),
    _request_alert("CheckFails"),
    Alert(
        "PeakOutgrowsServers",
        f"max by (application) (holdfast_application_headroom_warning {_JUDGED_LATELY})",
        "{{ $labels.application }}: "
        + _verdict_template("headroom_warning", 'what!=""', "{{ .Labels.what }}", "its usual peak needs all servers"),
        "add a server, or make the busiest pages cheaper; holdfast drill load --failures measures what remains",
        # A judge that has restarted needs some minutes to know it again.
        keep_s=900,
    ),
    _warning_alert(Code.WORKERS_STALLED, for_s=0, urgent=True),
    # Two health checks in a row must see it. A frequent job that a failover has hit succeeds again before that.
    _warning_alert(Code.JOB_FAILED, for_s=75),
    _warning_alert(Code.JOB_OVERRAN, for_s=75),
    Alert(
        "HostDown",
        f'up{{job="host"}} == 0 unless on (host) {_BEING_PATCHED}',
        "host {{ $labels.host }} does not answer"
        '{{ with query "holdfast_interruption_seconds > 0" }}; nobody could write to the database for about '
        '{{ . | first | value | printf "%.0f" }} s{{ end }}',
        "check its power and network; if it is lost for good, set up a new server and run "
        "holdfast host replace {{ $labels.host }}",
        for_s=5,
        urgent=True,
    ),
    Alert(
        DIED_RECENTLY,
        'up{job="host"} == 0 and max_over_time(up{job="host"}[1h]) == 1',
        "host {{ $labels.host }} died within the last hour",
        NO_REMEDY,
        for_s=0,
    ),
    Alert(
        "EngineUnhealthy",
        # A state above 1 is degraded, unknown or down; see `SEVERITY` in `core/contract/probes.py`.
        f'holdfast_member_state{{vital="true"}} > 1 unless on (host) {_BEING_PATCHED}',
        f"{_MEMBER_ON_HOST}: {_label_template('reason', 'reason')}",
        _label_template("reason", "remedy"),
        for_s=75,
        urgent=True,
        muted_by_dead_host=True,
    ),
    Alert(
        "HelperUnhealthy",
        'holdfast_member_state{vital="false"} > 1',
        f"{_MEMBER_ON_HOST}: {_label_template('reason', 'reason')}",
        _label_template("reason", "remedy"),
        for_s=600,
        muted_by_dead_host=True,
    ),
    Alert(
        "MemberWarning",
        f'max by (host, member, code) (holdfast_member_warning{{code!~"{_DEDICATED_CODES}"}}) == 1',
        _WARNING,
        "nothing is broken yet; holdfast status shows it too",
        for_s=900,
        topic_label="code",
    ),
    Alert(
        "HealthChecksStale",
        'time() - node_textfile_mtime_seconds{file=~".*(members|requests).prom"} > 600',
        "{{ $labels.host }} has not run its health checks for {{ $value | humanizeDuration }}",
        "on that host: journalctl -u prometheus-members -u prometheus-requests",
    ),
    Alert(
        "RestartOverdue",
        'holdfast_member_fact{fact="outdated services"} > 0',
        "{{ $value }} services on {{ $labels.host }} have needed a restart for a week, to load their updates",
        "holdfast apply restarts them, one member at a time",
        for_s=7 * 86400,
    ),
    Alert(
        "SecurityUpdatesOverdue",
        'holdfast_member_fact{fact="days unpatched"} > 7',
        "security updates have been pending on {{ $labels.host }} for {{ $value }} days",
        _PATCH_REMEDY,
    ),
    Alert(
        "VulnerabilityExploited",
        'holdfast_member_fact{fact="exploited vulnerabilities"} > 0',
        "{{ $labels.host }} has {{ $value }} vulnerabilities that are known to be exploited",
        _PATCH_REMEDY,
        urgent=True,
    ),
    Alert(
        "DiskFillsNow",
        # The short window confirms that the disk is still filling, so a past burst of writes raises no alert.
        f"predict_linear({_FREE_BYTES}[10m], 3600) < 0 and predict_linear({_FREE_BYTES}[2m], 3600) < 0 "
        f"and {_FREE_BYTES} / {_SIZE_BYTES} < 0.5",
        "the disk at {{ $labels.mountpoint }} of {{ $labels.host }} will be full within the hour",
        _DISK_REMEDY,
        for_s=30,
        urgent=True,
    ),
    Alert(
        "DiskNearlyFull",
        f"{_FREE_BYTES} / {_SIZE_BYTES} < {(100 - DISK_NEARLY_FULL_PERCENT) / 100}",
        "the disk at {{ $labels.mountpoint }} of {{ $labels.host }} has {{ $value | humanizePercentage }} left",
        _DISK_REMEDY,
    ),
    Alert(
        "DiskFillsSoon",
        f"predict_linear({_FREE_BYTES}[6h], 3 * 86400) < 0 and {_FREE_BYTES} / {_SIZE_BYTES} < 0.4",
        "the disk at {{ $labels.mountpoint }} of {{ $labels.host }} will be full within three days",
        _DISK_REMEDY,
        for_s=3600,
    ),
    Alert(
        "MemoryAlmostFull",
        "node_memory_MemAvailable_bytes / node_memory_MemTotal_bytes < 0.05",
        "{{ $labels.host }} has {{ $value | humanizePercentage }} of its memory left",
        "find what uses it, before the kernel kills a process: ps aux --sort=-rss | head",
        for_s=300,
        urgent=True,
    ),
)
MONITORING_ALERTS = (
    Alert(
        "AlertsNotDelivered",
        "rate(alertmanager_notifications_failed_total[5m]) > 0",
        "{{ $labels.host }} cannot send alerts by {{ $labels.integration }}",
        "on that host: journalctl -u prometheus-alertmanager; then test with: holdfast alert test",
        for_s=120,
        urgent=True,
    ),
    # This alert always fires. An external service warns the operators if the alert stops arriving.
    Alert("Heartbeat", "vector(1)", "the monitoring works", NO_REMEDY, for_s=0),
)

CHARTS = (
    # As a share of all measured time. The rate of idle time alone drops around a gap, which would look like work.
    Chart(
        "Processors",
        "%",
        '100 * sum by (host) (rate(node_cpu_seconds_total{mode!="idle"}[$range])) '
        "/ sum by (host) (rate(node_cpu_seconds_total[$range]))",
    ),
    Chart("Memory", "%", "100 * (1 - node_memory_MemAvailable_bytes / node_memory_MemTotal_bytes)"),
    Chart("Disk", "%", f"100 * max by (host) (1 - {_FREE_BYTES} / {_SIZE_BYTES})"),
    Chart("Network", "MB/s", 'sum by (host) (rate(node_network_transmit_bytes_total{device!="lo"}[$range])) / 1e6'),
)
# Members report how full a resource is as a fact named "share of RESOURCE". The label "thing" gets that resource.
_USAGE_RATIOS = 'label_replace(holdfast_member_fact{fact=~"share of .+"}, "thing", "$1", "fact", "share of (.+)")'
LIMITS = (
    Limit("{thing} of {member} on {host}", _USAGE_RATIOS),
    Limit("memory of {host}", "1 - node_memory_MemAvailable_bytes / node_memory_MemTotal_bytes"),
)

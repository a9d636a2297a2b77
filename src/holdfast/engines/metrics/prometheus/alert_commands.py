"""Commands that list the active alerts, send a test alert, and announce a release."""

import json
from datetime import datetime

from holdfast.common.quoting import shell_argv
from holdfast.common.text import clean
from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.alerts import ActiveAlert, AlertCommands
from holdfast.core.contract.probes import Output
from holdfast.engines.metrics.prometheus.build import ALERTMANAGER_PORT, TLS
from holdfast.engines.metrics.prometheus.routes import OPERATORS_RECEIVER, RELEASE_ALERT
from holdfast.engines.metrics.prometheus.spec import MetricsOptions, server_hosts
from holdfast.engines.metrics.silences import find_acknowledger

_TLS_OPTIONS = ("--cacert", f"{TLS}/ca.crt", "--cert", f"{TLS}/client.crt", "--key", f"{TLS}/client.key")
CURL_WITH_CERTIFICATE = ("curl", "--silent", "--show-error", *_TLS_OPTIONS)

# Sends a test alert, and waits until all receivers have accepted it. Alertmanager counts the notifications that
# receivers accept, and logs their errors to the journal. The alert expires by itself, and its resolution is sent too.
# "people" is the value of `OPERATORS_RECEIVER`.
# Arguments: the number of receivers, Alertmanager's URL, and the curl command.
TEST_ALERT_SCRIPT = """
receivers=$1 address=$2; shift 2
accepted() {
    "$@" "$address/metrics" | awk -v who='receiver_name="people"' '
        index($0, who) && /^alertmanager_notification_requests_total/ { n += $2 }
        index($0, who) && /^alertmanager_notification_requests_failed_total/ { n -= $2 }
        END { print n + 0 }'
}
begun=$(date +%s) now=$(date -u +%FT%TZ) end=$(date -u -d '+40 seconds' +%FT%TZ)
wanted=$(($(accepted "$@") + receivers))
"$@" --fail --header 'Content-Type: application/json' --data "[{
    \\"labels\\": {\\"alertname\\": \\"Trial\\", \\"severity\\": \\"warning\\"},
    \\"annotations\\": {\\"what\\": \\"this is a test: alerts reach you\\", \\"remedy\\": \\"nothing\\",
        \\"summary\\": \\"this is a test: alerts reach you\\"},
    \\"startsAt\\": \\"$now\\", \\"endsAt\\": \\"$end\\"}]" "$address/api/v2/alerts" || exit
while [ "$(accepted "$@")" -lt "$wanted" ]; do
    errors=$(journalctl --unit prometheus-alertmanager --since "@$begun" --output cat --quiet |
        sed -n 's/.*Notify.* err=//p' | sort --unique)
    [ -z "$errors" ] || { echo "not all receivers accepted the alert: $errors" >&2; exit 1; }
    [ $(($(date +%s) - begun)) -lt 75 ] || { echo 'not all receivers accepted the alert within 75 s' >&2; exit 1; }
    sleep 1
done
"""
# Alertmanager drops an alert that it has sent before, so each gets the time as a label. It expires after 5 minutes.
# Arguments: the alert's name, its annotations as JSON, and the curl command.
ANNOUNCE_SCRIPT = """
name=$1 annotations=$2; shift 2
printf '[{"labels": {"alertname": "%s", "severity": "info", "time": "%s"}, "annotations": %s}]' \\
    "$name" "$(date +%s.%N)" "$annotations" | "$@" --fail --json @-
"""


def alert_commands(context: Context) -> AlertCommands | None:
    """Return the commands for a member's Alertmanager API, or None if its host runs no Alertmanager."""
    if context.host.name not in server_hosts(context.spec, context.layer):
        return None
    base_url = f"https://{context.host.address}:{ALERTMANAGER_PORT}"
    curl = (*CURL_WITH_CERTIFICATE, "--max-time", "20")
    list_url = f"{base_url}/api/v2/alerts?active=true&inhibited=false&receiver={OPERATORS_RECEIVER}"
    receiver_count = len(MetricsOptions.of(context.layer).alerts)
    test_argv = shell_argv(TEST_ALERT_SCRIPT, str(receiver_count), base_url, *curl) if receiver_count else ()
    list_argv = (*curl, "--fail", "--fail-early", "--write-out", r"\n", list_url, f"{base_url}/api/v2/silences")

    def announce_argv(text: str) -> tuple[str, ...]:
        if not any(receiver.releases for receiver in MetricsOptions.of(context.layer).alerts):
            return ()
        # Chat services read <…> and […](…) as mentions and links.
        message = clean(text).translate(str.maketrans("<>[]", "()()"))
        annotations = json.dumps({"what": message, "summary": message})
        return shell_argv(ANNOUNCE_SCRIPT, RELEASE_ALERT, annotations, *curl, f"{base_url}/api/v2/alerts")

    return AlertCommands(list_argv, read_alerts, test_argv, announce_argv)


def read_alerts(output: Output) -> tuple[ActiveAlert, ...]:
    """Parse the active alerts and the silences, each list on one line. Raises ValueError if the request failed."""
    if output.exit_code:
        raise ValueError(output.stderr.strip() or "no answer")
    alerts, silences = (json.loads(line) for line in output.stdout.split("\n") if line)
    return tuple(
        ActiveAlert(
            name=alert["labels"]["alertname"],
            message=alert["annotations"].get("what", ""),
            remedy=alert["annotations"].get("remedy", ""),
            started_at=datetime.fromisoformat(alert["startsAt"]),
            urgent=alert["labels"].get("severity") == "critical",
            runbook=alert["annotations"].get("runbook", ""),
            runbook_url=alert["annotations"].get("runbook_url", ""),
            acknowledged_by=find_acknowledger(alert, silences),
            cause=alert["annotations"].get("cause", ""),
        )
        for alert in alerts
    )

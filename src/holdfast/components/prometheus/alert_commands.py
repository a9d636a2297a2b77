"""Which alerts are in force, and one for trying."""

import json
from datetime import datetime

from holdfast.components.prometheus.build import ALERTS_PORT
from holdfast.components.prometheus.probes import ASK
from holdfast.components.prometheus.routes import PEOPLE
from holdfast.components.prometheus.spec import MetricsOptions, servers
from holdfast.model.alert import ActiveAlert, AlertCommands
from holdfast.model.component import Context
from holdfast.model.probes import Output
from holdfast.model.quoting import shell

# It ends by itself, and people are told of that, too. The engine counts what was taken by those it is sent to, and
# repeats in its journal what they say when they refuse it.
TRIAL = """
receivers=$1 address=$2; shift 2
taken() {
    "$@" "$address/metrics" | awk -v who='receiver_name="people"' '
        index($0, who) && /^alertmanager_notification_requests_total/ { n += $2 }
        index($0, who) && /^alertmanager_notification_requests_failed_total/ { n -= $2 }
        END { print n + 0 }'
}
begun=$(date +%s) now=$(date -u +%FT%TZ) end=$(date -u -d '+40 seconds' +%FT%TZ)
wanted=$(($(taken "$@") + receivers))
"$@" --fail --header 'Content-Type: application/json' --data "[{
    \\"labels\\": {\\"alertname\\": \\"Trial\\", \\"severity\\": \\"warning\\"},
    \\"annotations\\": {\\"what\\": \\"this is a trial: alerts reach you\\", \\"remedy\\": \\"nothing\\"},
    \\"startsAt\\": \\"$now\\", \\"endsAt\\": \\"$end\\"}]" "$address/api/v2/alerts" || exit
while [ "$(taken "$@")" -lt "$wanted" ]; do
    said=$(journalctl --unit prometheus-alertmanager --since "@$begun" --output cat --quiet |
        sed -n 's/.*Notify.* err=//p' | sort --unique)
    [ -z "$said" ] || { echo "not everybody took it: $said" >&2; exit 1; }
    [ $(($(date +%s) - begun)) -lt 75 ] || { echo 'not everybody took it within 75 s' >&2; exit 1; }
    sleep 1
done
"""


def alert_commands(context: Context) -> AlertCommands | None:
    """Return the questions to a member's own interface; None for one that tells nobody."""
    if context.host.name not in servers(context.spec, context.layer):
        return None
    address = f"https://{context.host.address}:{ALERTS_PORT}"
    ask = (*ASK, "--max-time", "20")
    listing = (*ask, f"{address}/api/v2/alerts?active=true&silenced=false&inhibited=false&receiver={PEOPLE}")
    receivers = len(MetricsOptions.of(context.layer).alerts)
    return AlertCommands(listing, read_alerts, shell(TRIAL, str(receivers), address, *ask) if receivers else ())


def read_alerts(output: Output) -> tuple[ActiveAlert, ...]:
    """Read the alerts that are in force."""
    if output.exit_code:
        raise ValueError(output.stderr.strip() or "no answer")
    return tuple(
        ActiveAlert(
            each["labels"]["alertname"],
            each["annotations"].get("what", ""),
            each["annotations"].get("remedy", ""),
            datetime.fromisoformat(each["startsAt"]),
            each["labels"].get("severity") == "critical",
            each["annotations"].get("runbook", ""),
            each["annotations"].get("runbook_url", ""),
        )
        for each in json.loads(output.stdout)
    )

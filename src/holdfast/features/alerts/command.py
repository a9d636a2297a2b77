"""Commands that list the firing alerts and test their delivery."""

import asyncio

from holdfast.cli.options import FileOption, Format, OutputOption, WithoutOption, emit
from holdfast.cli.terminal import say
from holdfast.core.opening import CLUSTER_FILE, open_cluster
from holdfast.features.alerts.output import alerts_lines
from holdfast.features.alerts.steps import list_alerts, send_test_alert
from holdfast.state.history import record_run


def alert_list(
    file: FileOption = CLUSTER_FILE, output: OutputOption = Format.TEXT, without: WithoutOption = None
) -> None:
    """Show the firing alerts and their remedies, urgent alerts first."""
    cluster = open_cluster(file, without=without)
    alerts = asyncio.run(list_alerts(cluster))
    data = {"cluster": cluster.design.spec.name, "alerts": [alert.as_json() for alert in alerts]}
    emit(output, data, alerts_lines(alerts))


def alert_test(file: FileOption = CLUSTER_FILE, without: WithoutOption = None) -> None:
    """Send a test alert to all receivers. The alert resolves after a minute."""
    cluster = open_cluster(file, without=without)
    with record_run(file, "alert test", cluster.design.digest):
        host = asyncio.run(send_test_alert(cluster))
    say(f"all receivers accepted the test alert from {host}; it resolves within a minute")

"""List the firing alerts, send a test alert, and announce releases."""

import asyncio
from collections.abc import Callable

from holdfast.cli.terminal import say
from holdfast.common.errors import KnownError
from holdfast.core.cluster import Cluster
from holdfast.core.contract.hooks.alerts import ActiveAlert, AlertCommands
from holdfast.core.contract.probes import Output
from holdfast.core.errors import RunError

NO_ALERTS = "this cluster sends no alerts: add `metrics: {}` under `layers`, then run holdfast apply"
NO_ALERT_RECEIVER = "alerts have no receiver: add one under `alerts` in the metrics layer, then run holdfast apply"
# The timeout of a test alert. It is long because alerts wait to be grouped, and a receiver may be slow to reject one.
ALERT_TIMEOUT_S = 90.0


async def list_alerts(cluster: Cluster) -> tuple[ActiveAlert, ...]:
    """Return the active alerts, urgent ones first. Raises RunError if no host can list them."""
    reasons = []
    for commands, host, output in await _run_alert_command(cluster, lambda commands: commands.list_argv):
        try:
            return tuple(sorted(commands.read(output), key=lambda alert: (not alert.urgent, alert.started_at)))
        except ValueError as error:
            reasons.append(f"{host}: {error}")
    raise RunError("; ".join(reasons) or NO_ALERTS)


async def send_test_alert(cluster: Cluster) -> str:
    """Send a test alert, and return the host that delivered it to all receivers. Raises RunError if none did."""
    reasons = []
    for _, host, output in await _run_alert_command(cluster, lambda commands: commands.test_argv):
        if not output.exit_code:
            return host
        reasons.append(f"{host}: {output.stderr.strip()}")
    raise RunError("; ".join(reasons) or NO_ALERT_RECEIVER)


def announce(cluster: Cluster, text: str) -> None:
    """Send news of a release to the receivers that want it. A failure is only reported: the release has happened."""
    commands_by_host = cluster.design.hook_results_by_host(lambda engine: engine.monitoring.alert_commands)
    if not any(commands.announce_argv(text) for commands in commands_by_host.values()):
        return
    try:
        attempts = asyncio.run(_run_alert_command(cluster, lambda commands: commands.announce_argv(text)))
        if all(output.exit_code for _, _, output in attempts):
            raise RunError(attempts[0][2].stderr.strip() if attempts else "no host that sends alerts has answered")
    except KnownError as error:
        say(f"this could not be announced: {error}")


async def _run_alert_command(
    cluster: Cluster, select_argv: Callable[[AlertCommands], tuple[str, ...]]
) -> list[tuple[AlertCommands, str, Output]]:
    """Run a command on the hosts that send alerts until it succeeds; return the attempts, the last one first."""
    attempts = []
    commands_by_host = cluster.design.hook_results_by_host(lambda engine: engine.monitoring.alert_commands)
    async with cluster.require_fleet() as fleet:
        for host, commands in commands_by_host.items():
            if host in fleet.wires and (argv := select_argv(commands)):
                output = await fleet.wires[host].run(argv, timeout_s=ALERT_TIMEOUT_S)
                attempts.append((commands, host, output))
                if not output.exit_code:
                    break
    return list(reversed(attempts))

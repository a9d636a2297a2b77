"""Render active alerts for the terminal: the problem, its start time and its remedy."""

from collections.abc import Iterator, Sequence
from datetime import UTC

from holdfast.cli.page import Line, as_page, make_line, remedy_line
from holdfast.common.text import clean
from holdfast.core.contract.hooks.alerts import ActiveAlert


@as_page
def alerts_lines(alerts: Sequence[ActiveAlert]) -> Iterator[Line]:
    """Render every alert with its remedy and its links to the runbook."""
    if not alerts:
        yield make_line("no alert is firing")
    for alert in alerts:
        symbol, colour = ("✖", "red") if alert.urgent else ("▲", "yellow")
        start_text = f"since {alert.started_at.astimezone(UTC):%Y-%m-%d %H:%M} UTC"
        if alert.acknowledged_by:
            start_text += f", acknowledged by {clean(alert.acknowledged_by)}"
        yield make_line((f"{symbol} {clean(alert.message)}", colour), f" ({start_text})")
        if alert.cause:
            yield make_line(clean(alert.cause), indent=2, hang=2)
        yield from (remedy_line(advice) for advice in (alert.remedy, alert.runbook, alert.runbook_url) if advice)

"""Render active alerts for the terminal: the problem, its start time and its remedy."""

from collections.abc import Iterable
from datetime import UTC

from rich.console import RenderableType

from holdfast.model.alert import ActiveAlert
from holdfast.views.page import Page, make_line
from holdfast.views.text import clean


def alerts_lines(alerts: Iterable[ActiveAlert]) -> RenderableType:
    """Return every alert with its remedy."""
    lines = []
    for alert in alerts:
        symbol, colour = ("✖", "red") if alert.urgent else ("▲", "yellow")
        start_text = f"since {alert.started_at.astimezone(UTC):%Y-%m-%d %H:%M} UTC"
        lines += [
            make_line((f"{symbol} {clean(alert.message)}", colour), f" ({start_text})"),
            make_line(f"→ {clean(alert.remedy)}", indent=2, hang=2),
        ]
        lines += [
            make_line(f"→ {clean(link)}", indent=2, hang=2) for link in (alert.runbook, alert.runbook_url) if link
        ]
    return Page(tuple(lines) or (make_line("no alert is firing"),))

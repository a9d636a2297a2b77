"""Render active alerts for the terminal: the problem, its start time and its remedy."""

from collections.abc import Iterable
from datetime import UTC

from rich.console import RenderableType

from holdfast.model.alert import ActiveAlert
from holdfast.views.page import Page, say
from holdfast.views.text import clean


def alerts_lines(alerts: Iterable[ActiveAlert]) -> RenderableType:
    """Return every alert with its remedy."""
    lines = []
    for alert in alerts:
        sign, colour = ("✖", "red") if alert.urgent else ("▲", "yellow")
        since = f"since {alert.since.astimezone(UTC):%Y-%m-%d %H:%M} UTC"
        lines += [
            say((f"{sign} {clean(alert.what)}", colour), f" ({since})"),
            say(f"→ {clean(alert.remedy)}", indent=2, hang=2),
        ]
        lines += [say(f"→ {clean(link)}", indent=2, hang=2) for link in (alert.runbook, alert.runbook_url) if link]
    return Page(tuple(lines) or (say("no alert is firing"),))

"""Alerts as lines: what is wrong, since when, and what to do."""

from collections.abc import Iterable
from datetime import UTC

from rich.console import RenderableType

from holdfast.model.alert import ActiveAlert
from holdfast.views.page import Page, say
from holdfast.views.text import clean


def alerts_lines(found: Iterable[ActiveAlert]) -> RenderableType:
    """Return every alert with its remedy."""
    lines = []
    for each in found:
        sign, colour = ("✖", "red") if each.urgent else ("▲", "yellow")
        since = f"since {each.since.astimezone(UTC):%Y-%m-%d %H:%M} UTC"
        lines += [
            say((f"{sign} {clean(each.what)}", colour), f" ({since})"),
            say(f"→ {clean(each.remedy)}", indent=2, hang=2),
        ]
        lines += [say(f"→ {clean(way)}", indent=2, hang=2) for way in (each.runbook, each.runbook_url) if way]
    return Page(tuple(lines) or (say("no alert is firing"),))

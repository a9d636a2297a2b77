"""The generated reference page of alerts, as text."""

import re
import textwrap
from functools import cache

from holdfast.core.contract.hooks.alerts import Alert
from holdfast.core.contract.hooks.monitoring import MetricsTerms
from holdfast.core.registry import registry
from scripts.pages import FRESH
from tests.support import project
from tests.support.layouts import home

INTRODUCTION = """\
Each alert that a cluster can send has a section here, to which its message leads
([set alerts up](../how-to/alerts.md)). An alert is *urgent* if visitors are affected now, or may be within hours. The
others can wait for the morning.

Replace `HOST` with the host that the alert names. When the problem is mended, the alert leaves `holdfast alert list`,
and you get a message that it is over."""


@cache
def alerts() -> dict[str, Alert]:
    """Return the alerts of all engines that people get, urgent ones first."""
    designs = (home(name) for name, each in registry().items() if each.kind or each.leading.begin_term)
    offers = (offer for design in designs for each in design.declarations.values() for offer in each.offers)
    found = (alert for offer in offers if isinstance(offer.terms, MetricsTerms) for alert in offer.terms.alerts)
    return {each.name: each for each in sorted(found, key=lambda each: (not each.urgent, each.name)) if each.topic}


def written() -> dict[str, str]:
    """Return the sections of every component's alerts.md, with links that work from the reference page."""
    texts = (re.sub(r"(\.\./)+docs/", "../", path.read_text()) for path in project.in_components("alerts.md"))
    return dict(each.strip().split("\n\n", 1) for text in texts for each in text.split("\n## ")[1:])


def alerts_page() -> str:
    """Return docs/reference/alerts.md."""
    index = textwrap.fill(", ".join(f"[{name}](#{name.lower()})" for name in alerts()), 120)
    blocks = ["# Alerts", FRESH, INTRODUCTION, index]
    for name, each in alerts().items():
        message = textwrap.fill(f'**{_urgency(each)}:** "{_sentence(each.message)}"', 120)
        blocks += [f"## {name}", message, written()[name]]
    return "\n\n".join(blocks) + "\n"


def _urgency(alert: Alert) -> str:
    return "Urgent" if alert.urgent else "Not urgent"


def _sentence(template: str) -> str:
    """Return the sentence of an alert with words in the place of what is filled in."""
    text = re.sub(r"\{\{ with query \(printf `holdfast_application_.*", ": *problem*", template)
    text = re.sub(r"\{\{ with query \(.*?\{\{ end \}\}", "*what `holdfast status` says*", text)
    text = re.sub(r"\{\{ with .*?\{\{ end \}\}", "", text)
    text = re.sub(r"\{\{ \$labels\.(\w+) \}\}", r"*\1*", text)
    return re.sub(r"\{\{ \$value[^}]*\}\}", "*N*", text)

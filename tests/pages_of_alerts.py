"""The generated reference pages of alerts and warnings, as text."""

import re

from holdfast.components.prometheus.alerts import OWN_ALERTS
from holdfast.design.design import Design
from holdfast.model.monitoring import MetricsTerms
from holdfast.model.warnings import Code
from pages import FRESH, _wrapped


def alerts_page(*designs: Design) -> str:
    """Return docs/reference/alerts.md: every alert that engines bring along."""
    found = {
        alert.name: (each.component, alert)
        for design in designs
        for each, declaration in design.declarations.items()
        for offer in declaration.offers
        if isinstance(offer.terms, MetricsTerms)
        for alert in offer.terms.alerts
        if alert.remedy != "nothing"
    }
    text = (
        "These are the alerts that a cluster can send ([set them up](../how-to/alerts.md)). An alert is *urgent* if "
        "customers are affected now, or will be within hours."
    )
    rows = (
        f"| `{name}` | {_sentence(alert.what)} | {_sentence(alert.remedy).replace('|', chr(92) + '|')} | "
        f"{'yes' if alert.urgent else ''} | {component} |"
        for name, (component, alert) in sorted(found.items(), key=lambda each: (not each[1][1].urgent, each[0]))
    )
    table = ["| alert | what is wrong | what to do | urgent | found by |", "|---|---|---|---|---|", *rows]
    return "\n".join(["# Alerts", "", FRESH, "", _wrapped(text), "", *table]) + "\n"


def warnings_page() -> str:
    """Return the page of the codes of warnings."""
    text = (
        "A warning tells of something that will go wrong unless somebody acts; the member is still healthy. Its text "
        "may change between versions, its code does not. Scripts find the codes in `holdfast status --json`, as the "
        "keys of each member's `warnings`. With a `metrics` layer they are the label `code` of "
        "`holdfast_member_warning`, and of the [alert](alerts.md) `MemberWarning`. Some problems with "
        "backups make their member *degraded* instead, and then have no code."
    )
    alerts = {code: OWN_ALERTS.get(code, "MemberWarning") for code in Code}
    rows = (f"| `{code.name}` | {code.value} | {f'`{name}`' if name else 'none'} |" for code, name in alerts.items())
    table = ["| code | meaning | alert |", "|---|---|---|", *rows]
    return "\n".join(["# Warnings", "", FRESH, "", _wrapped(text), "", *table]) + "\n"


def _sentence(template: str) -> str:
    """Return the sentence of an alert with words in the place of what is filled in."""
    text = re.sub(r"\{\{ with query \(.*?\{\{ end \}\}", "*what `holdfast status` says*", template)
    text = re.sub(r"\{\{ with .*?\{\{ end \}\}", "", text)
    text = re.sub(r"\{\{ \$labels\.(\w+) \}\}", r"*\1*", text)
    return re.sub(r"\{\{ \$value[^}]*\}\}", "*N*", text)

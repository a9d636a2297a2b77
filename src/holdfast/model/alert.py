"""Alerts: what an engine finds dangerous in its metrics, and what is known of those that are in force."""

from collections.abc import Callable
from dataclasses import asdict, dataclass, replace
from datetime import UTC, datetime
from typing import Any

from holdfast.model.probes import Output

# The remedy of alerts that only programs get.
NO_REMEDY = "nothing"


@dataclass(frozen=True, slots=True)
class Alert:
    """Something dangerous, as metrics tell it.

    - ``name``: what it is called, in one word. ``when``: an expression in PromQL with a result for each thing that is
      wrong. ``for_s``: for how long it must be so, in seconds.
    - ``what``: a sentence for who is told; ``{{ $labels.host }}`` and ``{{ $value }}`` stand for what was found.
      ``remedy``: what to do.
    - ``urgent``: customers notice it, or will within hours.
    - ``follows``: a dead host brings it about on others: it is not told while one is dead.
    - ``topic_label``: a label whose value names its section of the runbook. By default its own name does; write that
      section in ``alerts.md`` of the component.
    """

    name: str
    when: str
    what: str
    remedy: str
    for_s: int = 60
    urgent: bool = False
    follows: bool = False
    topic_label: str = ""

    @property
    def topic(self) -> str:
        """A template for the anchor of its section in the runbook; "" if there is nothing to do."""
        if self.topic_label:
            return f'{{{{ or $labels.{self.topic_label} "{self.name}" | toLower }}}}'
        return "" if self.remedy == NO_REMEDY else self.name.lower()


STANDBY_NOT_READY = Alert(
    "StandbySiteNotReady",
    'max(holdfast_member_fact{fact="standby ready"}) == 0',
    "the standby site is unreachable or lagging: losing the site in charge would lose data",
    "holdfast status shows which host is not replicating, and its lag",
    for_s=120,
    urgent=True,
)


def at_two_sites(alerts: tuple[Alert, ...]) -> tuple[Alert, ...]:
    """Return a database's alerts so that only the site in charge raises them, and the alert about the standby."""
    standby = 'holdfast_member_role{role="standby host"}'
    return (*(replace(each, when=f"{each.when} unless on () {standby}") for each in alerts), STANDBY_NOT_READY)


@dataclass(frozen=True, slots=True)
class ActiveAlert:
    """An alert that is in force. ``since``: when it began. ``runbook``: the command that prints what to do."""

    name: str
    what: str
    remedy: str
    since: datetime
    urgent: bool
    runbook: str = ""
    runbook_url: str = ""

    def as_json(self) -> dict[str, Any]:
        """Return it as stable JSON data, its moment in UTC."""
        return asdict(self) | {"since": self.since.astimezone(UTC).isoformat()}


@dataclass(frozen=True, slots=True)
class AlertCommands:
    """Commands for a host that sends alerts. ``read`` raises ValueError.

    ``listing``: which there are. ``trial``: sends one, and waits until everybody has taken it or somebody refused it;
    empty when nobody is told.
    """

    listing: tuple[str, ...]
    read: Callable[[Output], tuple[ActiveAlert, ...]]
    trial: tuple[str, ...]

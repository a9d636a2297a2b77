"""Alert rules that engines define on their metrics, and the alerts that are currently firing."""

from collections.abc import Callable
from dataclasses import asdict, dataclass, replace
from datetime import UTC, datetime
from typing import Any

from holdfast.model.probes import Output

# The remedy of alerts that are sent only to programs.
NO_REMEDY = "nothing"


@dataclass(frozen=True, slots=True)
class Alert:
    """An alerting rule.

    - ``name``: a single word. ``when``: a PromQL expression with one result for each thing that is wrong.
      ``for_s``: how long the condition must hold.
    - ``what``: the message for the recipient; it may use ``{{ $labels.host }}`` and ``{{ $value }}``.
      ``remedy``: what to do.
    - ``urgent``: customers are affected, or will be within hours.
    - ``follows``: a dead host causes this alert on other hosts, so it is suppressed while a host is dead.
    - ``topic_label``: a label whose value names the runbook section; by default ``name`` does. Write that
      section in the component's ``alerts.md``.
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


def alerts_for_two_sites(alerts: tuple[Alert, ...]) -> tuple[Alert, ...]:
    """Return a database's alerts so that only the site in charge raises them, and the alert about the standby."""
    standby = 'holdfast_member_role{role="standby host"}'
    return (*(replace(alert, when=f"{alert.when} unless on () {standby}") for alert in alerts), STANDBY_NOT_READY)


@dataclass(frozen=True, slots=True)
class ActiveAlert:
    """A firing alert. ``what``: its message. ``since``: its start. ``runbook``: the command that prints the steps."""

    name: str
    what: str
    remedy: str
    since: datetime
    urgent: bool
    runbook: str = ""
    runbook_url: str = ""

    def as_json(self) -> dict[str, Any]:
        """Return the alert as stable JSON data, with its time in UTC."""
        return asdict(self) | {"since": self.since.astimezone(UTC).isoformat()}


@dataclass(frozen=True, slots=True)
class AlertCommands:
    """The commands for a host that sends alerts.

    ``list_argv`` lists active alerts; ``read`` parses its output, or raises ValueError. ``test_argv`` sends a test
    alert and waits until all receivers accept it or one refuses; it is empty if there are no receivers.
    """

    list_argv: tuple[str, ...]
    read: Callable[[Output], tuple[ActiveAlert, ...]]
    test_argv: tuple[str, ...]

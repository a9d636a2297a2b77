"""Alerting rules for the engines' metrics, and the alerts that are currently firing."""

from collections.abc import Callable
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import Any

from holdfast.core.contract.probes import Output

# The remedy of an alert that is meant for a program, and requires no action from a person.
NO_REMEDY = "nothing"


@dataclass(frozen=True, slots=True)
class Alert:
    """An alerting rule.

    - ``name``: a single word.
    - ``expression``: a PromQL expression that returns one series for each instance of the problem.
    - ``message``: the text for the recipient. It may use ``{{ $labels.host }}`` and ``{{ $value }}``.
    - ``remedy``: what the recipient should do.
    - ``for_s``: how long the expression must have a result before the alert fires.
    - ``urgent``: whether customers are affected, or will be within hours.
    - ``muted_by_dead_host``: whether the alert is suppressed while a host is dead. Set it for an alert that fires
      on the surviving hosts merely because another host has died.
    - ``topic_label``: a label whose value names the alert's section of the runbook. By default the section is named
      after the alert. Write that section in the component's ``alerts.md``.
    - ``cause``: for an alert about the application in the label ``application``, the text of its likely cause.
    - ``keep_s``: how long the alert goes on after its expression has lost its result, so that it does not flap.
    """

    name: str
    expression: str
    message: str
    remedy: str
    for_s: int = 60
    urgent: bool = False
    muted_by_dead_host: bool = False
    topic_label: str = ""
    cause: str = ""
    keep_s: int = 0

    @property
    def topic(self) -> str:
        """A template for the anchor of the alert's section in the runbook; "" for an alert with `NO_REMEDY`."""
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
    """Return a database's alerts, changed so that they never fire at the standby site, plus `STANDBY_NOT_READY`."""
    standby = 'holdfast_member_role{role="standby host"}'
    return (
        *(replace(alert, expression=f"{alert.expression} unless on () {standby}") for alert in alerts),
        STANDBY_NOT_READY,
    )


@dataclass(frozen=True, slots=True)
class ActiveAlert:
    """An alert that is firing. ``runbook`` is the command that prints the alert's section of the runbook."""

    name: str
    message: str
    remedy: str
    started_at: datetime
    urgent: bool
    runbook: str = ""
    runbook_url: str = ""
    acknowledged_by: str = ""
    cause: str = ""

    def as_json(self) -> dict[str, Any]:
        """Return the alert as stable JSON data, with its time in UTC."""
        return {
            "name": self.name,
            "what": self.message,
            "cause": self.cause,
            "remedy": self.remedy,
            "since": self.started_at.astimezone(UTC).isoformat(),
            "urgent": self.urgent,
            "runbook": self.runbook,
            "runbook_url": self.runbook_url,
            "acknowledged_by": self.acknowledged_by,
        }


@dataclass(frozen=True, slots=True)
class AlertCommands:
    """The commands that list and test alerts, on a host that sends them.

    - ``list_argv``: lists the active alerts.
    - ``read``: parses the output of ``list_argv``, or raises ValueError.
    - ``test_argv``: sends a test alert, and waits until all receivers accept it or one refuses it. It is empty if
      there are no receivers.
    - ``announce_argv``: given a line of news, returns the command that queues it for the receivers that want news of
      releases. The command is empty if none does.
    """

    list_argv: tuple[str, ...]
    read: Callable[[Output], tuple[ActiveAlert, ...]]
    test_argv: tuple[str, ...]
    announce_argv: Callable[[str], tuple[str, ...]] = lambda _text: ()

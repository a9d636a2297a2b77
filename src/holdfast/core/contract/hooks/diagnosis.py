"""The explanation of a failure. All evidence becomes weighted *leads*, and the heaviest one is the likely cause.

Leads come from a member's own host (`core/status/root_causes.py`), from measurements of the present
(`core/status/leads.py`), and from the journals of a past outage (`features/diagnose/outage.py`).
"""

from collections.abc import Iterable
from dataclasses import dataclass
from datetime import UTC, datetime
from enum import IntEnum
from typing import Any

from holdfast.core.contract.hooks.inspection import Stage

# The base weights of leads. The number of a lead's `Stage` is added, so that of two otherwise equal leads, the one
# further along the path of a request ranks higher.
# A safety rule is violated, for example by two leaders.
UNSAFE = 120
HOST_DOWN = 100
# A measurement shows what is blocking requests.
DECISIVE = 80
# A service is down or degraded through a fault of its own. A lead with a lower weight is reported as weak.
SICK_SERVICE = 70
# A resource is exhausted.
SATURATED = 56
# A log has a new kind of error.
NEW_ERROR = 54
# The finding is probably the effect of another problem.
EFFECT = 44
# The finding is unusual, but also occurs while all is well.
UNUSUAL = 20
_NO_TIME = datetime.min.replace(tzinfo=UTC)


class Rank(IntEnum):
    """The weight of a lead that a journal line gives: how close the line is to the root cause of an outage."""

    # A machine is dead, cut off, or out of a shared resource.
    MACHINE = HOST_DOWN
    # A process was killed, or rejected its input.
    PROCESS = SICK_SERVICE
    # Something stopped responding, for no logged reason.
    SILENCE = NEW_ERROR
    # An engine's reaction to the failure.
    FOLLOWS = EFFECT
    # An effect that customers saw.
    NOTICED = EFFECT - 1
    # A member is down, for no logged reason.
    DOWN = UNUSUAL + 1
    # A member is degraded, for no logged reason.
    WEAK = UNUSUAL


@dataclass(frozen=True, slots=True)
class Symptom:
    """A kind of journal line, and its meaning.

    - ``pattern``: a regular expression for the message. Its named groups can be used in ``description``. The group
      ``host`` names the affected host, if another host wrote the line.
    - ``description``: the meaning of the line. In it, ``{host}`` and ``{unit}`` stand for the line's host and unit.
    - ``remedy``: advice for the operator; "" for none.
    - ``unit``: if it is set, only lines of this systemd unit match. ``*`` stands for any text.
    - ``reports_silent_host``: whether the line says that a host does not respond. The journal of the silent host
      shows whether it was dead, frozen or cut off.
    """

    rank: Rank
    pattern: str
    description: str
    remedy: str = ""
    unit: str = ""
    reports_silent_host: bool = False


@dataclass(frozen=True, slots=True)
class Lead:
    """A finding that may explain a failure, or slow or failed requests.

    - ``kind``: "member", "measurement", "log", "change" or "surge". In a past outage it is "failure", "consequence",
      "noticed" or "log".
    - ``hosts``: all hosts with the same finding. ``summary`` and ``evidence`` describe the first of them.
    - ``age_s``: how long ago the condition began; None if that is unknown.
    - ``at``, ``count`` and ``reporters``: in a past outage, when the event was first logged, how often, and by which
      hosts.
    """

    weight: int
    kind: str
    stage: Stage
    hosts: tuple[str, ...]
    summary: str
    evidence: tuple[str, ...] = ()
    next_command: str = ""
    age_s: float | None = None
    at: datetime = _NO_TIME
    count: int = 1
    reporters: frozenset[str] = frozenset()

    def as_json(self) -> dict[str, Any]:
        """Return the lead as stable JSON data."""
        return {
            "what": self.summary,
            "kind": self.kind,
            "stage": self.stage.name.lower(),
            "host": self.hosts[0] if self.hosts else None,
            "hosts": list(self.hosts),
            "evidence": list(self.evidence),
            "next": self.next_command,
            "since_s": round(self.age_s) if self.age_s else self.age_s,
            "weak": self.weight < SICK_SERVICE,
        }

    def as_event_json(self) -> dict[str, Any]:
        """Return a lead of a past outage as stable JSON data, with its time in UTC."""
        return {
            "at": self.at.astimezone(UTC).isoformat(timespec="milliseconds"),
            "host": self.hosts[0],
            "what": self.summary,
            "remedy": self.next_command,
            "line": "".join(self.evidence),
            "times": self.count,
        }


def rank_leads(leads: Iterable[Lead]) -> list[Lead]:
    """Return the leads, the most likely cause first.

    A host that is cut off reports all others as unreachable. Among leads of equal weight, the one that most other
    hosts have logged therefore comes first, and then the earliest.
    """
    return sorted(leads, key=lambda lead: (-lead.weight, -len(lead.reporters.difference(lead.hosts)), lead.at))


@dataclass(frozen=True, slots=True)
class Verdict:
    """The ranked leads of a diagnosis.

    - ``cause``: the most likely cause; None if no lead has enough weight.
    - ``others``: the remaining leads, the most important first; for a past outage, in the order of time.
    - ``components``: the components that the affected requests pass through; all of them if no request is affected.
    - ``release``: the release that preceded the trouble, unless it is the cause.
    """

    cause: Lead | None
    others: tuple[Lead, ...]
    components: frozenset[str] = frozenset()
    release: Lead | None = None

    def of_kind(self, *kinds: str) -> list[Lead]:
        """Return the ``others`` of some kinds."""
        return [lead for lead in self.others if lead.kind in kinds]

"""The result of `holdfast diagnose`: possible causes of slow or failed requests, ranked by weight."""

from dataclasses import dataclass
from typing import Any

from holdfast.model.inspection import Stage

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


@dataclass(frozen=True, slots=True)
class Lead:
    """A finding that may explain slow or failed requests.

    - ``kind``: "member", "measurement", "log", "change" or "surge".
    - ``hosts``: all hosts with the same finding. ``summary`` and ``evidence`` describe the first of them.
    - ``age_s``: how long ago the condition began; None if that is unknown.
    """

    weight: int
    kind: str
    stage: Stage
    hosts: tuple[str, ...]
    summary: str
    evidence: tuple[str, ...] = ()
    next_command: str = ""
    age_s: float | None = None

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


@dataclass(frozen=True, slots=True)
class Verdict:
    """The ranked leads of a diagnosis.

    - ``cause``: the most likely cause; None if no lead has enough weight.
    - ``others``: the remaining leads, the most important first.
    - ``components``: the components that the affected requests pass through; all of them if no request is affected.
    """

    cause: Lead | None
    others: tuple[Lead, ...]
    components: frozenset[str]

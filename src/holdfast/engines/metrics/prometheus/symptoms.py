"""Log lines in which a host reports its unhealthy members. Each host probes its members once a minute."""

from holdfast.core.contract.hooks.diagnosis import Rank, Symptom

_MESSAGE = "{member} on {host}: {reason}"
_REMEDY = "holdfast status shows the current state and the remedy"
_MEMBERS_UNIT = "prometheus-members.service"
SYMPTOMS = (
    Symptom(Rank.DOWN, r"^(?P<member>\S+) is down: (?P<reason>.+)", _MESSAGE, _REMEDY, _MEMBERS_UNIT),
    Symptom(Rank.WEAK, r"^(?P<member>\S+) is degraded: (?P<reason>.+)", _MESSAGE, _REMEDY, _MEMBERS_UNIT),
)

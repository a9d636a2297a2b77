"""Log lines in which a host reports its unhealthy members, which it probes once a minute."""

from holdfast.model.diagnosis import Rank, Symptom

_WHAT = "{member} on {host}: {reason}"
_STATUS = "holdfast status says how it is now, and what helps"
_MEMBERS = "prometheus-members.service"
SYMPTOMS = (
    Symptom(Rank.DOWN, r"^(?P<member>\S+) is down: (?P<reason>.+)", _WHAT, _STATUS, _MEMBERS),
    Symptom(Rank.WEAK, r"^(?P<member>\S+) is degraded: (?P<reason>.+)", _WHAT, _STATUS, _MEMBERS),
)

"""Summarize the trouble that a diagnosis has to explain: which requests are affected, how, and since when.

The *onset* is the time at which requests began to fail or slow down.
"""

from collections.abc import Mapping
from dataclasses import dataclass

from holdfast.core.contract.hooks.inspection import Place, Stage
from holdfast.core.contract.hooks.traffic import Outcome, Trouble
from holdfast.core.contract.probes import State
from holdfast.core.status.examination import Examination, find_onset_age_s

# The weight that a possible cause loses if it does not fit the symptom: the affected requests do not depend on its
# component, or it explains slow requests whereas the requests fail at once.
MISMATCH_PENALTY = 15
# An application or a store that the affected requests never reach loses more. Its own fault, however certain, must
# not hide the error that the affected application logs.
_UNUSED_LAYER_PENALTY = 35
# An event coincides with the onset if the two are at most this far apart. The onset is known to a few seconds.
COINCIDENCE_S = 15.0

_GATEWAY_ERRORS = frozenset({"502", "503", "504"})


@dataclass(frozen=True, slots=True)
class Symptom:
    """The trouble that a diagnosis has to explain.

    - ``onset_age_s``: how long ago the onset was; None if no request is affected.
    - ``components``: the components that the affected requests depend on.
    - ``is_slow``: whether slowness could explain the trouble. This is also true if no request is affected.
    - ``affected_count``: the number of requests that the most frequent problem has affected.
    - ``has_other_signs``: whether the cluster is not serving, or gets far fewer requests than usual.
    """

    places: Mapping[str, Place]
    onset_age_s: float | None
    components: frozenset[str]
    is_slow: bool
    affected_count: int
    has_other_signs: bool

    @property
    def is_absent(self) -> bool:
        """Whether there is no sign of trouble at all."""
        return self.onset_age_s is None and not self.has_other_signs

    def stage_of(self, component: str) -> Stage:
        """Return a component's position on the path of a request; `Stage.HOST` if it handles no requests."""
        return self.places[component].stage if component in self.places else Stage.HOST

    def penalty_for(self, component: str) -> int:
        """Return the weight that a component's leads lose; 0 if the affected requests depend on it."""
        if component in self.components:
            return 0
        return MISMATCH_PENALTY if self.stage_of(component) is Stage.HOST else _UNUSED_LAYER_PENALTY

    def is_at_onset(self, age_s: float | None) -> bool:
        """Return whether an event that happened ``age_s`` ago coincides with the onset."""
        return bool(self.onset_age_s and age_s and abs(age_s - self.onset_age_s) <= COINCIDENCE_S)


def find_symptom(examination: Examination) -> Symptom:
    """Return the symptom that the request statistics of an examination show."""
    traffic = examination.traffic
    troubles = [trouble for application in traffic for trouble in application.shared_troubles]
    has_sick_member = bool(examination.silent_hosts or examination.violations) or any(
        reading.state is not State.OK and examination.places[member.component].is_vital
        for member, reading in examination.members
    )
    return Symptom(
        examination.places,
        onset_age_s=find_onset_age_s(traffic),
        components=_find_involved_components(examination),
        is_slow=not troubles or any(map(_is_sign_of_slowness, troubles)),
        affected_count=max((trouble.count for trouble in troubles), default=0),
        # The access log does not show all trouble: a request that hangs is not logged yet, and the load balancer
        # hides the failure of one application server.
        has_other_signs=has_sick_member or any(application.has_dropped for application in traffic),
    )


def _is_sign_of_slowness(trouble: Trouble) -> bool:
    """Return whether requests are slow, hang, or end in a gateway error, as they do behind an overloaded server."""
    is_wrong_answer = trouble.outcome in (Outcome.FAILED, Outcome.REFUSED, Outcome.REDIRECTED)
    return not is_wrong_answer or not _GATEWAY_ERRORS.isdisjoint(trouble.statuses)


def _find_involved_components(examination: Examination) -> frozenset[str]:
    """Return the components that the requests of the affected applications depend on; all if none is affected."""
    places = examination.places
    applications = {application.application for application in examination.traffic if application.shared_troubles}
    affected = {name for name, place in places.items() if place.application in applications}
    if not affected:
        return frozenset(places)
    # An internal service has stores of its own.
    affected |= {name for own in affected for name in places[own].uses if name in places and places[name].application}
    shared_stages = (Stage.EDGE, Stage.ROUTER, Stage.HOST)
    shared = {name for name, place in places.items() if place.is_vital and place.stage in shared_stages}
    return frozenset(affected | shared).union(*(places[name].uses for name in affected))

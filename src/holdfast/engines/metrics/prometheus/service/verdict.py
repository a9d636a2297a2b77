"""Write the judgement of requests as metrics, which the alert rules and the console read."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import count

from holdfast.core.contract.hooks.diagnosis import SICK_SERVICE, Lead
from holdfast.core.contract.hooks.traffic import Harm, Problem, Request, Traffic
from holdfast.core.status.overload import is_admitted_page
from holdfast.core.status.problems import is_unanswered
from holdfast.core.status.traffic_analysis import weighted_quantile
from holdfast.engines.metrics.prometheus.service.members import format_sample

# The alert of each harm. All others raise RequestsFail.
_ALERTS = {
    Harm.SLOW: "RequestsSlow",
    Harm.STOPPED: "TrafficStopped",
    Harm.CHECK: "CheckFails",
    Harm.BUSY: "VisitorsTurnedAway",
}
_WINDOW_S, _MAX_CAUSES, _MAX_TEXT_LENGTH = 30, 3, 400
# Visitors choose paths and parts of log lines. Chat services would read <…> and […](…) as mentions and links.
_NO_MARKUP = str.maketrans("<>[]", "‹›()")
# Problems that begin this far apart are different *incidents*. Each incident is an alert of its own, or a page that
# has been broken for days would keep the next outage from being told.
INCIDENT_GAP_S = 600.0

# The number of the incident of each of an application's problems, by its harm and route.
Incidents = Mapping[tuple[Harm, str], int]


@dataclass(frozen=True, slots=True)
class Finding:
    """The causes of an incident, as found at the Unix time ``examined_s``."""

    incident: int = 0
    examined_s: float = 0.0
    causes: Sequence[Lead] = ()


def number_incidents(problems: Sequence[Problem], earlier: Incidents) -> Incidents:
    """Return the incidents of an application. A problem keeps its ``earlier`` number for as long as it lasts."""
    ages_s = {(problem.harm, problem.route): problem.onset_age_s for problem in problems}
    numbers = {key: earlier[key] for key in ages_s if key in earlier}
    for key in sorted(ages_s.keys() - numbers.keys(), key=lambda key: (-ages_s[key], key)):
        related = (numbers[other] for other in numbers if abs(ages_s[other] - ages_s[key]) < INCIDENT_GAP_S)
        numbers[key] = min(related, default=next(number for number in count(1) if number not in numbers.values()))
    return numbers


def format_verdict(traffic: Traffic, incidents: Incidents, finding: Finding) -> Iterator[str]:
    """Yield an application's state, its problems and their causes."""

    def sample(name: str, value: float, **texts: object) -> str:
        labels = {key: str(text)[:_MAX_TEXT_LENGTH].translate(_NO_MARKUP) for key, text in texts.items()}
        return format_sample(f"application_{name}", {"application": traffic.application, **labels}, round(value))

    yield sample("state", 1, state=traffic.state)
    lasting = set()
    for rank, problem in enumerate(traffic.problems):
        alert = {
            "alert": _ALERTS.get(problem.harm, "RequestsFail"),
            "incident": incidents[problem.harm, problem.route],
        }
        onset_s = traffic.at_s - problem.onset_age_s
        yield sample("problem", onset_s, rank=rank, **alert, route=problem.route, what=problem.describe())
        if problem.is_lasting:
            lasting.add(sample("alerting", 1, **alert))
    yield from sorted(lasting)
    if traffic.is_failing and not traffic.problems:
        # The failures have only just begun.
        trouble = next(trouble for trouble in traffic.shared_troubles if trouble.outcome.is_failure)
        onset_s = traffic.at_s - trouble.onset_age_s
        yield sample("problem", onset_s, rank=0, alert="RequestsFail", route="", what=trouble.describe())
    if traffic.overload and traffic.state == "served":
        # Only crawlers, or a single client, are turned away.
        yield sample("note", 1, what=traffic.overload.describe())
    if traffic.headroom_warning:
        yield sample("headroom_warning", 1, what=traffic.headroom_warning)
    for rank, lead in enumerate(finding.causes[:_MAX_CAUSES]):
        texts = {"cause": lead.summary, "evidence": "; ".join(lead.evidence), "remedy": lead.next_command}
        weak = str(lead.weight < SICK_SERVICE).lower()
        yield sample("cause", finding.examined_s, rank=rank, incident=finding.incident, weak=weak, **texts)


def format_figures(traffic: Traffic, requests: Sequence[Request]) -> Iterator[str]:
    """Yield an application's present rates and response times, estimated from the sampled ``requests``."""
    labels = {"application": traffic.application}
    recent = [request for request in requests if request.end_s >= traffic.at_s - _WINDOW_S]
    failures, admitted = filter(is_unanswered, recent), filter(is_admitted_page, recent)
    for name, group in (("requests", recent), ("failures", failures), ("admitted", admitted)):
        rate = sum(request.weight for request in group) / _WINDOW_S
        yield format_sample(f"application_{name}_per_second", labels, round(rate, 3))
    overload = traffic.overload
    yield format_sample("application_turned_away_per_second", labels, round(overload.rate, 3) if overload else 0)
    if overload and overload.server_capacity:
        yield format_sample("application_server_capacity", labels, round(overload.server_capacity, 3))
    durations_s = [(request.duration_s, request.weight) for request in recent]
    for quantile in (0.5, 0.95) if recent else ():
        duration_s = weighted_quantile(durations_s, quantile)
        yield format_sample("application_response_seconds", labels | {"quantile": str(quantile)}, duration_s)

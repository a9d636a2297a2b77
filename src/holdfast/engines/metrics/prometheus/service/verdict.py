"""Write the judgement of requests as metrics, which the alert rules and the console read."""

from collections.abc import Iterator, Sequence

from holdfast.core.contract.hooks.diagnosis import SICK_SERVICE, Lead
from holdfast.core.contract.hooks.traffic import Harm, Request, Traffic
from holdfast.core.status.problems import is_unanswered
from holdfast.core.status.traffic_analysis import weighted_quantile
from holdfast.engines.metrics.prometheus.service.members import format_sample

# The alert of each harm. All others raise RequestsFail.
_ALERTS = {Harm.SLOW: "RequestsSlow", Harm.STOPPED: "TrafficStopped", Harm.CHECK: "CheckFails"}
_WINDOW_S, _MAX_CAUSES, _MAX_TEXT_LENGTH = 30, 3, 400
# Visitors choose paths and parts of log lines. Chat services would read <…> and […](…) as mentions and links.
_NO_MARKUP = str.maketrans("<>[]", "‹›()")


def format_verdict(traffic: Traffic, causes: Sequence[Lead], examined_s: float) -> Iterator[str]:
    """Yield an application's state and problems, and the ``causes`` found at the Unix time ``examined_s``."""

    def sample(name: str, value: float, **texts: object) -> str:
        labels = {key: str(text)[:_MAX_TEXT_LENGTH].translate(_NO_MARKUP) for key, text in texts.items()}
        return format_sample(f"application_{name}", {"application": traffic.application, **labels}, round(value))

    yield sample("state", 1, state=traffic.state)
    alerts = [(_ALERTS.get(problem.harm, "RequestsFail"), problem) for problem in traffic.problems]
    problems = [(alert, problem.route, problem.describe(), problem.onset_age_s) for alert, problem in alerts]
    if traffic.is_failing and not problems:
        # The failures have only just begun.
        trouble = next(trouble for trouble in traffic.shared_troubles if trouble.outcome.is_failure)
        problems.append(("RequestsFail", "", trouble.describe(), trouble.onset_age_s))
    for rank, (alert, route, what, age_s) in enumerate(problems):
        yield sample("problem", traffic.at_s - age_s, rank=rank, alert=alert, route=route, what=what)
    for alert in sorted({alert for alert, problem in alerts if problem.is_lasting}):
        yield sample("alerting", 1, alert=alert)
    for rank, lead in enumerate(causes[:_MAX_CAUSES]):
        texts = {"cause": lead.summary, "evidence": "; ".join(lead.evidence), "remedy": lead.next_command}
        yield sample("cause", examined_s, rank=rank, weak=str(lead.weight < SICK_SERVICE).lower(), **texts)


def format_figures(traffic: Traffic, requests: Sequence[Request]) -> Iterator[str]:
    """Yield an application's present rates and response times, estimated from the sampled ``requests``."""
    labels = {"application": traffic.application}
    recent = [request for request in requests if request.at_s + request.duration_s >= traffic.at_s - _WINDOW_S]
    for name, group in (("requests", recent), ("failures", filter(is_unanswered, recent))):
        rate = sum(request.weight for request in group) / _WINDOW_S
        yield format_sample(f"application_{name}_per_second", labels, round(rate, 3))
    durations_s = [(request.duration_s, request.weight) for request in recent]
    for quantile in (0.5, 0.95) if recent else ():
        duration_s = weighted_quantile(durations_s, quantile)
        yield format_sample("application_response_seconds", labels | {"quantile": str(quantile)}, duration_s)

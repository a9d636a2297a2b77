"""The data for a diagnosis: request statistics, the state of the members, their inspections, logs and recent changes.

The *onset* is the time at which requests began to fail or slow down. A *collector* is a function that gathers data on
a server. An *inspection* is a collector that a component defines for diagnoses, with a parser for its answer.

`holdfast diagnose` and the servers (`causes.py`) both use this module, so it imports only the standard library.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from functools import partial

from holdfast.core.contract.hooks.inspection import Observation, Place, Scope, Stage, Suspect
from holdfast.core.contract.hooks.log_templates import Severity, extract_message, mask_secrets, mask_values
from holdfast.core.contract.hooks.traffic import Outcome, Traffic
from holdfast.core.contract.hooks.visits import may_visit
from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import Answer, Call, Reading
from holdfast.host.probe_runner import load_function

# Logs are read from this long before the onset, because a cause may be logged before any request is affected.
ONSET_MARGIN_S = 10.0
# If no request is affected, the onset is assumed to be this long ago.
DEFAULT_ONSET_AGE_S = 60.0
# How long before the onset a change is still of interest.
CHANGE_HORIZON_S = 900.0
_MAX_URLS = 3
_HELPERS, _HELPER_TIMEOUT_S = "holdfast.core.service", 12.0


@dataclass(frozen=True, slots=True)
class LogSummary:
    """A summary of similar log lines on one host; see `summarize` in `core/service/recent_logs.py`.

    - ``source``: the unit or file that has the lines.
    - ``component``: the component that owns ``source``; "" if there is none.
    - ``earlier_rate``: the number of such lines per second before the onset.
    - ``pause_s``: the time between the last such line before the onset and the first one after it.
    - ``baseline_s``: how far before the onset the log was read.
    - ``moment_count``: in how many different seconds the lines were logged. A job's lines come all at once.
    """

    host: str
    component: str
    source: str
    message: str
    severity: Severity
    count: int
    first_age_s: float
    last_age_s: float
    earlier_rate: float
    pause_s: float | None
    baseline_s: float
    moment_count: int


@dataclass(frozen=True, slots=True)
class Change:
    """A change on a host; ``kind`` is one of those in `core/service/recent_changes.py`."""

    host: str
    component: str
    kind: str
    age_s: float
    description: str


@dataclass(frozen=True, slots=True)
class Examination:
    """The measurements for a diagnosis.

    - ``now_s``: the Unix time at which the examination began. The ages of requests, logs and changes count from it.
    - ``places``: the place of each component.
    - ``silent_hosts``: the hosts that do not answer, each with the reason. ``members`` are those of the other hosts.
    - ``violations``: as in `Status`.
    - ``gaps``: the measurements that failed.
    """

    now_s: float
    places: Mapping[str, Place]
    members: tuple[tuple[Member, Reading], ...]
    traffic: tuple[Traffic, ...] = ()
    silent_hosts: Mapping[str, str] = field(default_factory=dict)
    violations: tuple[str, ...] = ()
    has_sites: bool = False
    observations: tuple[tuple[Member, Stage, Observation], ...] = ()
    logs: tuple[LogSummary, ...] = ()
    changes: tuple[Change, ...] = ()
    gaps: tuple[str, ...] = ()


def find_onset_age_s(traffic: Iterable[Traffic]) -> float | None:
    """Return how long ago the most important current problem with requests began; None if there is none."""
    troubles = [trouble for application in traffic for trouble in application.shared_troubles]
    return max(troubles, key=lambda trouble: trouble.importance).onset_age_s if troubles else None


def list_urls(traffic: Iterable[Traffic]) -> dict[str, list[str]]:
    """Return, by application, some URLs or paths that are newly redirected or refused. Only GETs are listed."""
    urls: dict[str, list[str]] = {}
    for application in traffic:
        outcomes = (Outcome.REDIRECTED, Outcome.REFUSED)
        routes = [path for each in application.shared_troubles if each.outcome in outcomes for path in each.paths]
        paths = [route.removeprefix("GET ") for route in routes if route.startswith("GET /")]
        examples = [each.example_url for each in application.problems if each.as_trouble().outcome in outcomes]
        # The log has "***" in place of a token.
        complete = (url for url in (*examples, *paths) if url and "*" not in url)
        harmless = (url for url in complete if may_visit(url.removeprefix("https://")))
        urls[application.application] = list(harmless)[:_MAX_URLS]
    return urls


def list_calls(
    scopes: Sequence[Scope], now_s: float, onset_age_s: float, urls: Mapping[str, Sequence[str]]
) -> dict[str, tuple[Call, float]]:
    """Return the collectors for the members of one host, each with its timeout. ``urls`` are those of `list_urls`.

    The keys are "journal", "changes", "COMPONENT logs", and "COMPONENT INDEX" for each of a component's inspections.
    """
    calls, period = {}, {"now_s": now_s, "onset_age_s": onset_age_s + ONSET_MARGIN_S}
    for scope in scopes:
        for index, inspection in enumerate(scope.inspections):
            options = dict(inspection.collect.options)
            if "urls" in options:
                options["urls"] = urls.get(scope.place.application)
            if options.get("urls", True) and not inspection.is_for_metrics:
                calls[f"{scope.component} {index}"] = Call(inspection.collect.function, options), inspection.timeout_s
        if scope.log_files:
            survey = Call(f"{_HELPERS}.recent_logs:survey_files", {"patterns": scope.log_files, **period})
            calls[f"{scope.component} logs"] = survey, _HELPER_TIMEOUT_S
    watched = {
        "units": sorted({name for scope in scopes for name in scope.services}),
        "releases": {link: f"{scope.component}@{scope.host}" for scope in scopes for link in scope.release_links},
        "now_s": now_s,
        "max_age_s": onset_age_s + ONSET_MARGIN_S + CHANGE_HORIZON_S,
    }
    calls["journal"] = Call(f"{_HELPERS}.recent_logs:survey_journal", period), _HELPER_TIMEOUT_S
    return calls | {"changes": (Call(f"{_HELPERS}.recent_changes:collect", watched), _HELPER_TIMEOUT_S)}


def describe_failure(answer: Answer) -> str:
    """Return why a collector gave no data; "" if it did."""
    if len(answer) == 1 and answer.keys() & {"error", "exception", "exit_code"}:
        return str(answer.get("error") or answer.get("exception") or "timed out")[:60]
    return ""


def with_answers(examination: Examination, scopes: Sequence[Scope], answers: Mapping[str, Answer]) -> Examination:
    """Add what the collectors of `list_calls` have answered on one host."""
    observations, gaps = list(examination.observations), list(examination.gaps)
    for scope in scopes:
        for index, inspection in enumerate(scope.inspections):
            if (answer := answers.get(f"{scope.component} {index}")) is None:
                continue
            try:
                observation = load_function(asdict(inspection.read))(answer)
                observations.append((Member(scope.component, scope.host), inspection.stage, observation))
            except (ValueError, KeyError, IndexError, TypeError) as error:
                reason = mask_values(str(error))[:80] if isinstance(error, ValueError) else "unreadable answer"
                gaps.append(f"{scope.component} on {scope.host} ({reason})")
    host = scopes[0].host
    owners = {name: scope.component for scope in scopes for name in (f"{scope.component}@{host}", *scope.units)}
    changes = [
        Change(host, owners.get(subject, ""), kind, age_s, description)
        for kind, age_s, subject, description in answers.get("changes", {}).get("changes", ())
    ]
    return replace(
        examination,
        observations=tuple(observations),
        logs=(*examination.logs, *_parse_logs(host, owners, answers)),
        changes=(*examination.changes, *changes),
        gaps=tuple(gaps),
    )


def mask_examination(examination: Examination, secrets: Collection[str]) -> Examination:
    """Return an examination without the ``secrets``. A server knows only some of them."""
    mask = partial(mask_secrets, secrets=secrets)

    def mask_reading(reading: Reading) -> Reading:
        reason, separator, log_line = mask(reading.reason).partition("; its log says: ")
        warnings = {code: mask(text) for code, text in reading.warnings.items()}
        return replace(reading, reason=reason + separator + mask_values(extract_message(log_line)), warnings=warnings)

    def mask_suspect(suspect: Suspect) -> Suspect:
        return replace(suspect, summary=mask(suspect.summary), evidence=tuple(map(mask, suspect.evidence)))

    observations = tuple(
        (member, stage, replace(observation, suspects=tuple(map(mask_suspect, observation.suspects))))
        for member, stage, observation in examination.observations
    )
    return replace(
        examination,
        members=tuple((member, mask_reading(reading)) for member, reading in examination.members),
        observations=observations,
        logs=tuple(replace(log, message=mask(log.message)) for log in examination.logs),
        changes=tuple(replace(change, description=mask(change.description)) for change in examination.changes),
        gaps=tuple(map(mask, examination.gaps)),
    )


def _parse_logs(host: str, owners: Mapping[str, str], answers: Mapping[str, Answer]) -> Iterator[LogSummary]:
    for key, answer in answers.items():
        if key != "journal" and not key.endswith(" logs"):
            continue
        for fields in answer["templates"]:
            component = owners.get(fields["source"], "") if key == "journal" else key.split()[0]
            yield LogSummary(host, component, **fields | {"severity": Severity(fields["severity"])})

"""Collect the data for a diagnosis: request statistics, the state of the members, logs and recent changes.

The *onset* is the time at which requests began to fail or slow down. A *collector* is a function that gathers data on
a server. An *inspection* is a collector that a component defines for diagnoses, with a parser for its answer.
"""

import time
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from functools import partial

from holdfast.core.agent import Data
from holdfast.core.cluster import Cluster
from holdfast.core.contract.hooks.inspection import Inspection, Observation, Suspect
from holdfast.core.contract.hooks.log_templates import Severity, extract_message, mask_secrets, mask_values
from holdfast.core.contract.hooks.traffic import Traffic
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import Archive, Link, Unit
from holdfast.core.contract.probes import Call, Reading
from holdfast.core.design.design import Design
from holdfast.core.status.root_causes import units_of
from holdfast.core.status.status import Status, with_traffic
from holdfast.core.status.traffic import DIAGNOSIS_SAMPLE_BYTES, TIMEOUT_S, fetch_traffic, run_collectors

# Logs are read from this long before the onset, because a cause may be logged before any request is affected.
ONSET_MARGIN_S = 10.0
# If no request is affected, the onset is assumed to be this long ago.
DEFAULT_ONSET_AGE_S = 60.0
# How long before the onset a change is still of interest.
CHANGE_HORIZON_S = 900.0
_HELPERS = f"{__package__}.service"


@dataclass(frozen=True, slots=True)
class LogSummary:
    """A summary of similar log lines on one host; see `summarize` in `features/diagnose/service/recent_logs.py`.

    - ``source``: the unit or file that has the lines.
    - ``component``: the component that owns ``source``; "" if there is none.
    - ``earlier_rate``: the number of such lines per second before the onset.
    - ``pause_s``: the time between the last such line before the onset and the first one after it.
    - ``baseline_s``: how far before the onset the log was read.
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


@dataclass(frozen=True, slots=True)
class Change:
    """A change on a host; ``kind`` is one of those in `features/diagnose/service/recent_changes.py`."""

    host: str
    component: str
    kind: str
    age_s: float
    description: str


@dataclass(frozen=True, slots=True)
class Examination:
    """The measurements for a diagnosis. ``gaps`` describes the measurements that failed.

    The ages of requests, logs and changes count from the Unix time ``now_s``, at which the examination began.
    """

    status: Status
    now_s: float
    observations: tuple[tuple[Member, Inspection, Observation], ...] = ()
    logs: tuple[LogSummary, ...] = ()
    changes: tuple[Change, ...] = ()
    gaps: tuple[str, ...] = ()


def find_onset_age_s(traffic: Iterable[Traffic]) -> float | None:
    """Return how long ago the most important current problem with requests began; None if there is none."""
    troubles = [trouble for application in traffic for trouble in application.shared_troubles]
    return max(troubles, key=lambda trouble: trouble.importance).onset_age_s if troubles else None


async def examine(cluster: Cluster) -> Examination:
    """Take the measurements for a diagnosis. Hosts and collectors that do not answer are left out."""
    design = cluster.design
    async with cluster.open_fleet() as fleet:
        traffic, gaps = await fetch_traffic(design, fleet, DIAGNOSIS_SAMPLE_BYTES)
        onset_age_s = (find_onset_age_s(traffic) or DEFAULT_ONSET_AGE_S) + ONSET_MARGIN_S
        now_s = traffic[0].at_s if traffic else time.time()
        inspections = design.hook_results(lambda engine: engine.diagnostics.inspections)
        calls = {host: _list_calls(design, host, inspections, now_s, onset_age_s) for host in fleet.wires}
        # Run the collectors first, then the health probes. In parallel, they would time out on a busy host, and would
        # measure each other's load.
        answers, failures = await run_collectors(fleet, calls)
        status = await cluster.status(thorough=True, fleet=fleet)
    observations = []
    for member, member_inspections in inspections.items():
        for index, inspection in enumerate(member_inspections):
            if (answer := answers.get(member.host, {}).get(f"{member.component} {index}")) is not None:
                try:
                    observations.append((member, inspection, inspection.read(answer)))
                except (ValueError, KeyError, IndexError, TypeError) as error:
                    reason = mask_values(str(error))[:80] if isinstance(error, ValueError) else "unreadable answer"
                    failures.append(f"{member.component} on {member.host} ({reason})")
    return Examination(
        with_traffic(status, traffic),
        now_s,
        tuple(observations),
        tuple(summary for host in answers for summary in _parse_logs(design, host, answers[host])),
        tuple(change for host in answers for change in _parse_changes(design, host, answers[host])),
        (*gaps, *failures),
    )


def mask_examination(examination: Examination, secrets: Collection[str]) -> Examination:
    """Return an examination without the ``secrets``. Servers cannot remove them, because none knows them all."""
    mask = partial(mask_secrets, secrets=secrets)

    def mask_reading(reading: Reading) -> Reading:
        reason, separator, log_line = mask(reading.reason).partition("; its log says: ")
        warnings = {code: mask(text) for code, text in reading.warnings.items()}
        return replace(reading, reason=reason + separator + mask_values(extract_message(log_line)), warnings=warnings)

    def mask_suspect(suspect: Suspect) -> Suspect:
        return replace(suspect, summary=mask(suspect.summary), evidence=tuple(map(mask, suspect.evidence)))

    members = tuple((member, mask_reading(reading)) for member, reading in examination.status.members)
    observations = tuple(
        (member, inspection, replace(observation, suspects=tuple(map(mask_suspect, observation.suspects))))
        for member, inspection, observation in examination.observations
    )
    return Examination(
        replace(examination.status, members=members),
        examination.now_s,
        observations,
        tuple(replace(log, message=mask(log.message)) for log in examination.logs),
        tuple(replace(change, description=mask(change.description)) for change in examination.changes),
        tuple(map(mask, examination.gaps)),
    )


def _list_calls(
    design: Design, host: str, inspections: Mapping[Member, tuple[Inspection, ...]], now_s: float, onset_age_s: float
) -> dict[str, tuple[Call, float]]:
    """Return the collectors for a host, each with its timeout.

    The keys are "journal", "changes", "COMPONENT logs", and "COMPONENT INDEX" for each of a component's inspections.
    """
    members, period = design.members_on(host), {"now_s": now_s, "onset_age_s": onset_age_s}
    calls = {
        f"{member.component} {index}": (inspection.collect, inspection.timeout_s)
        for member in members
        for index, inspection in enumerate(inspections[member])
    }
    for member in members:
        if patterns := design.components[member.component].diagnostics.log_files(design.contexts[member]):
            options = {"patterns": patterns, **period}
            calls[f"{member.component} logs"] = Call(f"{_HELPERS}.recent_logs:survey_files", options), TIMEOUT_S
    calls["journal"] = Call(f"{_HELPERS}.recent_logs:survey_journal", period), TIMEOUT_S
    parts = [(member, part) for member in members for part in design.parts[member]]
    archives = {part.path for _, part in parts if isinstance(part, Archive)}
    scope = {
        "units": sorted({part.name for _, part in parts if isinstance(part, Unit) and _is_service_or_slice(part)}),
        "releases": {
            part.path: member.name for member, part in parts if isinstance(part, Link) and part.target in archives
        },
        "now_s": now_s,
        "max_age_s": onset_age_s + CHANGE_HORIZON_S,
    }
    return calls | {"changes": (Call(f"{_HELPERS}.recent_changes:collect", scope), TIMEOUT_S)}


def _is_service_or_slice(unit: Unit) -> bool:
    is_template_unit = "@." in unit.name
    return unit.name.endswith((".service", ".slice")) and not is_template_unit


def _map_names_to_components(design: Design, host: str) -> dict[str, str]:
    """Return the component of each of a host's members and units, by their names."""
    return {
        name: member.component
        for member in design.members_on(host)
        for name in (
            member.name,
            *units_of(design, member),
            *(part.name for part in design.parts[member] if isinstance(part, Unit)),
        )
    }


def _parse_logs(design: Design, host: str, answers: Data) -> Iterator[LogSummary]:
    components_by_name = _map_names_to_components(design, host)
    for key, answer in answers.items():
        if key != "journal" and not key.endswith(" logs"):
            continue
        for fields in answer["templates"]:
            component = components_by_name.get(fields["source"], "") if key == "journal" else key.split()[0]
            yield LogSummary(host, component, **fields | {"severity": Severity(fields["severity"])})


def _parse_changes(design: Design, host: str, answers: Data) -> Iterator[Change]:
    components_by_name = _map_names_to_components(design, host)
    for kind, age_s, subject, description in answers.get("changes", {}).get("changes", ()):
        yield Change(host, components_by_name.get(subject, ""), kind, age_s, description)

"""Collect the data for a diagnosis: request statistics, the state of the members, logs and recent changes.

The *onset* is the time at which requests began to fail or slow down. A *collector* is a function that gathers data on
a server. An *inspection* is a collector that a component defines for diagnoses, with a parser for its answer.
"""

import asyncio
import time
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import asdict, dataclass, replace
from functools import partial
from statistics import median

from holdfast.design.cluster_status import Status, with_traffic
from holdfast.design.design import Design
from holdfast.model.inspection import Inspection, Observation, Suspect
from holdfast.model.log_templates import Severity, extract_message, mask_secrets, mask_values
from holdfast.model.member import Member
from holdfast.model.parts import Archive, Link, Unit
from holdfast.model.probes import Call, Reading
from holdfast.model.terms import HttpTerms
from holdfast.model.traffic import Traffic, merge_buckets
from holdfast.model.traffic_analysis import assess_traffic
from holdfast.runner import agent
from holdfast.runner.agent import Data
from holdfast.runner.cluster import Cluster
from holdfast.runner.fleet import Fleet, run_on_hosts
from holdfast.runner.root_causes import units_of
from holdfast.wire.base import Wire

# How much of the access log is sampled for each time interval (bucket). A line has about 400 bytes.
STATUS_SAMPLE_BYTES, DIAGNOSIS_SAMPLE_BYTES = 12 * 1024, 48 * 1024
# Logs are read from this long before the onset, because a cause may be logged before any request is affected.
ONSET_MARGIN_S = 10.0
# If no request is affected, the onset is assumed to be this long ago.
DEFAULT_ONSET_AGE_S = 60.0
# How long before the onset a change is still of interest.
CHANGE_HORIZON_S = 900.0
TIMEOUT_S, CONNECT_TIMEOUT_S = 12.0, 3.0
_HTTPS_PORT = 443
# This is higher than the limit for health probes, because inspections mostly sleep between two samples.
_MAX_PARALLEL_COLLECTORS = 8
_HELPERS = "holdfast.runner.onhost"


@dataclass(frozen=True, slots=True)
class LogSummary:
    """A summary of similar log lines on one host; see `summarize` in `runner/onhost/recent_logs.py`.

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
    """A change on a host; ``kind`` is one of those in `runner/onhost/recent_changes.py`."""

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


async def fetch_status_with_traffic(cluster: Cluster) -> Status:
    """Return the cluster's status, including the statistics of recent requests.

    Health gates use `Cluster.status` instead, so that failing requests cannot block a repair.
    """
    async with cluster.open_fleet() as fleet:
        status = await cluster.status(fleet=fleet)
        traffic, _ = await _fetch_traffic(cluster.design, fleet, STATUS_SAMPLE_BYTES)
    return with_traffic(status, traffic)


async def examine(cluster: Cluster) -> Examination:
    """Take the measurements for a diagnosis. Hosts and collectors that do not answer are left out."""
    design = cluster.design
    async with cluster.open_fleet() as fleet:
        traffic, gaps = await _fetch_traffic(design, fleet, DIAGNOSIS_SAMPLE_BYTES)
        onset_age_s = (find_onset_age_s(traffic) or DEFAULT_ONSET_AGE_S) + ONSET_MARGIN_S
        now_s = traffic[0].at_s if traffic else time.time()
        inspections = design.hook_results(lambda engine: engine.diagnostics.inspections)
        calls = {host: _list_calls(design, host, inspections, now_s, onset_age_s) for host in fleet.wires}
        # Run the collectors first, then the health probes. In parallel, they would time out on a busy host, and would
        # measure each other's load.
        answers, failures = await _collect(fleet, calls)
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


async def _fetch_traffic(design: Design, fleet: Fleet, sample_bytes: int) -> tuple[tuple[Traffic, ...], list[str]]:
    """Return the traffic of each application that has visitors, and the logs that could not be read."""
    calls = design.hook_results(lambda engine: engine.diagnostics.traffic, sample_bytes)
    answers, gaps = await _collect(fleet, {member.host: {"requests": (calls[member], TIMEOUT_S)} for member in calls})
    logs = [answer["requests"] for answer in answers.values() if "counts" in answer.get("requests", ())]
    # Finding no requests proves nothing if a log is missing, because the requests may have gone to that host.
    if not any(log["counts"] for log in logs) and (gaps or not logs):
        return (), gaps
    now_s = median(log["now_s"] for log in logs)
    applications = {
        binding.server.component: design.contexts[binding.server].layer.name
        for binding in design.bindings
        if isinstance(binding.offer.terms, HttpTerms)
    }
    traffic = tuple(
        assess_traffic(name, now_s, merge_buckets(log["counts"].get(component, {}) for log in logs))
        for component, name in applications.items()
    )
    # If requests have stopped, there may be no visitors, or the site may be unreachable. Connect to find out.
    silent_applications = [application for application in traffic if application.has_dropped and not application.rate]
    vip = design.spec.edge.vip
    if silent_applications and vip and not design.spec.sites and not await _can_connect(vip):
        traffic = tuple(
            replace(application, is_unreachable=application in silent_applications) for application in traffic
        )
    return traffic, gaps


async def _can_connect(address: str) -> bool:
    try:
        _, writer = await asyncio.wait_for(asyncio.open_connection(address, _HTTPS_PORT), CONNECT_TIMEOUT_S)
    except OSError:
        return False
    writer.close()
    return True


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


async def _collect(
    fleet: Fleet, calls: Mapping[str, Mapping[str, tuple[Call, float]]]
) -> tuple[dict[str, Data], list[str]]:
    """Run collectors; return the answers of those that succeeded by host and key, and a phrase for each failure."""

    async def collect_on(host: str, wire: Wire) -> Data:
        probes = [
            {"key": key, "collect": asdict(call), "timeout_s": timeout_s}
            for key, (call, timeout_s) in calls.get(host, {}).items()
        ]
        return (
            await agent.ask(wire, "observe", {"probes": probes, "max_parallel": _MAX_PARALLEL_COLLECTORS})
            if probes
            else {}
        )

    answers, failures = await run_on_hosts(fleet, collect_on)
    gaps = [f"host {host} (no answer)" for host in fleet.unreachable if host in calls]
    gaps += [f"host {host} ({reason[-80:]})" for host, reason in failures.items()]
    for host, host_answers in answers.items():
        for key, answer in tuple(host_answers.items()):
            if len(answer) == 1 and answer.keys() & {"error", "exception", "exit_code"}:
                reason = answer.get("error") or answer.get("exception") or "timed out"
                gaps.append(f"{key.split()[0]} on {host} ({str(reason)[:60]})")
                del host_answers[key]
    return answers, gaps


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

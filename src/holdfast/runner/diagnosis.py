"""Diagnose an outage from log lines alone: its cause, its consequences, and what customers noticed."""

import re
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from fnmatch import fnmatchcase
from itertools import pairwise
from typing import NamedTuple

from holdfast.model.diagnosis import Diagnosis, Event, Rank, Symptom
from holdfast.model.grouping import group_by_key
from holdfast.model.log_templates import Severity, group_lines, mask_secrets, mask_urls, mask_values
from holdfast.model.logs import LogLine

# Events less than OUTAGE_GAP apart belong to one outage. An event that can be a cause, such as the failure of a
# machine or a process, begins a new outage after the shorter NEW_CAUSE_GAP, because causes are logged without delay.
OUTAGE_GAP, NEW_CAUSE_GAP = timedelta(seconds=60), timedelta(seconds=15)
# An unreachable host that logs nothing for this long is frozen; if it keeps logging, its network has failed.
FREEZE_THRESHOLD = timedelta(seconds=6)
MAX_NEW_ERRORS = 5
# The journal's first message after a boot, and its last one before a clean shutdown.
JOURNAL_STARTED, JOURNAL_STOPPED = "Journal started", "Journal stopped"
NETWORK_FAILED = "{host} kept running but could not reach the other hosts: its network failed"
WAS_FROZEN = "{host} was frozen for {seconds} s, then resumed"
LOST_POWER = "{host} went down without warning (power loss or kernel crash), and started again at {start_time}"
RESTARTED = "{host} was shut down cleanly, and started again at {start_time}"
SILENT = "{host} has been silent since then: it is off or unreachable"


@dataclass(frozen=True, slots=True)
class ReportedEvent:
    """An event, its rank as a possible cause, and the hosts that logged it."""

    rank: Rank
    event: Event
    reporters: frozenset[str]


class _Outage(NamedTuple):
    cause: ReportedEvent
    reports: list[ReportedEvent]


def diagnose(lines: Sequence[LogLine], symptoms: Iterable[Symptom], near_time: datetime) -> Diagnosis:
    """Diagnose the outage nearest to ``near_time``. If the lines show no outage, ``first_cause`` is None.

    The cause is the symptom with the lowest rank. A failed machine ranks before a failed process, and a failed
    process before one that has merely fallen silent.
    """
    outages = _group_outages(sorted(_match_symptoms(sorted(lines), symptoms), key=lambda report: report.event.at))
    if not outages:
        return Diagnosis(None, new_errors=_find_new_errors(lines, near_time))
    cause, reports = min(outages, key=lambda outage: abs(outage.cause.event.at - near_time))
    others = [report for report in reports if report is not cause and not _is_explained(report, cause)]
    return Diagnosis(
        first_cause=cause.event,
        other_failures=tuple(report.event for report in others if report.rank < Rank.SILENCE),
        consequences=tuple(
            report.event for report in others if report.rank >= Rank.SILENCE and report.rank is not Rank.NOTICED
        ),
        customer_effects=tuple(report.event for report in reports if report.rank is Rank.NOTICED),
        new_errors=_find_new_errors(lines, cause.event.at),
    )


def mask_diagnosis(diagnosis: Diagnosis, secrets: Collection[str]) -> Diagnosis:
    """Return a diagnosis without the ``secrets``, and with the values in its log lines masked."""

    def mask(event: Event) -> Event:
        texts = event.description, event.remedy, event.line
        description, remedy, line = (mask_secrets(text, secrets) for text in texts)
        return replace(event, description=description, remedy=remedy, line=mask_values(line))

    groups = diagnosis.other_failures, diagnosis.consequences, diagnosis.customer_effects, diagnosis.new_errors
    first_cause = mask(diagnosis.first_cause) if diagnosis.first_cause else None
    return Diagnosis(first_cause, *(tuple(map(mask, events)) for events in groups))


def _find_new_errors(lines: Iterable[LogLine], onset: datetime) -> tuple[Event, ...]:
    """Return the most severe kinds of error that first appear around ``onset``, even if they match no symptom."""
    start, end = onset - NEW_CAUSE_GAP, onset + OUTAGE_GAP
    # A template groups similar lines. Its times are sorted newest first, so times_s[-1] is its first occurrence.
    templates = group_lines(
        (line.at.timestamp(), f"{line.unit} on {line.host}", line.level, line.text)
        for line in lines
        if line.at <= end
    )
    events = []
    for template in sorted(templates, key=lambda template: (-template.severity, template.times_s[-1])):
        first_seen_at = datetime.fromtimestamp(template.times_s[-1], UTC)
        if template.severity > Severity.PLAIN and first_seen_at >= start:
            host, description = template.source.rpartition(" ")[2], f"{template.source}: {template.message}"
            events.append(Event(first_seen_at, host, description, remedy="", line="", count=len(template.times_s)))
    return tuple(sorted(events[:MAX_NEW_ERRORS]))


def _is_explained(report: ReportedEvent, cause: ReportedEvent) -> bool:
    """Return whether the cause of an outage explains an event, so that the event need not be listed.

    That is the case if the cause is a failed machine, and the event is about that machine or was logged only by it.
    """
    host = cause.event.host
    return cause.rank is Rank.MACHINE and (report.event.host == host or report.reporters <= {host})


def _group_outages(reports: list[ReportedEvent]) -> list[_Outage]:
    """Split events at long pauses, and return an outage for each group that contains a possible cause."""
    groups: list[list[ReportedEvent]] = []
    for burst in _split_bursts(reports):
        max_gap = NEW_CAUSE_GAP if any(report.rank <= Rank.SILENCE for report in burst) else OUTAGE_GAP
        if not groups or burst[0].event.at - groups[-1][-1].event.at > max_gap:
            groups.append([])
        groups[-1] += burst
    merged_groups = map(_merge_duplicates, groups)
    outages = (group for group in merged_groups if any(report.rank.can_start_outage for report in group))
    return [_Outage(_find_cause(outage), outage) for outage in outages]


def _split_bursts(reports: list[ReportedEvent]) -> Iterator[list[ReportedEvent]]:
    """Split events into bursts. A pause longer than `NEW_CAUSE_GAP` begins a new burst."""
    burst: list[ReportedEvent] = []
    for report in reports:
        if burst and report.event.at - burst[-1].event.at > NEW_CAUSE_GAP:
            yield burst
            burst = []
        burst.append(report)
    if burst:
        yield burst


def _merge_duplicates(reports: Iterable[ReportedEvent]) -> list[ReportedEvent]:
    """Return each event of an outage once, with its count and all hosts that logged it."""
    groups = group_by_key(((report.event.host, report.event.description), report) for report in reports)
    merged_reports = []
    for duplicates in groups.values():
        first, reporters = duplicates[0], frozenset(host for report in duplicates for host in report.reporters)
        merged_reports.append(ReportedEvent(first.rank, replace(first.event, count=len(duplicates)), reporters))
    return merged_reports


def _find_cause(reports: Iterable[ReportedEvent]) -> ReportedEvent:
    """Return the event that most likely began an outage.

    A host that is cut off reports all others as unreachable. Among events of equal rank, we therefore choose the one
    logged by the most other hosts.
    """
    causes = (report for report in reports if report.rank.can_start_outage)
    return min(
        causes, key=lambda report: (report.rank, -len(report.reporters - {report.event.host}), report.event.at)
    )


def _match_symptoms(lines: Sequence[LogLine], symptoms: Iterable[Symptom]) -> Iterator[ReportedEvent]:
    """Yield an event for each line that matches a symptom."""
    # Try the most informative symptom first.
    patterns = [
        (symptom, re.compile(symptom.pattern)) for symptom in sorted(symptoms, key=lambda symptom: symptom.rank)
    ]
    lines_by_host = group_by_key((line.host, line) for line in lines)
    for line in lines:
        for symptom, pattern in patterns:
            if not fnmatchcase(line.unit, symptom.unit or "*") or not (match := pattern.search(line.text)):
                continue
            captures = {name: mask_urls(text) for name, text in match.groupdict().items() if text}
            values = {"host": line.host, "unit": line.unit} | captures
            host, at, description = values["host"], line.at, symptom.description.format(**values)
            if symptom.reports_silent_host:
                at, description = _explain_host_silence(host, line.at, lines_by_host.get(host, ()))
            if description:
                event = Event(at, host, description, symptom.remedy.format(**values), line.text)
                yield ReportedEvent(symptom.rank, event, frozenset({line.host}))
            break


def _explain_host_silence(host: str, at: datetime, host_lines: Sequence[LogLine]) -> tuple[datetime, str]:
    """Return when and why a host became unreachable, from its own log lines; the text is "" if nothing failed."""
    if host_lines and host_lines[0].at >= at and host_lines[0].text.startswith(JOURNAL_STARTED):
        # This is the host's first start.
        return at, ""
    for previous_line, next_line in pairwise(host_lines):
        has_journal_started = next_line.at >= at and next_line.text.startswith(JOURNAL_STARTED)
        if has_journal_started and previous_line.at <= at + FREEZE_THRESHOLD:
            if previous_line.text.startswith(JOURNAL_STOPPED) and next_line.at - previous_line.at < FREEZE_THRESHOLD:
                # Only the journal was restarted, for new settings.
                return at, ""
            template = RESTARTED if previous_line.text.startswith(JOURNAL_STOPPED) else LOST_POWER
            return previous_line.at, template.format(host=host, start_time=f"{next_line.at:%H:%M:%S}")
        if previous_line.at <= at <= next_line.at and next_line.at - at > FREEZE_THRESHOLD:
            frozen_s = round((next_line.at - previous_line.at).total_seconds())
            return previous_line.at, WAS_FROZEN.format(host=host, seconds=frozen_s)
    if not host_lines or host_lines[-1].at <= at + FREEZE_THRESHOLD:
        silent_since = host_lines[-1].at if host_lines else at
        return silent_since, SILENT.format(host=host)
    return at, NETWORK_FAILED.format(host=host)

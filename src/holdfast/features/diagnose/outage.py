"""Find the leads of a past outage in log lines alone: its cause, its consequences, and what customers noticed."""

import re
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from fnmatch import fnmatchcase
from itertools import pairwise

from holdfast.common.grouping import group_by_key
from holdfast.core.contract.hooks.diagnosis import NEW_ERROR, Lead, Rank, Symptom, Verdict, rank_leads
from holdfast.core.contract.hooks.inspection import Stage
from holdfast.core.contract.hooks.log_templates import Severity, group_lines, mask_secrets, mask_urls, mask_values
from holdfast.core.contract.hooks.logs import LogLine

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
# The kind of lead for each rank. Lines of all other ranks are consequences, unless one is the cause.
_KINDS = {Rank.MACHINE: "failure", Rank.PROCESS: "failure", Rank.NOTICED: "noticed"}


def diagnose(lines: Sequence[LogLine], symptoms: Iterable[Symptom], near_time: datetime) -> Verdict:
    """Diagnose the outage nearest to ``near_time``. If the lines show no outage, the verdict has no cause.

    A failed machine outweighs a failed process, and that outweighs one that has merely fallen silent.
    """
    groups = _group_outages(sorted(_match_symptoms(sorted(lines), symptoms), key=lambda lead: lead.at))
    outages = [(causes[0], leads) for leads in groups if (causes := rank_leads(filter(_can_start_outage, leads)))]
    if not outages:
        return Verdict(None, _find_new_errors(lines, near_time))
    cause, leads = min(outages, key=lambda outage: abs(outage[0].at - near_time))
    others = (lead for lead in leads if lead is not cause and not _is_explained(lead, cause))
    return Verdict(cause, (*others, *_find_new_errors(lines, cause.at)))


def _can_start_outage(lead: Lead) -> bool:
    return lead.weight not in (Rank.FOLLOWS, Rank.NOTICED)


def mask_verdict(verdict: Verdict, secrets: Collection[str]) -> Verdict:
    """Return a verdict without the ``secrets``, and with the values in its log lines masked."""

    def mask(lead: Lead) -> Lead:
        summary, command = mask_secrets(lead.summary, secrets), mask_secrets(lead.next_command, secrets)
        evidence = tuple(mask_values(mask_secrets(line, secrets)) for line in lead.evidence)
        return replace(lead, summary=summary, next_command=command, evidence=evidence)

    return Verdict(verdict.cause and mask(verdict.cause), tuple(map(mask, verdict.others)))


def _find_new_errors(lines: Iterable[LogLine], onset: datetime) -> tuple[Lead, ...]:
    """Return the most severe kinds of error that first appear around ``onset``, even if they match no symptom."""
    start, end = onset - NEW_CAUSE_GAP, onset + OUTAGE_GAP
    # A template groups similar lines. Its times are sorted newest first, so times_s[-1] is its first occurrence.
    templates = group_lines(
        (line.at.timestamp(), f"{line.unit} on {line.host}", line.level, line.text)
        for line in lines
        if line.at <= end
    )
    leads = []
    for template in sorted(templates, key=lambda template: (-template.severity, template.times_s[-1])):
        first_seen_at = datetime.fromtimestamp(template.times_s[-1], UTC)
        if template.severity > Severity.PLAIN and first_seen_at >= start:
            host, description = template.source.rpartition(" ")[2], f"{template.source}: {template.message}"
            count = len(template.times_s)
            leads.append(Lead(NEW_ERROR, "log", Stage.HOST, (host,), description, at=first_seen_at, count=count))
    return tuple(sorted(leads[:MAX_NEW_ERRORS], key=lambda lead: (lead.at, lead.summary)))


def _is_explained(lead: Lead, cause: Lead) -> bool:
    """Return whether the cause of an outage explains a lead that customers did not see, so that it is not listed.

    That is the case if the cause is a failed machine, and the lead is about that machine or was logged only by it.
    """
    is_on_same_host = lead.hosts == cause.hosts or lead.reporters.issubset(cause.hosts)
    return cause.weight == Rank.MACHINE and is_on_same_host and lead.kind != "noticed"


def _group_outages(leads: list[Lead]) -> Iterator[list[Lead]]:
    """Split leads, which are in the order of time, at long pauses."""
    bursts: list[list[Lead]] = []
    for lead in leads:
        if not bursts or lead.at - bursts[-1][-1].at > NEW_CAUSE_GAP:
            bursts.append([])
        bursts[-1].append(lead)
    groups: list[list[Lead]] = []
    for burst in bursts:
        max_gap = NEW_CAUSE_GAP if any(lead.weight >= Rank.SILENCE for lead in burst) else OUTAGE_GAP
        if not groups or burst[0].at - groups[-1][-1].at > max_gap:
            groups.append([])
        groups[-1] += burst
    return map(_merge_duplicates, groups)


def _merge_duplicates(leads: Iterable[Lead]) -> list[Lead]:
    """Return each lead of an outage once, with its count and all hosts that logged it."""
    return [
        replace(group[0], count=len(group), reporters=frozenset(host for lead in group for host in lead.reporters))
        for group in group_by_key(((lead.hosts, lead.summary), lead) for lead in leads).values()
    ]


def _match_symptoms(lines: Sequence[LogLine], symptoms: Iterable[Symptom]) -> Iterator[Lead]:
    """Yield a lead for each line that matches a symptom."""
    # Try the most informative symptom first.
    patterns = [
        (symptom, re.compile(symptom.pattern)) for symptom in sorted(symptoms, key=lambda symptom: -symptom.rank)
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
                kind, remedy = _KINDS.get(symptom.rank, "consequence"), symptom.remedy.format(**values)
                lead = Lead(symptom.rank, kind, Stage.HOST, (host,), description, (line.text,), remedy)
                yield replace(lead, at=at, reporters=frozenset({line.host}))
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

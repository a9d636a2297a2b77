"""Render a diagnosis on one screen: of a current problem with its measurements, or of a past outage in order of time.

A *lead* is a finding that may explain the problem.
"""

from collections.abc import Iterator, Sequence
from datetime import datetime
from textwrap import shorten

from rich.text import Text

from holdfast.cli.page import BLANK, Line, as_page, columns, make_line, remedy_line
from holdfast.common.grouping import group_by_key
from holdfast.common.text import clean, counted, format_list, unique
from holdfast.core.contract.hooks.diagnosis import SICK_SERVICE, Lead, Verdict
from holdfast.core.contract.hooks.inspection import Stage, StatementTotals
from holdfast.core.contract.hooks.limits import list_limits
from holdfast.core.contract.member import Member
from holdfast.core.status.examination import Examination
from holdfast.core.status.judgement import HEALTHY
from holdfast.core.status.output import format_past_time, headline, mode_lines, traffic_lines
from holdfast.core.status.status import Status

WIDTH = 120
# The widths that are reserved for a line's indentation, and for the column of component names.
_INDENT_WIDTH, _NAME_COLUMN_WIDTH = 6, 14
# The sections below the cause. Each has a title, the kinds of leads that it lists, and a maximum number of leads.
_SECTIONS = (
    ("Other findings", ("member", "measurement", "surge"), 5),
    ("New or more frequent in the logs", ("log",), 4),
    ("Changes", ("change",), 2),
)
_OUTAGE_SECTIONS = {
    "failure": "What else went wrong",
    "consequence": "What followed",
    "log": "New errors in the logs",
    "noticed": "What customers noticed",
}
MAX_EVIDENCE_LENGTH = 200
MAX_WARNINGS, MAX_LIMITS, MAX_STATEMENTS = 2, 5, 3
_MAX_EVIDENCE_ITEMS = 3
# This many leads at the top of a section are shown in more detail than the others.
_DETAILED_LEADS = 2


@as_page
def examination_lines(status: Status, examination: Examination, verdict: Verdict) -> Iterator[Line]:
    """Render the diagnosis. Text that came from servers is stripped of control characters, and shortened."""
    has_trouble = any(application.shared_troubles for application in status.traffic)
    yield headline(status)
    yield from traffic_lines(status.traffic, with_details=True)
    yield from mode_lines(status)
    if verdict.cause:
        yield from _cause_lines(verdict.cause, has_trouble, examination.now_s)
    elif has_trouble or status.health != HEALTHY:
        yield make_line(("No cause was found", "bold"))
        yield remedy_line("troubleshooting, step by step: holdfast runbook")
    elif any(application.has_dropped for application in status.traffic) and not any(mode_lines(status)):
        yield make_line(("Far fewer requests are answered than before", "bold"))
        yield remedy_line("if that is unexpected, check DNS, the certificate and the firewall: holdfast runbook")
    else:
        title = "Nothing is failing, but see the findings below" if verdict.others else "No problem was found"
        yield make_line((title, "bold"), ". For a past outage: holdfast diagnose --at TIME")
    if not verdict.cause:
        yield make_line((_describe_scope(examination), "dim"), indent=2, hang=2)
    if release := verdict.release:
        moment = format_past_time(examination.now_s, release.age_s or 0)
        yield make_line(("Before the trouble", "bold"), f", at {moment}: {clean(release.summary)}", hang=2)
        yield remedy_line(f"if it is to blame: {release.next_command}")
    for title, kinds, limit in _SECTIONS:
        yield from _section_lines(title, verdict.of_kind(*kinds), limit, examination.now_s)
    hosts_by_warning = group_by_key(
        ((member.component, clean(text)), member.host)
        for member, reading in status.members
        for text in reading.warnings.values()
        if not (verdict.cause and text in verdict.cause.summary)
    )
    warnings = [f"{name} on {format_list(hosts)}: {text}" for (name, text), hosts in hosts_by_warning.items()]
    for warning in warnings[:MAX_WARNINGS]:
        yield make_line(("! ", "yellow"), _truncate(warning), hang=2)
    if hidden_count := len(warnings[MAX_WARNINGS:]):
        yield make_line(("! ", "yellow"), f"{counted(hidden_count, 'more warning')}: holdfast status")
    if examination.gaps:
        yield make_line(("Not measured: ", "bold"), _truncate(format_list(examination.gaps, limit=3)), hang=2)
    yield from _measurement_lines(examination, verdict)
    yield from _statement_lines(examination, verdict)
    limits = list_limits((member.host, reading.facts) for member, reading in status.members)
    # List the resource limits that are closest to being reached. While requests are failing or slow, the screen has
    # no space for this list; a limit that is almost reached still appears as a warning.
    if limits and not has_trouble:
        yield make_line(("Resources closest to their limits", "bold"))
        yield from (make_line(clean(limit.describe()), indent=2) for limit in limits[:MAX_LIMITS])


def _describe_scope(examination: Examination) -> str:
    """Say what was examined, and what cannot be: a finding of nothing is worth only as much as the search."""
    applications = [application.application for application in examination.traffic if application.rate]
    requests = f"the recent requests of {format_list(applications)}" if applications else "no requests, as none came"
    inspected = unique(member.component for member, _, _ in examination.observations)
    log_hosts = counted(len({member.host for member, _ in examination.members}), "host")
    return (
        f"Examined: {requests}; the health of {counted(len(examination.members), 'member')}; the load of "
        f"{format_list(inspected) or 'nothing'}; the logs and changes of {log_hosts}. "
        "Not examined: what pages show, public DNS, and the way from visitors to the cluster."
    )


def list_top_statements(examination: Examination) -> list[tuple[Member, StatementTotals]]:
    """Return the statements of all database servers, the one with the most total time first."""
    statements = [(member, totals) for member, _, found in examination.observations for totals in found.statements]
    return sorted(statements, key=lambda statement: -statement[1].total_s)


def _statement_lines(examination: Examination, verdict: Verdict) -> Iterator[Line]:
    """Yield the top statements, unless the cause is known to lie elsewhere."""
    statements = [each for each in list_top_statements(examination) if each[0].component in verdict.components]
    if statements and not (verdict.cause and verdict.cause.stage is not Stage.DATABASE):
        yield make_line(("Statements with the most total time", "bold"), (" (more with -o json)", "dim"))
        for member, totals in statements[:MAX_STATEMENTS]:
            text = f"{totals.total_s:.1f} s in {totals.calls} calls on {member.host}: {totals.text}"
            yield make_line(_truncate(text), indent=2)


def _cause_lines(cause: Lead, has_trouble: bool, now_s: float) -> Iterator[Line]:
    # A lead is weak if it ranks below the finding that a service is unhealthy.
    is_evidence_weak = cause.weight < SICK_SERVICE
    if not has_trouble:
        title, note = "Main problem", ""
    elif cause.kind == "change":
        title, note = "Possible cause", " (a recent change; there is no proof that it caused the problem)"
    elif cause.kind == "log":
        title, note = "Best lead", " (a log line that is new or more frequent; it may be the cause or a symptom)"
    elif is_evidence_weak:
        title, note = "Possible cause", " (the evidence is weak: this may be a symptom rather than the cause)"
    else:
        title, note = "Most likely cause", ""
    yield make_line((title, "bold"), (note, "dim"))
    yield make_line(_truncate(_describe_lead(cause, now_s), lines=3), indent=2, hang=2)
    if cause.kind != "log":
        for evidence in cause.evidence[:_MAX_EVIDENCE_ITEMS]:
            yield make_line(_truncate(evidence, lines=2), indent=4, hang=2)
    if cause.next_command:
        yield remedy_line(cause.next_command)


def _section_lines(title: str, leads: Sequence[Lead], limit: int, now_s: float) -> Iterator[Line]:
    if not leads:
        return
    hidden_count = len(leads[limit:])
    yield make_line((title, "bold"), (f" ({hidden_count} more with -o json)" if hidden_count else "", "dim"))
    for index, lead in enumerate(leads[:limit]):
        is_detailed = index < _DETAILED_LEADS
        text = _describe_lead(lead, now_s)
        if is_detailed and lead.kind == "measurement" and lead.evidence:
            text += f"; {lead.evidence[0]}"
        yield make_line(_truncate(text, lines=2 if is_detailed else 1), indent=2, hang=2)


def _describe_lead(lead: Lead, now_s: float) -> str:
    hosts = format_list(sorted(lead.hosts), limit=4)
    if lead.kind == "log":
        return f"{format_past_time(now_s, lead.age_s or 0)} {lead.evidence[0]} on {hosts}: {lead.summary}"
    if lead.kind == "change":
        return f"{format_past_time(now_s, lead.age_s or 0)} on {hosts}: {lead.summary}"
    # The summary is about the first host only.
    other_hosts = lead.hosts[1:]
    return lead.summary + (f" (similar on {format_list(other_hosts, limit=4)})" if other_hosts else "")


def _measurement_lines(examination: Examination, verdict: Verdict) -> Iterator[Line]:
    """Yield a line of measurements for each component that the affected requests pass through, in that order."""
    figures = group_by_key(
        ((stage, member.component), f"{member.host}: {', '.join(observation.figures)}")
        for member, stage, observation in examination.observations
        if observation.figures and member.component in verdict.components
    )
    if figures:
        yield make_line(("Along the path of a request", "bold"))
    rows = []
    for (_stage, component), texts in sorted(figures.items()):
        summary = shorten(clean("; ".join(texts)), WIDTH - _NAME_COLUMN_WIDTH, placeholder=" …")
        rows.append((Text(component), Text(summary, "dim")))
    yield from columns(rows, indent=2)


def _truncate(text: str, lines: int = 1) -> str:
    """Remove control characters from a text, and truncate it to about ``lines`` lines of the screen."""
    cleaned, max_length = clean(text), lines * (WIDTH - _INDENT_WIDTH)
    return cleaned if len(cleaned) <= max_length else f"{cleaned[: max_length - 1]}…"


@as_page
def outage_lines(verdict: Verdict, since: datetime, until: datetime) -> Iterator[Line]:
    """Render a past outage: the first event and its evidence, later events, the effect on customers, and remedies."""
    if cause := verdict.cause:
        yield from _event_lines("What happened first", (cause,))
        yield from (make_line((clean(cause.evidence[0])[:MAX_EVIDENCE_LENGTH], "dim"), indent=2), BLANK)
    else:
        span = f"between {since.astimezone():%Y-%m-%d %H:%M} and {until.astimezone():%H:%M}"
        yield make_line(f"the logs {span} show no failure of a machine or a service")
    for kind, title in _OUTAGE_SECTIONS.items():
        if leads := verdict.of_kind(kind):
            yield from (*_event_lines(title, leads), BLANK)
    if not cause:
        yield make_line("→ use --at to examine another time")
        return
    remedies = unique(lead.next_command for lead in (cause, *verdict.of_kind("failure")) if lead.next_command)
    yield make_line(("What to do", "bold"))
    yield make_line(
        "  nothing, if the cluster is healthy again", ". If the outage happens again:" if remedies else ""
    )
    yield from map(remedy_line, remedies)


def _event_lines(title: str, leads: Sequence[Lead]) -> Iterator[Line]:
    yield make_line((title, "bold"))
    for lead in leads:
        description = clean(lead.summary) + (f" ({lead.count} times)" if lead.count > 1 else "")
        time_text = f"  {lead.at.astimezone():%H:%M:%S}  "
        yield make_line((time_text, "dim"), description, hang=len(time_text))

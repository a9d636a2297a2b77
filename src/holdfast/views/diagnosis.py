"""Render the diagnosis of an outage: its cause, consequences and remedies."""

from collections.abc import Iterator, Sequence
from datetime import datetime

from holdfast.design.cluster_status import Status
from holdfast.model.diagnosis import Diagnosis, Event
from holdfast.views.page import BLANK, Line, Page, make_line
from holdfast.views.status import problem_report
from holdfast.views.text import clean

EVIDENCE_LENGTH = 200
# One of the next three lines opens the section "What to do".
NO_ACTION_NEEDED = "  nothing: the cluster healed itself"
SEE_ABOVE = "  first fix the current problems, as described above"
IF_IT_RECURS = "  nothing, if the cluster is healthy again. If the outage happens again:"
NO_FAILED_REQUESTS = "  the logs of that time show no failed request"


def current_problem_lines(status: Status) -> Page:
    """Render the cluster's current problems, with their causes and remedies."""
    healthy_lines = (
        make_line("  nothing: every member is healthy"),
        make_line("  → if the site still fails: holdfast runbook"),
    )
    return Page(
        (
            make_line(("What is wrong now", "bold")),
            *(problem_report(status) or healthy_lines),
            *_warning_lines(status),
        )
    )


def _warning_lines(status: Status) -> Iterator[Line]:
    warnings = dict.fromkeys(clean(reading.warning) for _, reading in status.members if reading.warning)
    return (make_line(("  ! ", "yellow"), warning, hang=4) for warning in warnings)


def diagnosis_lines(diagnosis: Diagnosis, since: datetime, until: datetime, is_healthy: bool = True) -> Page:
    """Render an outage: the first event and its evidence, later events, the effect on customers, and remedies.

    ``is_healthy`` means that the cluster has no current problem.
    """
    if not diagnosis.first_cause:
        span = f"between {since.astimezone():%Y-%m-%d %H:%M} and {until.astimezone():%H:%M}"
        return Page((make_line(f"the logs {span} show no outage"), make_line("→ use --at to examine another time")))
    sections = [
        _section_lines("What happened first", (diagnosis.first_cause,)),
        _section_lines("What else went wrong", diagnosis.other_failures),
        _section_lines("What followed", diagnosis.consequences),
        _section_lines("What customers noticed", diagnosis.customer_effects)
        or [make_line(("What customers noticed", "bold")), make_line(NO_FAILED_REQUESTS)],
    ]
    remedies = dict.fromkeys(
        event.remedy for event in (diagnosis.first_cause, *diagnosis.other_failures) if event.remedy
    )
    lines = [line for section in sections if section for line in (*section, BLANK)]
    evidence = make_line("  ", (clean(diagnosis.first_cause.line)[:EVIDENCE_LENGTH], "dim"), hang=2)
    actions = [make_line(f"→ {remedy}", indent=2, hang=2) for remedy in remedies]
    introduction = SEE_ABOVE
    if is_healthy:
        introduction = IF_IT_RECURS if actions else NO_ACTION_NEEDED
    return Page(
        (*lines[:2], evidence, *lines[2:], make_line(("What to do", "bold")), make_line(introduction), *actions)
    )


def _section_lines(title: str, events: Sequence[Event]) -> list[Line]:
    """Return a title and a line for each event, or no lines if there are no events."""
    lines = [make_line((title, "bold"))] if events else []
    for event in events:
        description = clean(event.description) + (f" ({event.count} times)" if event.count > 1 else "")
        lines.append(make_line((f"  {event.at.astimezone():%H:%M:%S}  ", "dim"), description, hang=12))
    return lines

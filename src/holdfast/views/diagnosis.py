"""Render the diagnosis of an outage: its cause, consequences and remedies."""

from collections.abc import Iterator, Sequence
from datetime import datetime

from holdfast.model.diagnosis import Diagnosis, Event
from holdfast.views.page import BLANK, Line, as_page, make_line, remedy_line
from holdfast.views.text import clean, unique

MAX_EVIDENCE_LENGTH = 200


@as_page
def diagnosis_lines(diagnosis: Diagnosis, since: datetime, until: datetime) -> Iterator[Line]:
    """Render an outage: the first event and its evidence, later events, the effect on customers, and remedies."""
    if not diagnosis.first_cause:
        span = f"between {since.astimezone():%Y-%m-%d %H:%M} and {until.astimezone():%H:%M}"
        yield make_line(f"the logs {span} show no failure of a machine or a service")
        yield from _section_lines("New errors in the logs", diagnosis.new_errors)
        yield make_line("→ use --at to examine another time")
        return
    evidence = clean(diagnosis.first_cause.line)[:MAX_EVIDENCE_LENGTH]
    yield from _section_lines("What happened first", (diagnosis.first_cause,), evidence)
    yield from _section_lines("What else went wrong", diagnosis.other_failures)
    yield from _section_lines("What followed", diagnosis.consequences)
    yield from _section_lines("New errors in the logs", diagnosis.new_errors)
    yield from _section_lines("What customers noticed", diagnosis.customer_effects)
    remedies = unique(event.remedy for event in (diagnosis.first_cause, *diagnosis.other_failures) if event.remedy)
    yield make_line(("What to do", "bold"))
    if remedies:
        yield make_line("  nothing, if the cluster is healthy again. If the outage happens again:")
    else:
        yield make_line("  nothing, if the cluster is healthy again")
    yield from map(remedy_line, remedies)


def _section_lines(title: str, events: Sequence[Event], note: str = "") -> Iterator[Line]:
    """Yield a title, a line for each event, and the note. An empty section is omitted."""
    if not events and not note:
        return
    yield make_line((title, "bold"))
    for event in events:
        description = clean(event.description) + (f" ({event.count} times)" if event.count > 1 else "")
        time_text = f"  {event.at.astimezone():%H:%M:%S}  "
        yield make_line((time_text, "dim"), description, hang=len(time_text))
    if note:
        yield make_line((note, "dim"), indent=2)
    yield BLANK

"""Render the diagnosis of an outage: its cause, consequences and remedies."""

from collections.abc import Iterable, Iterator
from datetime import datetime

from holdfast.design.cluster_status import Status
from holdfast.model.diagnosis import Diagnosis, Event
from holdfast.views.page import BLANK, Line, Page, say
from holdfast.views.status import what_is_wrong
from holdfast.views.text import clean

EVIDENCE_LENGTH = 200
NOTHING, SEE_ABOVE = "  nothing: the cluster healed itself", "  first mend what is wrong now, as described above"
IF_AGAIN = "  nothing, if the cluster is healthy again; should it recur:"
NO_ERRORS = "  the logs of that time show no failed request"


def present_lines(status: Status) -> Page:
    """Render the cluster's current problems, with their causes and remedies."""
    all_healthy = (
        say("  nothing: every member is well"),
        say("  → if the site fails all the same: holdfast runbook"),
    )
    return Page((say(("What is wrong now", "bold")), *(what_is_wrong(status) or all_healthy), *_warnings(status)))


def _warnings(status: Status) -> Iterator[Line]:
    warnings = dict.fromkeys(clean(reading.warning) for _, reading in status.members if reading.warning)
    return (say(("  ! ", "yellow"), warning, hang=4) for warning in warnings)


def diagnosis_lines(diagnosis: Diagnosis, since: datetime, until: datetime, healed: bool = True) -> Page:
    """Render an outage: the first event and its evidence, later events, the effect on customers, and remedies.

    ``healed`` means that the cluster has no current problem.
    """
    if not diagnosis.first:
        span = f"between {since.astimezone():%Y-%m-%d %H:%M} and {until.astimezone():%H:%M}"
        return Page((say(f"the logs {span} show no outage"), say("→ --at looks at another time")))
    parts = [
        _part("What happened first", (diagnosis.first,)),
        _part("What else went wrong", diagnosis.others),
        _part("What followed", diagnosis.followed),
        _part("What customers noticed", diagnosis.noticed)
        or (say(("What customers noticed", "bold")), say(NO_ERRORS)),
    ]
    remedies = dict.fromkeys(event.remedy for event in (diagnosis.first, *diagnosis.others) if event.remedy)
    lines = [line for part in parts if part for line in (*part, BLANK)]
    evidence = say("  ", (clean(diagnosis.first.line)[:EVIDENCE_LENGTH], "dim"), hang=2)
    actions = [say(f"→ {remedy}", indent=2, hang=2) for remedy in remedies]
    lead = SEE_ABOVE if not healed else IF_AGAIN if actions else NOTHING
    return Page((*lines[:2], evidence, *lines[2:], say(("What to do", "bold")), say(lead), *actions))


def _part(title: str, events: Iterable[Event]) -> tuple[Line, ...]:
    lines = tuple(_lines(events))
    return (say((title, "bold")), *lines) if lines else ()


def _lines(events: Iterable[Event]) -> Iterator[Line]:
    for event in events:
        repeats = f" ({event.times} times)" if event.times > 1 else ""
        yield say((f"  {event.at.astimezone():%H:%M:%S}  ", "dim"), f"{clean(event.what)}{repeats}", hang=12)

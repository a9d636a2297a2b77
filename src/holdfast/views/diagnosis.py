"""An outage, told in the order in which a person wants to know it."""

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
    """Return what is wrong at this moment, with its cause and what helps."""
    well = (say("  nothing: every member is well"), say("  → if the site fails all the same: holdfast runbook"))
    return Page((say(("What is wrong now", "bold")), *(what_is_wrong(status) or well), *_warnings(status)))


def _warnings(status: Status) -> Iterator[Line]:
    warnings = dict.fromkeys(clean(reading.warning) for _, reading in status.members if reading.warning)
    return (say(("  ! ", "yellow"), each, hang=4) for each in warnings)


def diagnosis_lines(found: Diagnosis, since: datetime, until: datetime, healed: bool = True) -> Page:
    """Return what happened first with its evidence, what followed, what customers noticed, and what to do.

    ``healed``: nothing is wrong any more.
    """
    if not found.first:
        span = f"between {since.astimezone():%Y-%m-%d %H:%M} and {until.astimezone():%H:%M}"
        return Page((say(f"the logs {span} show no outage"), say("→ --at looks at another time")))
    parts = [
        _part("What happened first", (found.first,)),
        _part("What else went wrong", found.others),
        _part("What followed", found.followed),
        _part("What customers noticed", found.noticed) or (say(("What customers noticed", "bold")), say(NO_ERRORS)),
    ]
    remedies = dict.fromkeys(each.remedy for each in (found.first, *found.others) if each.remedy)
    lines = [line for part in parts if part for line in (*part, BLANK)]
    evidence = say("  ", (clean(found.first.line)[:EVIDENCE_LENGTH], "dim"), hang=2)
    todo = [say(f"→ {each}", indent=2, hang=2) for each in remedies]
    lead = SEE_ABOVE if not healed else IF_AGAIN if todo else NOTHING
    return Page((*lines[:2], evidence, *lines[2:], say(("What to do", "bold")), say(lead), *todo))


def _part(title: str, events: Iterable[Event]) -> tuple[Line, ...]:
    lines = tuple(_lines(events))
    return (say((title, "bold")), *lines) if lines else ()


def _lines(events: Iterable[Event]) -> Iterator[Line]:
    for each in events:
        often = f" ({each.times} times)" if each.times > 1 else ""
        yield say((f"  {each.at.astimezone():%H:%M:%S}  ", "dim"), f"{clean(each.what)}{often}", hang=12)

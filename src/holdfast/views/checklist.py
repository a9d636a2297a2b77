"""Render the checklist for going live (`go_live.py`) for the terminal."""

from collections.abc import Iterator

from holdfast.model.finding import Finding, Severity
from holdfast.model.probes import State
from holdfast.views.findings import finding_lines
from holdfast.views.go_live import Checklist, Item, Outcome, Result
from holdfast.views.page import BLANK, Line, Page, make_line
from holdfast.views.symbols import SEVERITIES, STATES, StyledSymbol

_SYMBOLS = {
    Result.OK: STATES[State.OK],
    Result.SKIPPED: StyledSymbol("·", "dim"),
    Result.MANUAL: SEVERITIES[Severity.LOW],
    Result.UNKNOWN: STATES[State.UNKNOWN],
    Result.OPEN: SEVERITIES[Severity.HIGH],
}


def checklist_lines(outcomes: Checklist) -> Page:
    """Render the items with their remaining work, followed by a count of each result."""
    results = [outcome.result for _, outcome in outcomes]
    tally = ", ".join(f"{results.count(result)} {result}" for result in reversed(Result) if result in results)
    return Page((*(line for entry in outcomes for line in _item_lines(*entry)), BLANK, make_line((tally, "bold"))))


def _item_lines(item: Item, outcome: Outcome) -> Iterator[Line]:
    remedy = item.remedy if outcome.result in (Result.OPEN, Result.MANUAL) else ""
    finding = Finding(item.goal, item.name, remedy, evidence=outcome.reason)
    return finding_lines(finding, outcome.result, _SYMBOLS[outcome.result])

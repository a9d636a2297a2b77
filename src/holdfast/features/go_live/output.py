"""Render the checklist for going live (`checklist.py`) for the terminal."""

from collections import Counter
from collections.abc import Iterator

from holdfast.cli.findings import finding_lines
from holdfast.cli.page import BLANK, Line, as_page, make_line
from holdfast.cli.symbols import SEVERITY_SYMBOLS, STATE_SYMBOLS, StyledSymbol
from holdfast.common.finding import Finding, Severity
from holdfast.core.contract.probes import State
from holdfast.features.go_live.checklist import Checklist, Result

_SYMBOLS = {
    Result.OK: STATE_SYMBOLS[State.OK],
    Result.SKIPPED: StyledSymbol("·", "dim"),
    Result.MANUAL: SEVERITY_SYMBOLS[Severity.LOW],
    Result.UNKNOWN: STATE_SYMBOLS[State.UNKNOWN],
    Result.OPEN: SEVERITY_SYMBOLS[Severity.HIGH],
}


@as_page
def checklist_lines(outcomes: Checklist) -> Iterator[Line]:
    """Render each item with its result, and unfinished items with their remedy. The last line counts the results."""
    for item, outcome in outcomes:
        remedy = item.remedy if outcome.result in (Result.OPEN, Result.MANUAL) else ""
        finding = Finding(item.goal, item.name, remedy, evidence=outcome.reason)
        yield from finding_lines(finding, outcome.result, _SYMBOLS[outcome.result])
    counts = Counter(outcome.result for _, outcome in outcomes)
    summary = ", ".join(f"{counts[result]} {result}" for result in reversed(Result) if counts[result])
    yield BLANK
    yield make_line((summary, "bold"))

"""Render findings. Every check uses `finding_lines`, so that all findings look alike."""

from collections.abc import Iterator, Sequence

from holdfast.cli.page import BLANK, Line, as_page, make_line, remedy_line
from holdfast.cli.symbols import SEVERITY_SYMBOLS, StyledSymbol
from holdfast.common.finding import Finding
from holdfast.common.text import clean, counted, format_list


def finding_lines(finding: Finding, label: str = "", styled_symbol: StyledSymbol | None = None) -> Iterator[Line]:
    """Yield a finding's location and problem, then its evidence and its remedy if it has them.

    ``label`` is printed after the symbol. ``styled_symbol`` replaces the symbol and colour of the finding's severity.
    """
    styled_symbol = styled_symbol or SEVERITY_SYMBOLS[finding.severity]
    marker = (f"{styled_symbol.symbol} {label}".rstrip(), styled_symbol.style)
    location = (clean(finding.location) or format_list(finding.hosts), "bold")
    yield make_line(marker, " ", location, f": {clean(finding.message)}", hang=2)
    if finding.evidence:
        yield make_line((clean(finding.evidence), "dim"), indent=2)
    if finding.remedy:
        yield remedy_line(finding.remedy)


@as_page
def findings_lines(findings: Sequence[Finding]) -> Iterator[Line]:
    """Render the weaknesses of a design, followed by their number."""
    for finding in findings:
        yield from finding_lines(finding)
    if findings:
        yield from (BLANK, make_line((counted(len(findings), "finding"), "bold")))
    else:
        yield make_line(("● no weakness found in this design", "green"))

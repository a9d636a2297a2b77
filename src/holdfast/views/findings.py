"""Render findings. Every check uses `finding_lines`, so that they all look alike."""

from collections.abc import Iterable, Iterator

from rich.console import RenderableType

from holdfast.model.finding import Finding
from holdfast.views.page import BLANK, Line, Page, make_line
from holdfast.views.symbols import SEVERITIES, StyledSymbol
from holdfast.views.text import clean, counted, format_list


def finding_lines(finding: Finding, label: str = "", styled_symbol: StyledSymbol | None = None) -> Iterator[Line]:
    """Yield a finding's location and problem, then its evidence and its remedy if it has them.

    ``label`` is printed after the symbol. ``styled_symbol`` replaces the symbol and colour of the finding's severity.
    """
    styled_symbol = styled_symbol or SEVERITIES[finding.severity]
    marker = (f"{styled_symbol.symbol} {label}".rstrip(), styled_symbol.style)
    location = (clean(finding.location) or format_list(finding.hosts), "bold")
    yield make_line(marker, " ", location, f": {clean(finding.message)}", hang=2)
    if finding.evidence:
        yield make_line((clean(finding.evidence), "dim"), indent=2)
    if finding.remedy:
        yield make_line((f"→ {clean(finding.remedy)}", "cyan"), indent=2, hang=2)


def findings_lines(findings: Iterable[Finding]) -> RenderableType:
    """Return the weaknesses of a design, followed by their number."""
    all_findings = tuple(findings)
    if not all_findings:
        return Page((make_line(("● no weakness found in this design", "green")),))
    lines = [line for finding in all_findings for line in finding_lines(finding)]
    return Page((*lines, BLANK, make_line((counted(len(all_findings), "finding"), "bold"))))

"""Render a security audit for the terminal, and as a report in Markdown or HTML."""

from collections import Counter
from collections.abc import Iterator, Sequence

from holdfast.cli.documents.html import banner, html_document, markdown_to_html
from holdfast.cli.documents.markdown import bullets, escape_markdown, table
from holdfast.cli.findings import finding_lines
from holdfast.cli.page import BLANK, Line, as_page, make_line
from holdfast.cli.symbols import SEVERITY_SYMBOLS, StyledSymbol
from holdfast.common.text import capitalize_first, clean, counted, format_list
from holdfast.common.verdict import Verdict
from holdfast.features.audit.types import Audit

CLEAN_SYMBOL, UNKNOWN_SYMBOL = StyledSymbol("●", "bold green"), StyledSymbol("?", "magenta")
# The HTML page reuses the style sheet of the drill report, so each severity is mapped to the drill verdict that has
# the right symbol and colour.
_SEVERITY_VERDICTS = {
    "critical": Verdict.BROKEN,
    "high": Verdict.BROKEN,
    "medium": Verdict.UNKNOWN,
    "low": Verdict.KEPT,
}
SEVERITY_MEANINGS = (
    ("critical", "it is known to be exploited: fix it today"),
    ("high", "an outsider, or any compromised service on a server, can exploit it: fix it this week"),
    ("medium", "it makes an attack easier"),
    ("low", "informational; it cannot be exploited on its own"),
)


def headline(audit: Audit) -> str:
    """Return a one-line summary: the number of findings by severity, and of incomplete checks."""
    counts = Counter(finding.severity for finding in audit.findings)
    breakdown = ", ".join(f"{counts[severity]} {severity.label}" for severity in sorted(counts, reverse=True))
    summary = f"{counted(len(audit.findings), 'finding')} ({breakdown})" if audit.findings else "nothing was found"
    if audit.incomplete_checks:
        summary += f"; {counted(len(audit.incomplete_checks), 'check')} could not be completed"
    return summary


@as_page
def audit_lines(audit: Audit) -> Iterator[Line]:
    """Render an audit for the terminal, with the most severe findings first."""
    marker = UNKNOWN_SYMBOL if audit.incomplete_checks else CLEAN_SYMBOL
    if audit.findings:
        marker = SEVERITY_SYMBOLS[audit.findings[0].severity]
    yield make_line((f"{marker.symbol} {audit.cluster}", marker.style), f": {headline(audit)}")
    yield BLANK
    new_findings = set(audit.new_findings)
    for finding in audit.findings:
        label = f"{finding.severity.label} new" if finding in new_findings else finding.severity.label
        yield from finding_lines(finding, label)
    for incomplete_check in audit.incomplete_checks:
        prefix = f"{format_list(incomplete_check.hosts)}: " if incomplete_check.hosts else ""
        yield make_line(UNKNOWN_SYMBOL, f" {prefix}{clean(incomplete_check.reason)}", hang=2)
    if audit.previous_audit_at:
        counts = f"{len(audit.new_findings)} new, {len(audit.resolved_findings)} gone"
        yield BLANK
        yield make_line(f"since the audit of {format_minute(audit.previous_audit_at)}: {counts}")
        for finding in audit.resolved_findings:
            yield make_line(("gone: ", "green"), f"{format_list(finding.hosts)}: {clean(finding.message)}", indent=2)
    yield BLANK
    for check in audit.checks:
        yield make_line((f"{check.name}: {clean(check.scope)}", "dim"))


def format_minute(timestamp: str) -> str:
    """Format an ISO timestamp as date, hour and minute."""
    return clean(timestamp)[: len("YYYY-MM-DDTHH:MM")].replace("T", " ")


def audit_markdown(audit: Audit) -> str:
    """Return the report as Markdown. Text that came from servers is escaped."""
    return "\n\n".join(_report_blocks(audit)) + "\n"


def audit_page(audit: Audit) -> str:
    """Return the report as a self-contained HTML page."""
    worst_verdict = _SEVERITY_VERDICTS[audit.findings[0].severity.label] if audit.findings else Verdict.KEPT
    verdict = Verdict.UNKNOWN if audit.incomplete_checks and worst_verdict is Verdict.KEPT else worst_verdict
    title, outcome, *other_blocks = _report_blocks(audit)
    return html_document(
        f"{audit.cluster}: {headline(audit)}",
        banner(verdict, (title, outcome)) + markdown_to_html(other_blocks, _SEVERITY_VERDICTS),
    )


def _report_blocks(audit: Audit) -> Iterator[str]:
    yield f"# {escape_markdown(audit.cluster)}: security audit of {format_minute(audit.audited_at)} UTC"
    yield f"**{capitalize_first(headline(audit))}.**"
    yield f"Audited by Holdfast {audit.holdfast_version}. The digest of the cluster's design is {audit.digest[:12]}."
    yield "## Findings"
    finding_rows = (
        (finding.severity.label, format_hosts(finding.hosts), finding.message, finding.evidence, finding.remedy)
        for finding in audit.findings
    )
    yield table(("severity", "where", "what", "evidence", "what to do"), finding_rows) or "None."
    if audit.previous_audit_at:
        changes = [("new", finding) for finding in audit.new_findings]
        changes += [("gone", finding) for finding in audit.resolved_findings]
        lines = (f"{change}: {finding.message} ({format_hosts(finding.hosts)})" for change, finding in changes)
        yield f"## What changed since {format_minute(audit.previous_audit_at)} UTC"
        yield bullets(map(escape_markdown, lines)) or "Nothing."
    yield "## What could not be checked"
    incomplete_rows = ((check.check, format_hosts(check.hosts), check.reason) for check in audit.incomplete_checks)
    yield table(("what", "where", "why"), incomplete_rows) or "Nothing: all checks ran."
    yield "## What was checked"
    yield table(("check", "scope"), ((check.name, check.scope) for check in audit.checks))
    yield "## Who may log in"
    login_rows = ((login.user, login.method, format_hosts(login.hosts)) for login in audit.logins)
    yield table(("user", "method", "where"), login_rows) or "Nobody."
    yield "## What the severities mean"
    yield table(("severity", "meaning"), SEVERITY_MEANINGS)


def format_hosts(hosts: Sequence[str]) -> str:
    """Format a list of hosts; an empty list means "everywhere"."""
    return format_list(hosts) if hosts else "everywhere"

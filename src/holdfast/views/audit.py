"""An audit for a terminal, and as a report in Markdown and HTML for whoever has to judge the cluster."""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence

from rich.console import RenderableType

from holdfast.audit.result import Audit, AuditFinding, Severity
from holdfast.drills.record import Verdict
from holdfast.views.page import BLANK, Line, Page, say
from holdfast.views.report.document import banner, document, rendered
from holdfast.views.report.markdown import bullets, plain, table
from holdfast.views.symbols import REMARK, SEVERITIES, Look
from holdfast.views.text import capital, clean, counted, listed

_WORST = SEVERITIES["error"]
LOOKS = {
    Severity.CRITICAL: _WORST,
    Severity.HIGH: _WORST,
    Severity.MEDIUM: SEVERITIES["warning"],
    Severity.LOW: REMARK,
}
CLEAN, UNKNOWN = Look("●", "bold green"), Look("?", "magenta")
# The page has the signs and colours of the report of drills.
_SIGNS = {"critical": Verdict.BROKEN, "high": Verdict.BROKEN, "medium": Verdict.UNKNOWN, "low": Verdict.KEPT}
MEANINGS = (
    ("critical", "it is known to be exploited: fix it today"),
    ("high", "an outsider, or any compromised service on a server, can exploit it: fix it this week"),
    ("medium", "it makes an attack easier"),
    ("low", "good to know; nobody gets in by it alone"),
)


def headline(audit: Audit) -> str:
    """Return in a few words what came out."""
    counts = Counter(each.severity for each in audit.findings)
    words = ", ".join(f"{counts[each]} {each.word}" for each in sorted(counts, reverse=True))
    found = f"{counted(len(audit.findings), 'finding')} ({words})" if audit.findings else "nothing was found"
    return f"{found}; {counted(len(audit.unknown), 'thing')} could not be checked" if audit.unknown else found


def audit_lines(audit: Audit) -> RenderableType:
    """Return an audit as one page of text, the worst first."""
    look = LOOKS[audit.findings[0].severity] if audit.findings else UNKNOWN if audit.unknown else CLEAN
    new = set(audit.new)
    lines = [say((f"{look.symbol} {audit.cluster}", look.style), f": {headline(audit)}"), BLANK]
    lines += [line for each in audit.findings for line in _finding(each, each in new)]
    for unknown in audit.unknown:
        where = f"{listed(unknown.hosts)}: " if unknown.hosts else ""
        lines.append(say((UNKNOWN.symbol, UNKNOWN.style), f" {where}{clean(unknown.why)}", hang=2))
    if audit.former:
        lines += [BLANK, say(_changes(audit))]
        lines += [
            say(("gone: ", "green"), f"{listed(each.hosts)}: {clean(each.what)}", indent=2) for each in audit.gone
        ]
    lines += [BLANK, *(say((f"{each.name}: ", "dim"), (clean(each.looked_at), "dim")) for each in audit.checks)]
    return Page(tuple(lines))


def _finding(finding: AuditFinding, new: bool) -> Iterator[Line]:
    look = LOOKS[finding.severity]
    mark = ("new ", "bold") if new else ""
    where = (listed(finding.hosts), "bold")
    yield say(
        (f"{look.symbol} {finding.severity.word} ", look.style), mark, where, f": {clean(finding.what)}", hang=2
    )
    yield say((clean(finding.evidence), "dim"), indent=2)
    yield say((f"→ {clean(finding.remedy)}", "cyan"), indent=2, hang=2)


def _changes(audit: Audit) -> str:
    return f"since the audit of {day(audit.former)}: {len(audit.new)} new, {len(audit.gone)} gone"


def day(iso: str) -> str:
    """Return a moment without its seconds."""
    return clean(iso)[:16].replace("T", " ")


def audit_markdown(audit: Audit) -> str:
    """Return the whole report. What servers said stands in it as text, and as nothing else."""
    return "\n\n".join(_blocks(audit)) + "\n"


def audit_page(audit: Audit) -> str:
    """Return the report as one self-contained page."""
    worst = _SIGNS[audit.findings[0].severity.word] if audit.findings else Verdict.KEPT
    verdict = Verdict.UNKNOWN if audit.unknown and worst is Verdict.KEPT else worst
    title, outcome, *rest = _blocks(audit)
    return document(f"{audit.cluster}: {headline(audit)}", banner(verdict, (title, outcome)) + rendered(rest, _SIGNS))


def _blocks(audit: Audit) -> list[str]:
    return [
        f"# {plain(audit.cluster)}: security audit of {day(audit.at)} UTC",
        f"**{capital(headline(audit))}.**",
        f"Made by Holdfast {audit.holdfast}, against the design {audit.digest[:12]}.",
        "## Findings",
        _findings(audit.findings) or "None.",
        *_since(audit),
        "## What could not be checked",
        table(("what", "where", "why"), ((each.check, where(each.hosts), each.why) for each in audit.unknown))
        or "Nothing: all checks ran.",
        "## What was checked",
        table(("what", "how much"), ((each.name, each.looked_at) for each in audit.checks)),
        "## Who may log in",
        table(("user", "by", "where"), ((each.user, each.by, where(each.hosts)) for each in audit.logins))
        or "Nobody.",
        "## What the severities mean",
        table(("severity", "meaning"), MEANINGS),
    ]


def _findings(findings: Iterable[AuditFinding]) -> str:
    rows = ((each.severity.word, where(each.hosts), each.what, each.evidence, each.remedy) for each in findings)
    return table(("severity", "where", "what", "evidence", "what to do"), rows)


def _since(audit: Audit) -> Sequence[str]:
    if not audit.former:
        return ()
    lines = [f"new: {plain(each.what)} ({plain(where(each.hosts))})" for each in audit.new]
    lines += [f"gone: {plain(each.what)} ({plain(where(each.hosts))})" for each in audit.gone]
    return f"## What changed since {day(audit.former)} UTC", bullets(lines) or "Nothing."


def where(hosts: Sequence[str]) -> str:
    """Return the servers that something is about."""
    return listed(hosts) if hosts else "everywhere"

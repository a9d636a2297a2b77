"""An audit as one self-contained page, for whoever has to judge the cluster."""

from collections import Counter
from collections.abc import Iterable

from holdfast.audit.result import Audit, AuditFinding, Severity
from holdfast.drills.record import Verdict
from holdfast.views.audit import MEANINGS, day, headline, where
from holdfast.views.report.elements import (
    Html,
    aside,
    bullets,
    document,
    element,
    facts,
    heading,
    joined,
    sign,
    table,
)
from holdfast.views.text import capital, counted

# Signs and colours are those of the report of drills.
_SIGNS = {
    Severity.CRITICAL: Verdict.BROKEN,
    Severity.HIGH: Verdict.BROKEN,
    Severity.MEDIUM: Verdict.UNKNOWN,
    Severity.LOW: Verdict.KEPT,
}


def audit_page(audit: Audit) -> str:
    """Return the page of an audit. What servers said is escaped, whatever it is."""
    brand = element("div", f"Holdfast {audit.holdfast} · security audit", class_="brand")
    about = f"{day(audit.at)} UTC, against the design {audit.digest[:12]}"
    head = element("header", brand, heading(1, audit.cluster), element("p", about, class_="lead"))
    body = joined((head, element("main", joined(_sections(audit)))))
    return document(f"{audit.cluster}: {headline(audit)}", body)


def _sections(audit: Audit) -> Iterable[Html]:
    worst = _SIGNS[audit.findings[0].severity] if audit.findings else Verdict.KEPT
    seen = Verdict.UNKNOWN if audit.unknown and worst is Verdict.KEPT else worst
    words = element("div", element("strong", f"{capital(headline(audit))}."))
    yield element("section", sign(seen, "big"), words, class_=f"glance {seen.value}")
    counts = Counter(each.severity for each in audit.findings)
    yield element("dl", *(_tile(each.word, counts[each]) for each in sorted(Severity, reverse=True)), class_="tiles")
    yield heading(2, "Findings")
    yield _findings(audit.findings) or element("p", "None.")
    yield from _changes(audit)
    yield heading(2, "What could not be told")
    rows = ((each.check, where(each.hosts), each.why) for each in audit.unknown)
    yield table(("what", "where", "why"), rows, "What is unknown") or element("p", "Every question was answered.")
    yield heading(2, "What was looked at")
    yield facts((each.name, each.looked_at) for each in audit.checks)
    yield heading(2, "Who may log in")
    logins = ((each.user, each.by, where(each.hosts)) for each in audit.logins)
    yield table(("user", "by", "where"), logins, "Accounts, keys and passwords") or element("p", "Nobody.")
    yield heading(2, "What the severities mean")
    yield facts(MEANINGS)


def _tile(name: str, count: int) -> Html:
    return element("div", element("dt", name), element("dd", str(count)), class_="tile")


def _findings(findings: Iterable[AuditFinding]) -> Html:
    rows = (
        (joined((each.what, aside(each.evidence))), _severity(each.severity), where(each.hosts), each.remedy)
        for each in findings
    )
    return table(("finding", "severity", "where", "what to do"), rows, "Findings, the worst first")


def _severity(severity: Severity) -> Html:
    verdict = _SIGNS[severity]
    return element("span", sign(verdict), severity.word, class_=f"verdict {verdict.value}")


def _changes(audit: Audit) -> Iterable[Html]:
    if not audit.former:
        return
    yield heading(2, f"What changed since {day(audit.former)} UTC")
    yield element("p", f"{counted(len(audit.new), 'finding')} new, {len(audit.gone)} gone.")
    lines = [f"new: {each.what} ({where(each.hosts)})" for each in audit.new]
    yield bullets([*lines, *(f"gone: {each.what} ({where(each.hosts)})" for each in audit.gone)])

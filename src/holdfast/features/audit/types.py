"""The result of an audit, and its differences from the previous audit. This module does no I/O."""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, replace
from typing import Any

from holdfast.common.finding import Finding, Severity, merge_hosts
from holdfast.common.stored_keys import stored_keys
from holdfast.host import records

SCHEMA_VERSION = 1
# The name of the check that tests whether a server responds. All other checks of the server depend on it.
SERVERS_CHECK = "servers"


@stored_keys(reason="why")
@dataclass(frozen=True, slots=True)
class IncompleteCheck:
    """A check that could not be completed, and the reason. If ``hosts`` is empty, all servers are affected."""

    check: str
    reason: str
    hosts: tuple[str, ...] = ()


@stored_keys(scope="looked_at")
@dataclass(frozen=True, slots=True)
class Check:
    """One check of an audit. ``scope`` describes what the check examined."""

    name: str
    scope: str


@stored_keys(method="by")
@dataclass(frozen=True, slots=True)
class Login:
    """A way to log in to ``hosts`` as ``user``. ``method`` describes the key, or is "a password"."""

    user: str
    method: str
    hosts: tuple[str, ...]


@stored_keys(
    holdfast_version="holdfast",
    audited_at="at",
    incomplete_checks="unknown",
    previous_audit_at="former",
    new_findings="new",
    resolved_findings="gone",
)
@dataclass(frozen=True, slots=True)
class Audit:
    """The result of an audit.

    - ``digest``: the digest of the design.
    - ``audited_at``: the time of the audit, in ISO 8601.
    - ``previous_audit_at``: the time of the previous audit, or "" if there was none.
    - ``new_findings``, ``resolved_findings``: the findings that have appeared or disappeared since the previous
      audit.
    """

    cluster: str
    holdfast_version: str
    digest: str
    audited_at: str
    checks: tuple[Check, ...]
    findings: tuple[Finding, ...]
    incomplete_checks: tuple[IncompleteCheck, ...]
    logins: tuple[Login, ...]
    previous_audit_at: str = ""
    new_findings: tuple[Finding, ...] = ()
    resolved_findings: tuple[Finding, ...] = ()

    def as_json(self) -> dict[str, Any]:
        """Return the audit as plain data."""
        finding_lists = {"findings": self.findings, "new": self.new_findings, "gone": self.resolved_findings}
        findings = {key: [_finding_json(finding) for finding in entries] for key, entries in finding_lists.items()}
        return {"schema_version": SCHEMA_VERSION, **records.dump(self), **findings}


def make_finding(
    check: str, subject: str, severity: Severity, summary: str, evidence: str, remedy: str, host: str
) -> Finding:
    """Return a finding with every field that an audit needs.

    ``subject`` names what the finding is about, such as a path or a package. It must stay the same from one audit to
    the next, because findings are matched by their check, subject and host.
    """
    return Finding(
        summary, remedy=remedy, severity=severity, hosts=(host,), evidence=evidence, check=check, subject=subject
    )


def join_limited(names: Iterable[str], limit: int = 12) -> str:
    """Join the first ``limit`` names with commas, and append the number of the remaining ones."""
    all_names = list(names)
    rest = f" and {len(all_names) - limit} more" if len(all_names) > limit else ""
    return ", ".join(all_names[:limit]) + rest


def rank_findings(findings: Iterable[Finding]) -> tuple[Finding, ...]:
    """Merge findings that are identical on several hosts, and sort them with the most severe first."""
    merged = merge_hosts(findings)
    return tuple(
        sorted(merged, key=lambda finding: (-finding.severity, finding.check, finding.subject, finding.hosts))
    )


def merge_incomplete_checks(incomplete_checks: Iterable[IncompleteCheck]) -> tuple[IncompleteCheck, ...]:
    """Merge entries that differ only in their hosts."""
    hosts: dict[IncompleteCheck, list[str]] = {}
    for entry in incomplete_checks:
        hosts.setdefault(replace(entry, hosts=()), []).extend(entry.hosts)
    return tuple(replace(entry, hosts=tuple(host_names)) for entry, host_names in hosts.items())


def compare_with_previous(audit: Audit, previous: Mapping[str, Any]) -> Audit:
    """Return ``audit`` with its differences from ``previous``, a stored result of `Audit.as_json`."""
    if previous.get("schema_version") != SCHEMA_VERSION:
        return audit
    previous_findings = [_parse_finding(finding) for finding in previous["findings"]]
    previous_keys, current_keys = set(_finding_keys(previous_findings)), set(_finding_keys(audit.findings))
    # A finding does not count as resolved if its check was incomplete this time, because the problem may still exist.
    # Each pair is (check, host), and the host "" stands for all hosts.
    unchecked_pairs = {(entry.check, host) for entry in audit.incomplete_checks for host in entry.hosts or ("",)}

    def is_resolved(finding: Finding, host: str) -> bool:
        was_checked = unchecked_pairs.isdisjoint({(finding.check, ""), (finding.check, host), (SERVERS_CHECK, host)})
        return was_checked and (finding.check, finding.subject, host) not in current_keys

    def is_new(finding: Finding, host: str) -> bool:
        return (finding.check, finding.subject, host) not in previous_keys

    new_findings = _restrict_to_hosts(audit.findings, is_new)
    resolved_findings = _restrict_to_hosts(previous_findings, is_resolved)
    return replace(
        audit, previous_audit_at=previous["at"], new_findings=new_findings, resolved_findings=resolved_findings
    )


def _finding_keys(findings: Iterable[Finding]) -> Iterable[tuple[str, str, str]]:
    return ((finding.check, finding.subject, host) for finding in findings for host in finding.hosts)


def _restrict_to_hosts(findings: Iterable[Finding], applies: Callable[[Finding, str], bool]) -> tuple[Finding, ...]:
    """Reduce each finding to the hosts for which ``applies`` is true, and drop the findings that have none left."""
    pairs = ((finding, tuple(host for host in finding.hosts if applies(finding, host))) for finding in findings)
    return tuple(replace(finding, hosts=hosts) for finding, hosts in pairs if hosts)


def _finding_json(finding: Finding) -> dict[str, Any]:
    return {
        "check": finding.check,
        "subject": finding.subject,
        "severity": finding.severity.label,
        "what": finding.message,
        "evidence": finding.evidence,
        "remedy": finding.remedy,
        "hosts": finding.hosts,
    }


def _parse_finding(data: Mapping[str, Any]) -> Finding:
    fields = {**data, "severity": Severity[data["severity"].upper()], "hosts": tuple(data["hosts"])}
    fields["message"] = fields.pop("what")
    return Finding(**fields)

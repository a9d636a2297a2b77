"""What an audit found, and what is new since the one before. Pure."""

from collections.abc import Iterable, Mapping
from dataclasses import asdict, dataclass, replace
from enum import IntEnum
from typing import Any

SCHEMA_VERSION = 1
# The check that all others of a server depend on: whether it answers.
SERVERS = "servers"


class Severity(IntEnum):
    """How much a finding matters; a larger value is fixed first."""

    LOW = 1
    MEDIUM = 2
    HIGH = 3
    CRITICAL = 4

    @property
    def word(self) -> str:
        """The severity as it is printed."""
        return self.name.lower()


@dataclass(frozen=True, slots=True)
class AuditFinding:
    """One thing to fix. ``subject``: what it is about, the same in every audit that finds it."""

    check: str
    subject: str
    severity: Severity
    what: str
    evidence: str
    remedy: str
    hosts: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Unknown:
    """What could not be checked, and why or since when; ``hosts``: of which servers, () for all."""

    check: str
    why: str
    hosts: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Check:
    """One question of an audit, and what was looked at to answer it."""

    name: str
    looked_at: str


@dataclass(frozen=True, slots=True)
class Login:
    """A way into a server: a user, and a key or password."""

    user: str
    by: str
    hosts: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Audit:
    """A whole audit. ``at``: when, in ISO 8601.

    ``former``: when the last one was, "" for none; ``new``: findings that it did not have; ``gone``: those that only
    it had.
    """

    cluster: str
    holdfast: str
    digest: str
    at: str
    checks: tuple[Check, ...]
    findings: tuple[AuditFinding, ...]
    unknown: tuple[Unknown, ...]
    logins: tuple[Login, ...]
    former: str = ""
    new: tuple[AuditFinding, ...] = ()
    gone: tuple[AuditFinding, ...] = ()

    def as_json(self) -> dict[str, Any]:
        """Return the audit as plain data."""
        data = asdict(self)
        for name in ("findings", "new", "gone"):
            data[name] = [each | {"severity": each["severity"].word} for each in data[name]]
        return {"schema_version": SCHEMA_VERSION} | data


def several(names: Iterable[str], most: int = 12) -> str:
    """Return names in a row; of many the rest is counted."""
    found = list(names)
    rest = f" and {len(found) - most} more" if len(found) > most else ""
    return ", ".join(found[:most]) + rest


def ranked(findings: Iterable[AuditFinding]) -> tuple[AuditFinding, ...]:
    """Return findings with the worst first; what is the same on several hosts is one."""
    hosts: dict[AuditFinding, set[str]] = {}
    for each in findings:
        hosts.setdefault(replace(each, hosts=()), set()).update(each.hosts)
    merged = (replace(each, hosts=tuple(sorted(own))) for each, own in hosts.items())
    return tuple(sorted(merged, key=lambda each: (-each.severity, each.check, each.subject, each.hosts)))


def gathered(unknown: Iterable[Unknown]) -> tuple[Unknown, ...]:
    """Return what is unknown, each thing once for all servers that it is about."""
    hosts: dict[Unknown, list[str]] = {}
    for each in unknown:
        hosts.setdefault(replace(each, hosts=()), []).extend(each.hosts)
    return tuple(replace(each, hosts=tuple(own)) for each, own in hosts.items())


def compared(audit: Audit, former: Mapping[str, Any]) -> Audit:
    """Return an audit with what changed since a former one, which is given as it was kept (`Audit.as_json`)."""
    if former.get("schema_version") != SCHEMA_VERSION:
        return audit
    before = [_finding(each) for each in former["findings"]]
    seen, now = set(_keys(before)), set(_keys(audit.findings))
    # What nobody could look at this time may still be there.
    hidden = {(each.check, host) for each in audit.unknown for host in each.hosts or ("",)}
    gone = (
        replace(each, hosts=tuple(host for host in each.hosts if hidden.isdisjoint(_needed(each.check, host))))
        for each in _without(before, now)
    )
    new = tuple(_without(audit.findings, seen))
    return replace(audit, former=former["at"], new=new, gone=tuple(each for each in gone if each.hosts))


def _needed(check: str, host: str) -> set[tuple[str, str]]:
    """Return what must be known to say that a finding of a host is gone."""
    return {(check, ""), (check, host), (SERVERS, host)}


def _keys(findings: Iterable[AuditFinding]) -> Iterable[tuple[str, str, str]]:
    return ((each.check, each.subject, host) for each in findings for host in each.hosts)


def _without(findings: Iterable[AuditFinding], known: set[tuple[str, str, str]]) -> Iterable[AuditFinding]:
    """Yield findings on those hosts for which they are not known."""
    for each in findings:
        if hosts := tuple(host for host in each.hosts if (each.check, each.subject, host) not in known):
            yield replace(each, hosts=hosts)


def _finding(data: Mapping[str, Any]) -> AuditFinding:
    # Under its old name, each vulnerability of an earlier audit would be reported as gone.
    check = data["check"].replace("known holes", "known vulnerabilities")
    return AuditFinding(
        **{**data, "check": check, "severity": Severity[data["severity"].upper()], "hosts": tuple(data["hosts"])}
    )

"""Packages: missing updates, known vulnerabilities, and what does not come from Debian. Pure."""

from collections.abc import Iterable, Iterator, Mapping
from datetime import UTC, datetime, timedelta

from holdfast.audit.facts import Facts, InstalledPackage
from holdfast.audit.lists import EXPLOITED, TRACKER_FILE, Lists
from holdfast.audit.result import AuditFinding, Check, Severity, Unknown, several
from holdfast.audit.tracker import Vulnerability, sources
from holdfast.model.updates import read_updates

VULNERABILITIES, UPDATES, ELSEWHERE = "known vulnerabilities", "missing updates", "packages from elsewhere"
DEBIAN = "Debian"
# The lists of vulnerabilities change daily. Debian's own lists for apt are good for a week.
LIST_AGE, APT_AGE = timedelta(days=2), timedelta(days=7)
REMEDY = "holdfast patch installs security updates, host by host; with --all, the other updates too"


def judge(host: str, facts: Facts, lists: Lists) -> Iterator[AuditFinding]:
    """Yield what is wrong with the packages of one host."""
    updates = [each for each in read_updates(facts.updates) if each.old]
    source_of = {each.name: each.source for each in facts.packages}
    told = set()
    for source, version, vulnerabilities in urgent_vulnerabilities(facts.packages, facts.kernel, lists):
        told.add(source)
        yield _finding(host, source, version, vulnerabilities, lists)
    others = []
    for update in updates:
        if not update.security:
            others.append(update.name)
        elif source_of.get(update.name) not in told:
            what = f"{update.name} is missing a security update"
            evidence = f"{update.old} is installed, {update.new} is available"
            yield AuditFinding(UPDATES, update.name, Severity.MEDIUM, what, evidence, REMEDY, (host,))
    if others:
        evidence = several(others)
        yield AuditFinding(
            UPDATES, "other updates", Severity.LOW, "packages have newer versions", evidence, REMEDY, (host,)
        )
    yield from _third_party(host, facts, {each.name for each in updates if DEBIAN in each.origin})


def urgent_vulnerabilities(
    packages: Iterable[InstalledPackage], kernel: str, lists: Lists
) -> Iterator[tuple[str, str, list[Vulnerability]]]:
    """Yield source, version and vulnerabilities, where these have an update or are known to be exploited."""
    for source, version in sources(packages, kernel).items():
        vulnerabilities = [each for each in lists.vulnerabilities.get(source, ()) if each.affects(version)]
        if urgent := [each for each in vulnerabilities if each.has_update or each.name in lists.exploited]:
            yield source, version, urgent


def _finding(host: str, source: str, version: str, found: list[Vulnerability], lists: Lists) -> AuditFinding:
    exploited = [each for each in found if each.name in lists.exploited]
    if exploited:
        severity, what = Severity.CRITICAL, "has vulnerabilities that are known to be exploited"
    elif any(each.remote for each in found):
        severity, what = Severity.HIGH, "has remotely exploitable vulnerabilities"
    else:
        severity, what = Severity.MEDIUM, "has known vulnerabilities"
    worst_first = sorted(found, key=lambda each: (each not in exploited, not each.remote, each.name))
    evidence = f"version {version}: {several(each.name for each in worst_first)}"
    remedy = REMEDY if any(each.has_update for each in found) else "Debian has no update yet: stop or firewall it"
    return AuditFinding(VULNERABILITIES, source, severity, f"{source} {what}", evidence, remedy, (host,))


def _third_party(host: str, facts: Facts, updated: set[str]) -> Iterator[AuditFinding]:
    """Yield packages that Debian does not have, neither in this version nor in a newer one."""
    if not facts.debians:
        return
    known = {*facts.debians, *updated}
    for each in facts.packages:
        if each.name not in known:
            yield AuditFinding(
                ELSEWHERE,
                each.name,
                Severity.LOW,
                f"{each.name} is not from Debian, so its vulnerabilities are not tracked",
                f"no Debian repository has version {each.version}",
                "use Debian's package, or follow its vendor's security advisories",
                (host,),
            )


def checks(facts: Mapping[str, Facts], lists: Lists, now: datetime) -> Iterator[Check | Unknown]:
    """Yield what was looked at, and what is unknown since when."""
    count = sum(len(each.packages) for each in facts.values())
    unfixed = {
        vulnerability.name
        for each in facts.values()
        for source, version in sources(each.packages, each.kernel).items()
        for vulnerability in lists.vulnerabilities.get(source, ())
        if not vulnerability.has_update
        and vulnerability.name not in lists.exploited
        and vulnerability.affects(version)
    }
    more = f"; {len(unfixed)} known vulnerabilities have no update from Debian yet" if lists.vulnerabilities else ""
    yield Check(VULNERABILITIES, f"{count} packages on {len(facts)} servers{more}")
    yield Check(UPDATES, f"{count} packages")
    yield Check(ELSEWHERE, f"{count} packages")
    for name, what in ((TRACKER_FILE, "the list of vulnerabilities"), (EXPLOITED, "the list of exploited ones")):
        if now - lists.of.get(name, _NEVER) > LIST_AGE:
            yield Unknown(VULNERABILITIES, f"{what}: {_since(lists.of.get(name))}{_why(lists.why.get(name, ''))}")
    for host, each in facts.items():
        of = datetime.fromtimestamp(each.lists_s, UTC) if each.lists_s else None
        if now - (of or _NEVER) > APT_AGE:
            remedy = " (apt-get update on the server fetches its lists)"
            yield Unknown(UPDATES, f"available updates: {_since(of)}{remedy}", (host,))
            if not each.debians:
                yield Unknown(ELSEWHERE, f"origins of packages: {_since(of)}{remedy}", (host,))


_NEVER = datetime.fromtimestamp(0, UTC)


def _since(of: datetime | None) -> str:
    return f"unknown since {of:%Y-%m-%d}" if of else "unknown"


def _why(reason: str) -> str:
    return f" ({reason})" if reason else ""

"""Audit of packages: missing updates, known vulnerabilities and third-party packages. This module does no I/O."""

from collections.abc import Iterable, Iterator, Mapping
from datetime import UTC, datetime, timedelta

from holdfast.common.finding import Finding, Severity
from holdfast.features.audit.facts import AuditFacts, InstalledPackage
from holdfast.features.audit.lists import EXPLOITED_FILE, VulnerabilityLists
from holdfast.features.audit.tracker import Vulnerability, source_versions
from holdfast.features.audit.types import Check, IncompleteCheck, join_limited, make_finding
from holdfast.features.patch.types import read_updates

# The names of this module's three checks, as the report shows them.
VULNERABILITIES_CHECK, UPDATES_CHECK, THIRD_PARTY_CHECK = (
    "known vulnerabilities",
    "missing updates",
    "packages from elsewhere",
)
# The origin that apt reports for an update from Debian's own repositories.
DEBIAN = "Debian"
# Lists older than this count as outdated. The vulnerability lists change daily, and apt's package lists are valid
# for a week.
MAX_LIST_AGE, MAX_APT_AGE = timedelta(days=2), timedelta(days=7)
REMEDY = "holdfast host patch installs security updates, host by host; --all adds the other updates"


def judge_packages(host: str, facts: AuditFacts, lists: VulnerabilityLists) -> Iterator[Finding]:
    """Yield the package findings of one host."""
    # An entry without an old version is a newly installed package, not an update.
    updates = [update for update in read_updates(facts.updates) if update.old]
    source_by_package = {package.name: package.source for package in facts.packages}
    reported_sources = set()
    for source, version, vulnerabilities in urgent_vulnerabilities(facts.packages, facts.kernel, lists):
        reported_sources.add(source)
        yield _vulnerability_finding(host, source, version, vulnerabilities, lists)
    other_updates = []
    for update in updates:
        if not update.is_security_update:
            other_updates.append(update.name)
        elif source_by_package.get(update.name) not in reported_sources:
            summary = f"{update.name} is missing a security update"
            evidence = f"{update.old} is installed, {update.new} is available"
            yield make_finding(UPDATES_CHECK, update.name, Severity.MEDIUM, summary, evidence, REMEDY, host)
    if other_updates:
        evidence = join_limited(other_updates)
        yield make_finding(
            UPDATES_CHECK, "other updates", Severity.LOW, "packages have newer versions", evidence, REMEDY, host
        )
    yield from _find_third_party(host, facts, {update.name for update in updates if DEBIAN in update.origin})


def urgent_vulnerabilities(
    packages: Iterable[InstalledPackage], kernel: str, lists: VulnerabilityLists
) -> Iterator[tuple[str, str, list[Vulnerability]]]:
    """Yield (source package, version, vulnerabilities) for each package that has urgent vulnerabilities.

    A vulnerability is urgent if Debian has an update for it, or if it is known to be exploited.
    """
    for source, version in source_versions(packages, kernel).items():
        vulnerabilities = [entry for entry in lists.vulnerabilities.get(source, ()) if entry.affects(version)]
        if urgent_entries := [
            entry for entry in vulnerabilities if entry.has_update or entry.name in lists.exploited_names
        ]:
            yield source, version, urgent_entries


def _vulnerability_finding(
    host: str, source: str, version: str, urgent_entries: list[Vulnerability], lists: VulnerabilityLists
) -> Finding:
    exploited_entries = [entry for entry in urgent_entries if entry.name in lists.exploited_names]
    if exploited_entries:
        severity, summary = Severity.CRITICAL, "has vulnerabilities that are known to be exploited"
    else:
        severity, summary = Severity.MEDIUM, "has known vulnerabilities"
    worst_first = sorted(urgent_entries, key=lambda entry: (entry not in exploited_entries, entry.name))
    evidence = f"version {version}: {join_limited(entry.name for entry in worst_first)}"
    remedy = REMEDY
    if not any(entry.has_update for entry in urgent_entries):
        remedy = "Debian has no update yet: stop the affected service, or block access to it with the firewall"
    return make_finding(VULNERABILITIES_CHECK, source, severity, f"{source} {summary}", evidence, remedy, host)


def _find_third_party(host: str, facts: AuditFacts, updatable_from_debian: set[str]) -> Iterator[Finding]:
    """Yield a finding for each installed package that does not come from Debian.

    A package counts as Debian's if a Debian repository offers the installed version or a newer one.
    """
    if not facts.debian_packages:
        return
    debian_packages = {*facts.debian_packages, *updatable_from_debian}
    for package in facts.packages:
        if package.name not in debian_packages:
            yield make_finding(
                THIRD_PARTY_CHECK,
                package.name,
                Severity.LOW,
                f"{package.name} is not from Debian, so its vulnerabilities are not tracked",
                f"no Debian repository has version {package.version}",
                "use Debian's package, or follow the security advisories of this package's vendor",
                host,
            )


def summarize_checks(
    facts: Mapping[str, AuditFacts], lists: VulnerabilityLists, now: datetime
) -> Iterator[Check | IncompleteCheck]:
    """Yield what each check covered, and an `IncompleteCheck` for each list that is missing or outdated."""
    package_count = sum(len(host_facts.packages) for host_facts in facts.values())
    unfixed_names = {
        vulnerability.name
        for host_facts in facts.values()
        for source, version in source_versions(host_facts.packages, host_facts.kernel).items()
        for vulnerability in lists.vulnerabilities.get(source, ())
        if not vulnerability.has_update
        and vulnerability.name not in lists.exploited_names
        and vulnerability.affects(version)
    }
    scope = f"{package_count} packages on {len(facts)} servers"
    if lists.vulnerabilities:
        scope += f"; {len(unfixed_names)} known vulnerabilities have no update from Debian yet"
    yield Check(VULNERABILITIES_CHECK, scope)
    yield Check(UPDATES_CHECK, f"{package_count} packages")
    yield Check(THIRD_PARTY_CHECK, f"{package_count} packages")
    list_labels = {
        lists.tracker_file: "the list of vulnerabilities",
        EXPLOITED_FILE: "the list of exploited vulnerabilities",
    }
    for name, label in list_labels.items():
        if _is_outdated(list_date := lists.dates.get(name), now - MAX_LIST_AGE):
            reason = f" ({lists.errors[name]})" if name in lists.errors else ""
            yield IncompleteCheck(VULNERABILITIES_CHECK, f"{label}: {_format_unknown_since(list_date)}{reason}")
    for host, host_facts in facts.items():
        list_date = (
            datetime.fromtimestamp(host_facts.apt_lists_updated_s, UTC) if host_facts.apt_lists_updated_s else None
        )
        if _is_outdated(list_date, now - MAX_APT_AGE):
            problem = (
                f"{_format_unknown_since(list_date)} (run apt-get update on the server to renew its package lists)"
            )
            yield IncompleteCheck(UPDATES_CHECK, f"available updates: {problem}", (host,))
            if not host_facts.debian_packages:
                yield IncompleteCheck(THIRD_PARTY_CHECK, f"origins of packages: {problem}", (host,))


def _is_outdated(list_date: datetime | None, oldest_acceptable: datetime) -> bool:
    return list_date is None or list_date < oldest_acceptable


def _format_unknown_since(list_date: datetime | None) -> str:
    return f"unknown since {list_date:%Y-%m-%d}" if list_date else "unknown"

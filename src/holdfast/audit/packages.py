"""Packages: missing updates, known holes, and what does not come from Debian. Pure."""

from collections.abc import Iterable, Iterator, Mapping
from datetime import UTC, datetime, timedelta

from holdfast.audit.facts import Facts, InstalledPackage
from holdfast.audit.lists import EXPLOITED, HOLES, Lists
from holdfast.audit.result import AuditFinding, Check, Severity, Unknown, several
from holdfast.audit.tracker import Hole, sources
from holdfast.model.updates import read_updates

HOLES_KNOWN, UPDATES, ELSEWHERE = "known holes", "missing updates", "packages from elsewhere"
DEBIAN = "Debian"
# The lists of holes change daily. Debian's own lists for apt are good for a week.
LIST_AGE, APT_AGE = timedelta(days=2), timedelta(days=7)
REMEDY = "holdfast patch installs security updates, host by host; with --all, the other updates too"


def judge(host: str, facts: Facts, lists: Lists) -> Iterator[AuditFinding]:
    """Yield what is wrong with the packages of one host."""
    updates = [each for each in read_updates(facts.updates) if each.old]
    source_of = {each.name: each.source for each in facts.packages}
    told = set()
    for source, version, holes in urgent_holes(facts.packages, facts.kernel, lists):
        told.add(source)
        yield _holes(host, source, version, holes, lists)
    others = []
    for update in updates:
        if not update.security:
            others.append(update.name)
        elif source_of.get(update.name) not in told:
            what = f"{update.name} lacks a security update"
            evidence = f"{update.old} is installed, {update.new} is there"
            yield AuditFinding(UPDATES, update.name, Severity.MEDIUM, what, evidence, REMEDY, (host,))
    if others:
        evidence = several(others)
        yield AuditFinding(
            UPDATES, "other updates", Severity.LOW, "packages have newer versions", evidence, REMEDY, (host,)
        )
    yield from _strangers(host, facts, {each.name for each in updates if DEBIAN in each.origin})


def urgent_holes(
    packages: Iterable[InstalledPackage], kernel: str, lists: Lists
) -> Iterator[tuple[str, str, list[Hole]]]:
    """Yield source, version and holes, where these have an update or are known to be exploited."""
    for source, version in sources(packages, kernel).items():
        holes = [each for each in lists.holes.get(source, ()) if each.is_in(version)]
        if urgent := [each for each in holes if each.mended or each.name in lists.exploited]:
            yield source, version, urgent


def _holes(host: str, source: str, version: str, holes: list[Hole], lists: Lists) -> AuditFinding:
    used = [each for each in holes if each.name in lists.exploited]
    if used:
        severity, what = Severity.CRITICAL, "has holes that are known to be used by attackers"
    elif any(each.remote for each in holes):
        severity, what = Severity.HIGH, "has holes that can be reached over the network"
    else:
        severity, what = Severity.MEDIUM, "has known holes"
    names = several(
        each.name for each in sorted(holes, key=lambda each: (each not in used, not each.remote, each.name))
    )
    remedy = (
        REMEDY if any(each.mended for each in holes) else "Debian has no update yet: end the service, or shut it off"
    )
    return AuditFinding(
        HOLES_KNOWN, source, severity, f"{source} {what}", f"version {version}: {names}", remedy, (host,)
    )


def _strangers(host: str, facts: Facts, updated: set[str]) -> Iterator[AuditFinding]:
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
                f"{each.name} does not come from Debian: nobody here knows its holes",
                f"no repository of Debian has version {each.version}",
                "take Debian's package, or follow the news of whoever made it",
                (host,),
            )


def checks(facts: Mapping[str, Facts], lists: Lists, now: datetime) -> Iterator[Check | Unknown]:
    """Yield what was looked at, and what is unknown since when."""
    count = sum(len(each.packages) for each in facts.values())
    open_ones = {
        hole.name
        for each in facts.values()
        for source, version in sources(each.packages, each.kernel).items()
        for hole in lists.holes.get(source, ())
        if not hole.mended and hole.name not in lists.exploited and hole.is_in(version)
    }
    more = f"; {len(open_ones)} known holes have no update from Debian yet" if lists.holes else ""
    yield Check(HOLES_KNOWN, f"{count} packages on {len(facts)} servers{more}")
    yield Check(UPDATES, f"{count} packages")
    yield Check(ELSEWHERE, f"{count} packages")
    for name, what in ((HOLES, "which holes are known"), (EXPLOITED, "which holes attackers use")):
        if now - lists.of.get(name, _NEVER) > LIST_AGE:
            yield Unknown(HOLES_KNOWN, f"{what}: {_since(lists.of.get(name))}{_why(lists.why.get(name, ''))}")
    for host, each in facts.items():
        of = datetime.fromtimestamp(each.lists_s, UTC) if each.lists_s else None
        if now - (of or _NEVER) > APT_AGE:
            remedy = " (apt-get update on the server fetches its lists)"
            yield Unknown(UPDATES, f"which updates there are: {_since(of)}{remedy}", (host,))
            if not each.debians:
                yield Unknown(ELSEWHERE, f"where packages come from: {_since(of)}{remedy}", (host,))


_NEVER = datetime.fromtimestamp(0, UTC)


def _since(of: datetime | None) -> str:
    return f"unknown since {of:%Y-%m-%d}" if of else "unknown"


def _why(reason: str) -> str:
    return f" ({reason})" if reason else ""

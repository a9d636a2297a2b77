"""Rules for a grow-only set: is everything there that was acknowledged, and did nobody ever see it otherwise?

Rules 1 to 7 (``lost`` to ``future``) together are linearizability of the set, no more and no less, for what was
written and for what was read at the primary endpoint. docs/explanation/checker.md says why.
"""

from collections import Counter
from collections.abc import Iterable

from holdfast.drills.check.ledger_index import LedgerIndex, index_of, places, union
from holdfast.drills.check.messages import at, few, judged, unknown
from holdfast.drills.check.ordering import dual_primary, fork, future, session, stale
from holdfast.drills.check.values import LedgerHistory
from holdfast.drills.record import CheckResult

NO_FINAL = "Nothing could be read back in the end."
NO_READ = "Nothing was ever read."


def check_ledger(history: LedgerHistory) -> tuple[CheckResult, ...]:
    """Judge a ledger by every rule: one result each, always in the same order.

    Raises ValueError for what cannot be a history: a key that two operations wrote, an operation that ended before
    it began, an endpoint that is neither primary nor replica.
    """
    indexed = index_of(history)
    return (
        _lost(indexed),
        _phantom(indexed),
        _resurrected(indexed),
        _duplicated(indexed),
        _vanished(indexed),
        stale(indexed),
        fork(indexed),
        future(indexed),
        dual_primary(indexed),
        session(indexed),
        _members_differ(history),
    )


def _lost(indexed: LedgerIndex) -> CheckResult:
    """A member that lacks the key is enough: which one leads tomorrow is not known today."""
    total = indexed.acked.bit_count()
    if not indexed.finals:
        return unknown("lost", NO_FINAL)
    if not total:
        return unknown("lost", "No write was acknowledged.")
    return judged(
        "lost",
        [_missing(indexed, place) for place in places(indexed.acked & ~indexed.kept_everywhere)],
        f"All {total} acknowledged writes are there in the end.",
        f"{{count}} of {total} acknowledged writes are gone in the end.",
    )


def _missing(indexed: LedgerIndex, place: int) -> str:
    write = indexed.writes[place]
    lacking = [member for member, keys in indexed.finals.items() if not keys.bits >> place & 1]
    return f"{write.key}, acknowledged at {at(write.ended_s)}, is not on {few(lacking)}"


def _phantom(indexed: LedgerIndex) -> CheckResult:
    if not indexed.answers:
        return unknown("phantom", NO_READ)
    return judged(
        "phantom",
        _each_once(each.unexpected for each in indexed.answers),
        f"Nothing was read that nobody wrote ({len(indexed.answers)} reads).",
        "{count} keys were read that nobody wrote.",
    )


def _resurrected(indexed: LedgerIndex) -> CheckResult:
    if not indexed.answers:
        return unknown("resurrected", NO_READ)
    total = indexed.refused.bit_count()
    return judged(
        "resurrected",
        indexed.names(indexed.refused & union(each.bits for each in indexed.answers)),
        f"None of {total} refused writes had an effect.",
        f"{{count}} of {total} writes that were certainly refused were read nevertheless.",
    )


def _duplicated(indexed: LedgerIndex) -> CheckResult:
    if not indexed.answers:
        return unknown("duplicated", NO_READ)
    return judged(
        "duplicated",
        _each_once(each.doubled for each in indexed.answers),
        f"Each key was there once in each of {len(indexed.answers)} reads.",
        "{count} keys were there more than once.",
    )


def _each_once(groups: Iterable[Iterable[str]]) -> list[str]:
    return sorted({key for keys in groups for key in keys})


def _vanished(indexed: LedgerIndex) -> CheckResult:
    seen = union(each.bits for each in indexed.reads)
    if not indexed.finals:
        return unknown("vanished", NO_FINAL)
    if not seen:
        return unknown("vanished", "No read saw any key before the end.")
    return judged(
        "vanished",
        indexed.names(seen & ~indexed.kept_everywhere),
        f"All {seen.bit_count()} keys that a client ever saw are there in the end.",
        f"{{count}} of {seen.bit_count()} keys that a client saw are gone in the end.",
    )


def _members_differ(history: LedgerHistory) -> CheckResult:
    """Of healed members at rest only: whoever reads earlier finds replicas behind, as they may be."""
    members = sorted(history.final)
    if len(members) < 2:
        return unknown("members differ", f"{len(members)} members could be read in the end: nothing to compare.")
    first, *others = members
    counts = Counter(history.final[first])
    return judged(
        "members differ",
        [
            f"{_some(counts - there)} on {first} only, {_some(there - counts)} on {other} only"
            for other in others
            if (there := Counter(history.final[other])) != counts
        ],
        f"{len(members)} members have the same {counts.total()} keys: {few(members)}.",
        f"{{count}} of {len(members)} members have other keys than {first}.",
    )


def _some(keys: Counter[str]) -> str:
    return few(sorted(keys.elements())) or "nothing"

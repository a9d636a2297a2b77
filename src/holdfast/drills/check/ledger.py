"""Rules for the ledger, a grow-only set: every acknowledged key survives, and no read contradicts the writes.

Together, rules 1 to 7 (``lost`` to ``future``) are equivalent to linearizability of the set's writes and of its
reads at the primary endpoint. See docs/explanation/checker.md.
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
    """Check a ledger history and return one result per rule, in a fixed order.

    Raises ValueError if the history is malformed: two operations wrote the same key, an operation ended before it
    began, or an endpoint is neither primary nor replica.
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
    """Check that every member has every acknowledged key, since any member may become the leader."""
    total = indexed.acked.bit_count()
    if not indexed.finals:
        return unknown("lost", NO_FINAL)
    if not total:
        return unknown("lost", "No write was acknowledged.")
    return judged(
        "lost",
        [_missing(indexed, position) for position in places(indexed.acked & ~indexed.kept_everywhere)],
        f"All {total} acknowledged writes are there in the end.",
        f"{{count}} of {total} acknowledged writes are gone in the end.",
    )


def _missing(indexed: LedgerIndex, position: int) -> str:
    write = indexed.writes[position]
    lacking = [member for member, keys in indexed.finals.items() if not keys.bits >> position & 1]
    return f"{write.key}, acknowledged at {at(write.ended_s)}, is not on {few(lacking)}"


def _phantom(indexed: LedgerIndex) -> CheckResult:
    if not indexed.answers:
        return unknown("phantom", NO_READ)
    return judged(
        "phantom",
        _each_once(answer.unexpected for answer in indexed.answers),
        f"Nothing was read that nobody wrote ({len(indexed.answers)} reads).",
        "{count} keys were read that nobody wrote.",
    )


def _resurrected(indexed: LedgerIndex) -> CheckResult:
    if not indexed.answers:
        return unknown("resurrected", NO_READ)
    total = indexed.refused.bit_count()
    return judged(
        "resurrected",
        indexed.names(indexed.refused & union(answer.bits for answer in indexed.answers)),
        f"None of {total} refused writes had an effect.",
        f"{{count}} of {total} writes that were certainly refused were read nevertheless.",
    )


def _duplicated(indexed: LedgerIndex) -> CheckResult:
    if not indexed.answers:
        return unknown("duplicated", NO_READ)
    return judged(
        "duplicated",
        _each_once(answer.doubled for answer in indexed.answers),
        f"Each key was there once in each of {len(indexed.answers)} reads.",
        "{count} keys were there more than once.",
    )


def _each_once(groups: Iterable[Iterable[str]]) -> list[str]:
    return sorted({key for keys in groups for key in keys})


def _vanished(indexed: LedgerIndex) -> CheckResult:
    seen = union(read.bits for read in indexed.reads)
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
    """Compare the members' final reads. Earlier reads are not compared, because replicas may lag."""
    members = sorted(history.final)
    if len(members) < 2:
        return unknown("members differ", f"{len(members)} members could be read in the end: nothing to compare.")
    first, *others = members
    counts = Counter(history.final[first])
    return judged(
        "members differ",
        [
            f"{_some(counts - other_counts)} on {first} only, {_some(other_counts - counts)} on {other} only"
            for other in others
            if (other_counts := Counter(history.final[other])) != counts
        ],
        f"{len(members)} members have the same {counts.total()} keys: {few(members)}.",
        f"{{count}} of {len(members)} members have other keys than {first}.",
    )


def _some(keys: Counter[str]) -> str:
    return few(sorted(keys.elements())) or "nothing"

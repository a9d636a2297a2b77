"""Rules for the ledger, a grow-only set: every acknowledged key survives, and no read contradicts the writes.

Together, rules 1 to 7 (``lost`` to ``future``) are equivalent to linearizability of the set's writes and of its
reads at the primary endpoint. See docs/explanation/checker.md.
"""

from collections import Counter
from collections.abc import Iterable

from holdfast.drills.check.ledger_index import LedgerIndex, bit_positions, build_index, union
from holdfast.drills.check.messages import abbreviate, format_time, make_result, unknown_result
from holdfast.drills.check.ordering import check_dual_primary, check_fork, check_future, check_session, check_stale
from holdfast.drills.check.values import LedgerHistory
from holdfast.drills.record import CheckResult

NO_FINAL_READ = "The final read failed."
NO_READ = "Nothing was ever read."


def check_ledger(history: LedgerHistory) -> tuple[CheckResult, ...]:
    """Check a ledger history and return one result per rule, in a fixed order.

    Raises ValueError if the history is malformed: two operations wrote the same key, an operation ended before it
    began, or an endpoint is neither primary nor replica.
    """
    indexed = build_index(history)
    return (
        _check_lost(indexed),
        _check_phantom(indexed),
        _check_resurrected(indexed),
        _check_duplicated(indexed),
        _check_vanished(indexed),
        check_stale(indexed),
        check_fork(indexed),
        check_future(indexed),
        check_dual_primary(indexed),
        check_session(indexed),
        _check_members_agree(history),
    )


def _check_lost(indexed: LedgerIndex) -> CheckResult:
    """Check that every member has every acknowledged key, since any member may become the leader."""
    total = indexed.acked.bit_count()
    if not indexed.finals:
        return unknown_result("lost", NO_FINAL_READ)
    if not total:
        return unknown_result("lost", "No write was acknowledged.")
    return make_result(
        "lost",
        [
            _describe_lost_write(indexed, position)
            for position in bit_positions(indexed.acked & ~indexed.on_all_members)
        ],
        f"All {total} acknowledged writes are present in the final read.",
        f"{{count}} of {total} acknowledged writes are missing from the final read.",
    )


def _describe_lost_write(indexed: LedgerIndex, position: int) -> str:
    write = indexed.writes[position]
    lacking = [member for member, keys in indexed.finals.items() if not keys.bits >> position & 1]
    return f"{write.key}, acknowledged at {format_time(write.ended_s)}, is not on {abbreviate(lacking)}"


def _check_phantom(indexed: LedgerIndex) -> CheckResult:
    if not indexed.read_results:
        return unknown_result("phantom", NO_READ)
    return make_result(
        "phantom",
        _unique_keys(answer.unexpected for answer in indexed.read_results),
        f"No read returned a key that was never written ({len(indexed.read_results)} reads).",
        "{count} keys were read but never written.",
    )


def _check_resurrected(indexed: LedgerIndex) -> CheckResult:
    if not indexed.read_results:
        return unknown_result("resurrected", NO_READ)
    total = indexed.refused.bit_count()
    return make_result(
        "resurrected",
        indexed.key_names(indexed.refused & union(answer.bits for answer in indexed.read_results)),
        f"None of {total} refused writes had an effect.",
        f"{{count}} of {total} writes that were certainly refused were read nevertheless.",
    )


def _check_duplicated(indexed: LedgerIndex) -> CheckResult:
    if not indexed.read_results:
        return unknown_result("duplicated", NO_READ)
    return make_result(
        "duplicated",
        _unique_keys(answer.duplicates for answer in indexed.read_results),
        f"Each key appeared once in each of {len(indexed.read_results)} reads.",
        "{count} keys appeared more than once.",
    )


def _unique_keys(groups: Iterable[Iterable[str]]) -> list[str]:
    return sorted({key for keys in groups for key in keys})


def _check_vanished(indexed: LedgerIndex) -> CheckResult:
    seen = union(read.bits for read in indexed.reads)
    if not indexed.finals:
        return unknown_result("vanished", NO_FINAL_READ)
    if not seen:
        return unknown_result("vanished", "No read saw any key before the end.")
    return make_result(
        "vanished",
        indexed.key_names(seen & ~indexed.on_all_members),
        f"All {seen.bit_count()} keys that a client ever saw are present in the final read.",
        f"{{count}} of {seen.bit_count()} keys that a client saw are missing from the final read.",
    )


def _check_members_agree(history: LedgerHistory) -> CheckResult:
    """Compare the members' final reads. Earlier reads are not compared, because replicas may lag."""
    members = sorted(history.final)
    if len(members) < 2:
        return unknown_result(
            "members differ", f"{len(members)} members could be read in the end: nothing to compare."
        )
    first, *others = members
    counts = Counter(history.final[first])
    return make_result(
        "members differ",
        [
            f"{_format_keys(counts - other_counts)} on {first} only, "
            f"{_format_keys(other_counts - counts)} on {other} only"
            for other in others
            if (other_counts := Counter(history.final[other])) != counts
        ],
        f"{len(members)} members have the same {counts.total()} keys: {abbreviate(members)}.",
        f"{{count}} of {len(members)} members have different keys from {first}.",
    )


def _format_keys(keys: Counter[str]) -> str:
    return abbreviate(sorted(keys.elements())) or "nothing"

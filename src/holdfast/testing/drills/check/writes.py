"""Rules for the ledger, a set to which clients only add keys: no acknowledged key is lost, and all reads agree.

../README.md explains the rules. The writes and the reads at the primary endpoint (the leader's
address) are linearizable if and only if the first eight rules of `check_ledger` all hold.

Sets of keys are stored as bitsets; see `ledger_index`. The *final read* fetches the keys of every database member
after the cluster has recovered.
"""

from collections import Counter
from collections.abc import Iterable

from holdfast.testing.drills.check.messages import abbreviate, format_time, make_result, unknown_result
from holdfast.testing.drills.check.ordering import (
    check_dual_primary,
    check_fork,
    check_future,
    check_session,
    check_stale,
)
from holdfast.testing.drills.check.values import LedgerHistory
from holdfast.testing.drills.check.write_index import LedgerIndex, bit_positions, build_index, union
from holdfast.testing.drills.record import CheckResult

NO_FINAL_READ = "The final read failed."
NO_READ = "Nothing was ever read."


def check_ledger(history: LedgerHistory) -> tuple[CheckResult, ...]:
    """Check a ledger history and return one result per rule, in a fixed order.

    Raises ValueError if the history is malformed: two operations wrote the same key, an operation ended before it
    began, or an endpoint is neither primary nor replica.
    """
    index = build_index(history)
    return (
        _check_lost(index),
        _check_phantom(index),
        _check_resurrected(index),
        _check_duplicated(index),
        _check_vanished(index),
        check_stale(index),
        check_fork(index),
        check_future(index),
        check_dual_primary(index),
        check_session(index),
        _check_members_agree(history),
    )


def _check_lost(index: LedgerIndex) -> CheckResult:
    """Check that every member has every acknowledged key, since any member may become the leader."""
    total = index.acked_bits.bit_count()
    if not index.final_keys:
        return unknown_result("lost", NO_FINAL_READ)
    if not total:
        return unknown_result("lost", "No write was acknowledged.")
    return make_result(
        "lost",
        [
            _describe_lost_write(index, position)
            for position in bit_positions(index.acked_bits & ~index.bits_on_all_members)
        ],
        f"All {total} acknowledged writes are present in the final read.",
        f"{{count}} of {total} acknowledged writes are missing from the final read.",
    )


def _describe_lost_write(index: LedgerIndex, position: int) -> str:
    write = index.writes[position]
    key_bit = 1 << position
    members_without_key = [member for member, keys in index.final_keys.items() if not keys.bits & key_bit]
    return f"{write.key}, acknowledged at {format_time(write.ended_s)}, is not on {abbreviate(members_without_key)}"


def _check_phantom(index: LedgerIndex) -> CheckResult:
    """Check that no read returned a key that was never written."""
    if not index.read_results:
        return unknown_result("phantom", NO_READ)
    return make_result(
        "phantom",
        _unique_keys(keys.unexpected_keys for keys in index.read_results),
        f"No read returned a key that was never written ({len(index.read_results)} reads).",
        "{count} keys were read but never written.",
    )


def _check_resurrected(index: LedgerIndex) -> CheckResult:
    """Check that no read returned a key whose write was refused."""
    if not index.read_results:
        return unknown_result("resurrected", NO_READ)
    total = index.refused_bits.bit_count()
    return make_result(
        "resurrected",
        index.key_names(index.refused_bits & union(keys.bits for keys in index.read_results)),
        f"None of {total} refused writes had an effect.",
        f"{{count}} of {total} refused writes appeared in a read.",
    )


def _check_duplicated(index: LedgerIndex) -> CheckResult:
    if not index.read_results:
        return unknown_result("duplicated", NO_READ)
    return make_result(
        "duplicated",
        _unique_keys(keys.duplicates for keys in index.read_results),
        f"Each key appeared once in each of {len(index.read_results)} reads.",
        "{count} keys appeared more than once.",
    )


def _unique_keys(groups: Iterable[Iterable[str]]) -> list[str]:
    return sorted({key for keys in groups for key in keys})


def _check_vanished(index: LedgerIndex) -> CheckResult:
    """Check that each key returned by any read is still on every member in the end."""
    seen_bits = union(read.bits for read in index.reads)
    if not index.final_keys:
        return unknown_result("vanished", NO_FINAL_READ)
    if not seen_bits:
        return unknown_result("vanished", "No read before the final one saw any key.")
    return make_result(
        "vanished",
        index.key_names(seen_bits & ~index.bits_on_all_members),
        f"All {seen_bits.bit_count()} keys that a client ever saw are present in the final read.",
        f"{{count}} of {seen_bits.bit_count()} keys that a client saw are missing from the final read.",
    )


def _check_members_agree(history: LedgerHistory) -> CheckResult:
    """Compare the members' final reads. Earlier reads are not compared, because replicas may lag."""
    members = sorted(history.final_keys)
    if len(members) < 2:
        return unknown_result(
            "members differ", f"The final read reached only {len(members)} members: nothing to compare."
        )
    first, *others = members
    first_keys = Counter(history.final_keys[first])
    differences = []
    for other in others:
        other_keys = Counter(history.final_keys[other])
        if other_keys != first_keys:
            differences.append(
                f"{_format_keys(first_keys - other_keys)} on {first} only, "
                f"{_format_keys(other_keys - first_keys)} on {other} only"
            )
    return make_result(
        "members differ",
        differences,
        f"{len(members)} members have the same {first_keys.total()} keys: {abbreviate(members)}.",
        f"{{count}} of {len(members)} members have different keys from {first}.",
    )


def _format_keys(keys: Counter[str]) -> str:
    return abbreviate(sorted(keys.elements())) or "nothing"

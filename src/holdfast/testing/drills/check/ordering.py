"""Ordering rules for the ledger: which keys a read must contain, and whether one order explains all reads.

The ledger is a set to which clients only add keys. A *primary read* reads the whole set at the primary endpoint,
which is the address of the database's leader. Sets of keys are stored as bitsets; see `ledger_index`.

../README.md explains the rules. One operation precedes another only if it ended strictly
before the other began. Overlapping operations may take effect in either order, so they cause no false alarm.
"""

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Sequence
from itertools import pairwise
from typing import NamedTuple

from holdfast.common.grouping import group_by_key
from holdfast.testing.drills.check.messages import abbreviate, format_time, make_result, unknown_result
from holdfast.testing.drills.check.write_index import IndexedRead, LedgerIndex, bit_positions
from holdfast.testing.drills.history import Request
from holdfast.testing.drills.record import CheckResult


class Requirement(NamedTuple):
    """After the time ``from_s``, reads must contain the keys in the bitset ``bits << shift``.

    The shift saves memory. The bitset of a single key, ``1 << position``, can be as large as a bitset of all keys, so
    a single key is stored with ``bits=1`` and ``shift=position``.
    """

    from_s: float
    bits: int
    shift: int


def check_stale(index: LedgerIndex) -> CheckResult:
    """Check that a primary read contains every key that was known before the read could take effect.

    A key is known once its write was acknowledged or a primary read returned it. Replica reads are exempt, because
    nothing limits how far a replica may lag.
    """
    if not (total := len(index.primary_reads)):
        return unknown_result("stale", "There were no reads at the primary endpoint.")
    requirements = sorted(
        Requirement(known_s, bits=1, shift=position) for position, known_s in enumerate(index.known_since_s)
    )
    timed_reads = ((_earliest_effect_s(index, indexed_read), indexed_read) for indexed_read in index.primary_reads)
    return make_result(
        "stale",
        _find_incomplete_reads(index, timed_reads, requirements),
        f"Each of {total} reads at the primary endpoint contained all required keys.",
        f"{{count}} of {total} reads at the primary endpoint lacked keys already acknowledged or read.",
    )


def _find_incomplete_reads(
    index: LedgerIndex, timed_reads: Iterable[tuple[float, IndexedRead]], requirements: Sequence[Requirement]
) -> Iterator[str]:
    """Describe each read that lacks a required key.

    ``timed_reads`` pairs each read with a time. The read must meet all ``requirements`` from before that time.
    ``requirements`` must be sorted. The reads are visited in time order, so the set of required keys only grows.
    """
    required_bits = cursor = 0
    for moment_s, indexed_read in sorted(timed_reads, key=lambda timed_read: timed_read[0]):
        while cursor < len(requirements) and requirements[cursor].from_s < moment_s:
            required_bits |= requirements[cursor].bits << requirements[cursor].shift
            cursor += 1
        if missing_bits := required_bits & ~indexed_read.bits:
            yield f"{format_read(indexed_read)} lacks {abbreviate(index.key_names(missing_bits))}"


def _earliest_effect_s(index: LedgerIndex, indexed_read: IndexedRead) -> float:
    """Return the earliest time at which a read can take effect: when the read and every write it saw have begun."""
    if not indexed_read.bits:
        return indexed_read.read.started_s
    latest_write = index.writes[indexed_read.bits.bit_length() - 1]
    return max(latest_write.started_s, indexed_read.read.started_s)


def format_read(indexed_read: IndexedRead) -> str:
    """Describe a read by its endpoint, node, session and start time."""
    read = indexed_read.read
    on_node = f" on {read.node}" if read.node else ""
    return f"{read.endpoint} read{on_node} by {read.session} at {format_time(read.started_s)}"


def check_fork(index: LedgerIndex) -> CheckResult:
    """Check that, of any two primary reads, one contains all keys of the other.

    Replica reads are exempt: two healthy replicas may show concurrent commits in different orders.
    """
    if len(index.primary_reads) < 2:
        return unknown_result(
            "fork", f"{len(index.primary_reads)} reads at the primary endpoint: nothing to compare."
        )
    by_size = sorted(index.primary_reads, key=lambda indexed_read: indexed_read.bits.bit_count())
    return make_result(
        "fork",
        [_describe_fork(index, small, large) for small, large in pairwise(by_size) if small.bits & ~large.bits],
        f"One order of writes explains all {len(index.primary_reads)} reads at the primary endpoint.",
        f"In {{count}} pairs among {len(index.primary_reads)} reads at the primary endpoint, "
        "each read lacks a key that the other saw.",
    )


def _describe_fork(index: LedgerIndex, small: IndexedRead, large: IndexedRead) -> str:
    return (
        f"{format_read(small)} saw {abbreviate(index.key_names(small.bits & ~large.bits))}, "
        f"{format_read(large)} saw {abbreviate(index.key_names(large.bits & ~small.bits))} instead"
    )


def check_future(index: LedgerIndex) -> CheckResult:
    """Check that no read sees a write that had not begun. A violation means the drill's clock is wrong."""
    if not index.reads:
        return unknown_result("future", "There was no read before the final one.")
    write_starts_s = [write.started_s for write in index.writes]
    violations = []
    for indexed_read in index.reads:
        first_future_position = bisect_right(write_starts_s, indexed_read.read.ended_s)
        if future_bits := _clear_bits_below(indexed_read.bits, first_future_position):
            violations.append(f"{format_read(indexed_read)} saw {abbreviate(index.key_names(future_bits))}")
    return make_result(
        "future",
        violations,
        f"None of {len(index.reads)} reads saw a write before it began.",
        f"{{count}} of {len(index.reads)} reads saw a write before it began: the drill's clock is wrong.",
    )


def _clear_bits_below(bits: int, position: int) -> int:
    return (bits >> position) << position


def check_dual_primary(index: LedgerIndex) -> CheckResult:
    """Check that once a timeline has acknowledged a write, no later write succeeds on an older timeline.

    A timeline is a number that the database reports with each write. It rises when a new leader takes over.
    """
    acked_writes = [(write, write.timeline) for write in index.writes if write.ok and write.timeline is not None]
    if not acked_writes:
        return unknown_result("dual primary", "No acknowledgement reported its timeline.")
    timelines = sorted({timeline for _, timeline in acked_writes})
    return make_result(
        "dual primary",
        _find_old_timeline_writes(acked_writes),
        f"{len(acked_writes)} acknowledgements came from {_format_timelines(timelines)}.",
        f"{{count}} of {len(acked_writes)} writes were acknowledged on an old timeline "
        "after a newer one had taken over.",
    )


def _format_timelines(timelines: Sequence[int]) -> str:
    if len(timelines) == 1:
        return f"timeline {timelines[0]} alone"
    return f"timelines {', '.join(map(str, timelines))}, one after the other"


def _find_old_timeline_writes(acked_writes: Sequence[tuple[Request, int]]) -> Iterator[str]:
    """Describe each write that succeeded on an old timeline, but began after a success on a newer timeline.

    ``acked_writes`` pairs each write with its timeline, and is sorted by the writes' start times.
    """
    acknowledgements = sorted((write.ended_s, timeline) for write, timeline in acked_writes)
    newest_timeline, cursor = -1, 0
    for write, timeline in acked_writes:
        # Advance over all acknowledgements that preceded the start of this write.
        while acknowledgements[cursor][0] < write.started_s:
            _, earlier_timeline = acknowledgements[cursor]
            newest_timeline = max(newest_timeline, earlier_timeline)
            cursor += 1
        if timeline < newest_timeline:
            on_host = f" on {write.host}" if write.host else ""
            yield (
                f"{write.key} began at {format_time(write.started_s)} and was acknowledged{on_host} "
                f"on timeline {timeline}; timeline {newest_timeline} had already acknowledged a write"
            )


def check_session(index: LedgerIndex) -> CheckResult:
    """Check that a primary read contains its session's acknowledged writes, and every key the session read before."""
    reads_by_session = group_by_key((indexed_read.read.session, indexed_read) for indexed_read in index.primary_reads)
    write_positions = group_by_key(
        (index.writes[position].session, position) for position in bit_positions(index.acked_bits)
    )
    checked_count, violations = 0, list[str]()
    for session, reads in sorted(reads_by_session.items()):
        requirements = [
            Requirement(index.writes[position].ended_s, bits=1, shift=position)
            for position in write_positions.get(session, ())
        ]
        requirements += [Requirement(indexed_read.read.ended_s, indexed_read.bits, shift=0) for indexed_read in reads]
        requirements.sort()
        timed_reads = [(indexed_read.read.started_s, indexed_read) for indexed_read in reads]
        # Only reads that follow another operation of their session can break this rule.
        checked_count += sum(started_s > requirements[0].from_s for started_s, _ in timed_reads)
        violations += _find_incomplete_reads(index, timed_reads, requirements)
    if not checked_count:
        reason = "No read at the primary endpoint followed another operation of the same session."
        return unknown_result("session", reason)
    return make_result(
        "session",
        violations,
        f"{checked_count} reads contained all keys that their session had written or read before.",
        f"{{count}} of {checked_count} reads lacked keys that their session had written or read before.",
    )

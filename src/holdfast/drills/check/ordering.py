"""Ordering rules for the ledger: which keys a read must contain, and whether one order explains all reads.

Two operations are ordered if one ended before the other began; with equal times they count as concurrent. So these
rules never reject a history that has a valid order.
"""

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Sequence
from itertools import pairwise

from holdfast.drills.check.ledger_index import IndexedRead, LedgerIndex, bit_positions
from holdfast.drills.check.messages import abbreviate, format_time, make_result, unknown_result
from holdfast.drills.history import Request
from holdfast.drills.record import CheckResult
from holdfast.model.grouping import group_by_key


def check_stale(indexed: LedgerIndex) -> CheckResult:
    """Rule 6: a read contains all keys known at its start, or at the start of the latest write that it saw.

    A replica read only needs the keys known for longer than the declared bound. Without a bound it is not checked.
    """
    bound_s = indexed.replica_bound_s
    replicas = indexed.replicas if bound_s is not None else ()
    if not indexed.primary and not replicas:
        return unknown_result("stale", "No read at the primary endpoint, and none at a replica that has a bound.")
    total = len(indexed.primary) + len(replicas)
    return make_result(
        "stale",
        [*_find_stale_reads(indexed, indexed.primary, 0.0), *_find_stale_reads(indexed, replicas, bound_s or 0.0)],
        f"Each of {_describe_read_counts(indexed)} contained all required keys.",
        f"{{count}} of {total} reads ({_describe_read_counts(indexed)}) lacked keys that were known before.",
    )


def _describe_read_counts(indexed: LedgerIndex) -> str:
    primary = f"{len(indexed.primary)} reads at the primary endpoint"
    if not indexed.replicas:
        return primary
    if indexed.replica_bound_s is None:
        return f"{primary} ({len(indexed.replicas)} at replicas are not judged: no bound is declared)"
    return f"{primary} and {len(indexed.replicas)} at replicas (at most {indexed.replica_bound_s:g} s behind)"


def _find_stale_reads(indexed: LedgerIndex, reads: Sequence[IndexedRead], bound_s: float) -> Iterator[str]:
    """Describe each read that lacks required keys. Reads are visited in time order, so the required set grows."""
    order = sorted(range(len(indexed.writes)), key=indexed.known_s.__getitem__)
    required = cursor = 0
    for moment_s, observed in sorted(
        ((_earliest_effect_s(indexed, read), read) for read in reads), key=lambda pair: pair[0]
    ):
        while cursor < len(order) and indexed.known_s[order[cursor]] < moment_s - bound_s:
            required |= 1 << order[cursor]
            cursor += 1
        if required & ~observed.bits:
            yield f"{format_read(observed)} lacks {abbreviate(indexed.key_names(required & ~observed.bits))}"


def _earliest_effect_s(indexed: LedgerIndex, observed: IndexedRead) -> float:
    """Return the earliest time a read can take effect: its start, or the latest start of a write that it saw."""
    latest = indexed.writes[observed.bits.bit_length() - 1].started_s if observed.bits else observed.read.started_s
    return max(latest, observed.read.started_s)


def format_read(observed: IndexedRead) -> str:
    """Describe a read by its endpoint, node, session and start time."""
    on_node = f" on {observed.read.node}" if observed.read.node else ""
    return (
        f"{observed.read.endpoint} read{on_node} by {observed.read.session} at {format_time(observed.read.started_s)}"
    )


def check_fork(indexed: LedgerIndex) -> CheckResult:
    """Rule 7: of any two primary reads, one contains the other.

    Replica reads are exempt: two healthy replicas may show concurrent commits in different orders.
    """
    if len(indexed.primary) < 2:
        return unknown_result("fork", f"{len(indexed.primary)} reads at the primary endpoint: nothing to compare.")
    by_size = sorted(indexed.primary, key=lambda observed: observed.bits.bit_count())
    return make_result(
        "fork",
        [_describe_fork(indexed, small, large) for small, large in pairwise(by_size) if small.bits & ~large.bits],
        f"One order of writes explains all {len(indexed.primary)} reads at the primary endpoint.",
        f"{{count}} pairs of {len(indexed.primary)} reads at the primary endpoint each lack what the other saw.",
    )


def _describe_fork(indexed: LedgerIndex, small: IndexedRead, large: IndexedRead) -> str:
    return (
        f"{format_read(small)} saw {abbreviate(indexed.key_names(small.bits & ~large.bits))}, "
        f"{format_read(large)} saw {abbreviate(indexed.key_names(large.bits & ~small.bits))} instead"
    )


def check_future(indexed: LedgerIndex) -> CheckResult:
    """Rule 7, second half: no read sees a write that had not begun. A violation means the drill's clock is wrong."""
    if not indexed.reads:
        return unknown_result("future", "No read before the end.")
    starts_s = [write.started_s for write in indexed.writes]
    return make_result(
        "future",
        [
            f"{format_read(observed)} saw {abbreviate(indexed.key_names(early))}"
            for observed in indexed.reads
            if (early := _bits_from(observed.bits, bisect_right(starts_s, observed.read.ended_s)))
        ],
        f"None of {len(indexed.reads)} reads saw a write before it began.",
        f"{{count}} of {len(indexed.reads)} reads saw a write before it began: the drill's clock is wrong.",
    )


def _bits_from(bits: int, position: int) -> int:
    return bits >> position << position


def check_dual_primary(indexed: LedgerIndex) -> CheckResult:
    """Rule 8: after a newer timeline has acknowledged a write, no older one acknowledges a write begun later."""
    acknowledged = [(write, write.timeline) for write in indexed.writes if write.ok and write.timeline is not None]
    if not acknowledged:
        return unknown_result("dual primary", "No acknowledgement reported its timeline.")
    timelines = sorted({timeline for _, timeline in acknowledged})
    return make_result(
        "dual primary",
        _find_old_timeline_writes(acknowledged),
        f"{len(acknowledged)} acknowledgements came from {_format_timelines(timelines)}.",
        f"{{count}} of {len(acknowledged)} writes were acknowledged on an old timeline "
        "after a newer one had taken over.",
    )


def _format_timelines(timelines: Sequence[int]) -> str:
    if len(timelines) == 1:
        return f"timeline {timelines[0]} alone"
    return f"timelines {', '.join(map(str, timelines))}, one after the other"


def _find_old_timeline_writes(acknowledged: Sequence[tuple[Request, int]]) -> Iterator[str]:
    """Describe each write that an older timeline acknowledged although a newer one was active before it began."""
    ended = sorted(acknowledged, key=lambda pair: pair[0].ended_s)
    newest, cursor = -1, 0
    for write, timeline in acknowledged:
        while ended[cursor][0].ended_s < write.started_s:
            newest, cursor = max(newest, ended[cursor][1]), cursor + 1
        if timeline < newest:
            on_host = f" on {write.host}" if write.host else ""
            yield (
                f"{write.key} was begun at {format_time(write.started_s)} and acknowledged{on_host} "
                f"on timeline {timeline}; timeline {newest} had acknowledged before"
            )


def check_session(indexed: LedgerIndex) -> CheckResult:
    """Rule 9: at the primary endpoint a session sees its own acknowledged writes and every key it read before."""
    ordered = sorted(indexed.primary, key=lambda observed: (observed.read.session, observed.read.started_s))
    reads = group_by_key((observed.read.session, observed) for observed in ordered)
    required = _required_by_session(indexed)
    checked_reads = sum(
        _has_history(required.get(name, ()), observed)
        for name, session_reads in reads.items()
        for observed in session_reads
    )
    if not checked_reads:
        return unknown_result(
            "session", "No session read at the primary endpoint after a write or a read of its own."
        )
    return make_result(
        "session",
        [
            text
            for name, session_reads in reads.items()
            for text in _find_session_violations(indexed, session_reads, required.get(name, ()))
        ],
        f"{checked_reads} reads contained all keys that their session had written or read before.",
        f"{{count}} of {checked_reads} reads lacked keys that their session had written or read before.",
    )


# Entries of (time in seconds, bits, shift): after that time, reads must contain ``bits << shift``. The shift is
# deferred because even a single shifted bit can take as much memory as a bitset of all keys.
RequiredKeys = tuple[tuple[float, int, int], ...]


def _required_by_session(indexed: LedgerIndex) -> dict[str, RequiredKeys]:
    """Return, for each session, the keys that its reads must contain and from when, sorted by time."""
    by_session: dict[str, list[tuple[float, int, int]]] = {}
    for position in bit_positions(indexed.acked):
        write = indexed.writes[position]
        by_session.setdefault(write.session, []).append((write.ended_s, 1, position))
    for observed in indexed.primary:
        by_session.setdefault(observed.read.session, []).append((observed.read.ended_s, observed.bits, 0))
    return {name: tuple(sorted(requirements)) for name, requirements in by_session.items()}


def _has_history(requirements: RequiredKeys, observed: IndexedRead) -> bool:
    return bool(requirements) and requirements[0][0] < observed.read.started_s


def _find_session_violations(
    indexed: LedgerIndex, reads: Iterable[IndexedRead], requirements: RequiredKeys
) -> Iterator[str]:
    required = cursor = 0
    for observed in reads:
        while cursor < len(requirements) and requirements[cursor][0] < observed.read.started_s:
            _, bits, shift = requirements[cursor]
            required |= bits << shift
            cursor += 1
        if required & ~observed.bits:
            yield f"{format_read(observed)} lacks {abbreviate(indexed.key_names(required & ~observed.bits))}"

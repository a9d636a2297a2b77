"""Rules about the order of things: what a read had to contain, and whether one order explains all reads.

Two operations are in order when one ended before the other began; with equal times they overlap. So no rule here
ever accuses a history that some order explains.
"""

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Sequence
from itertools import pairwise

from holdfast.drills.check.ledger_index import LedgerIndex, Seen, places
from holdfast.drills.check.messages import at, few, judged, unknown
from holdfast.drills.history import Request
from holdfast.drills.record import CheckResult
from holdfast.model.grouping import grouped


def stale(indexed: LedgerIndex) -> CheckResult:
    """Rule 6: a read contains what was known when it began, or when the latest write that it saw began.

    At replicas only what was known longer ago than the declared bound; without a bound they are not judged.
    """
    bound_s = indexed.replica_bound_s
    replicas = indexed.replicas if bound_s is not None else ()
    if not indexed.primary and not replicas:
        return unknown("stale", "No read at the primary endpoint, and none at a replica that has a bound.")
    total = len(indexed.primary) + len(replicas)
    return judged(
        "stale",
        [*_lacking(indexed, indexed.primary, 0.0), *_lacking(indexed, replicas, bound_s or 0.0)],
        f"Each of {_kinds(indexed)} held all it had to.",
        f"{{count}} of {total} reads ({_kinds(indexed)}) lacked keys that were known before.",
    )


def _kinds(indexed: LedgerIndex) -> str:
    primary = f"{len(indexed.primary)} reads at the primary endpoint"
    if not indexed.replicas:
        return primary
    if indexed.replica_bound_s is None:
        return f"{primary} ({len(indexed.replicas)} at replicas are not judged: no bound is declared)"
    return f"{primary} and {len(indexed.replicas)} at replicas (at most {indexed.replica_bound_s:g} s behind)"


def _lacking(indexed: LedgerIndex, reads: Sequence[Seen], bound_s: float) -> Iterator[str]:
    """Say which reads lack what; the keys a read must contain grow with the moment it stands for."""
    order = sorted(range(len(indexed.writes)), key=indexed.known_s.__getitem__)
    required = taken = 0
    for moment_s, seen in sorted(((_moment_s(indexed, each), each) for each in reads), key=lambda pair: pair[0]):
        while taken < len(order) and indexed.known_s[order[taken]] < moment_s - bound_s:
            required |= 1 << order[taken]
            taken += 1
        if required & ~seen.bits:
            yield f"{said(seen)} lacks {few(indexed.names(required & ~seen.bits))}"


def _moment_s(indexed: LedgerIndex, seen: Seen) -> float:
    """Return the earliest moment a read can stand for: its start, or the latest start of a write that it saw."""
    latest = indexed.writes[seen.bits.bit_length() - 1].started_s if seen.bits else seen.read.started_s
    return max(latest, seen.read.started_s)


def said(seen: Seen) -> str:
    """Return a read in words."""
    where = f" on {seen.read.node}" if seen.read.node else ""
    return f"{seen.read.endpoint} read{where} by {seen.read.session} at {at(seen.read.started_s)}"


def fork(indexed: LedgerIndex) -> CheckResult:
    """Rule 7: of two primary reads one contains the other.

    Not asked of replicas: two healthy replicas may show two concurrent commits in two orders.
    """
    if len(indexed.primary) < 2:
        return unknown("fork", f"{len(indexed.primary)} reads at the primary endpoint: nothing to compare.")
    by_size = sorted(indexed.primary, key=lambda each: each.bits.bit_count())
    return judged(
        "fork",
        [_split(indexed, small, large) for small, large in pairwise(by_size) if small.bits & ~large.bits],
        f"One order of writes explains all {len(indexed.primary)} reads at the primary endpoint.",
        f"{{count}} pairs of {len(indexed.primary)} reads at the primary endpoint each lack what the other saw.",
    )


def _split(indexed: LedgerIndex, small: Seen, large: Seen) -> str:
    return (
        f"{said(small)} saw {few(indexed.names(small.bits & ~large.bits))}, "
        f"{said(large)} saw {few(indexed.names(large.bits & ~small.bits))} instead"
    )


def future(indexed: LedgerIndex) -> CheckResult:
    """Rule 7, second half: nobody sees a write that had not begun. Whoever does has a wrong clock: ours."""
    if not indexed.reads:
        return unknown("future", "No read before the end.")
    starts_s = [each.started_s for each in indexed.writes]
    return judged(
        "future",
        [
            f"{said(each)} saw {few(indexed.names(early))}"
            for each in indexed.reads
            if (early := _from(each.bits, bisect_right(starts_s, each.read.ended_s)))
        ],
        f"None of {len(indexed.reads)} reads saw a write before it began.",
        f"{{count}} of {len(indexed.reads)} reads saw a write before it began: the measuring itself is wrong.",
    )


def _from(bits: int, place: int) -> int:
    return bits >> place << place


def dual_primary(indexed: LedgerIndex) -> CheckResult:
    """Rule 8: once a newer timeline has acknowledged, no older one acknowledges a request that began later."""
    acknowledged = [(each, each.timeline) for each in indexed.writes if each.ok and each.timeline is not None]
    if not acknowledged:
        return unknown("dual primary", "No acknowledgement told its timeline.")
    timelines = sorted({timeline for _, timeline in acknowledged})
    return judged(
        "dual primary",
        _second_writers(acknowledged),
        f"{len(acknowledged)} acknowledgements came from {_in_turn(timelines)}.",
        f"{{count}} of {len(acknowledged)} writes were acknowledged on an old timeline "
        "after a newer one had taken over.",
    )


def _in_turn(timelines: Sequence[int]) -> str:
    if len(timelines) == 1:
        return f"timeline {timelines[0]} alone"
    return f"timelines {', '.join(map(str, timelines))}, one after the other"


def _second_writers(acknowledged: Sequence[tuple[Request, int]]) -> Iterator[str]:
    """Walk through the writes by their start, with the newest timeline that had acknowledged by then."""
    ended = sorted(acknowledged, key=lambda pair: pair[0].ended_s)
    newest, taken = -1, 0
    for write, timeline in acknowledged:
        while ended[taken][0].ended_s < write.started_s:
            newest, taken = max(newest, ended[taken][1]), taken + 1
        if timeline < newest:
            where = f" on {write.host}" if write.host else ""
            yield (
                f"{write.key} was begun at {at(write.started_s)} and acknowledged{where} on timeline {timeline}; "
                f"timeline {newest} had acknowledged before"
            )


def session(indexed: LedgerIndex) -> CheckResult:
    """Rule 9: at the primary endpoint a session sees its own acknowledged writes, and all that it saw before."""
    ordered = sorted(indexed.primary, key=lambda each: (each.read.session, each.read.started_s))
    reads = grouped((each.read.session, each) for each in ordered)
    owed = _owed(indexed)
    asked = sum(_has_history(owed.get(name, ()), each) for name, of in reads.items() for each in of)
    if not asked:
        return unknown("session", "No session read at the primary endpoint after a write or a read of its own.")
    return judged(
        "session",
        [text for name, of in reads.items() for text in _behind(indexed, of, owed.get(name, ()))],
        f"{asked} reads held what their own session had written and read before.",
        f"{{count}} of {asked} reads lacked what their own session had written or read before.",
    )


# From when on (seconds) which keys are owed: bits, and by how much they must be shifted. A single shifted bit is as
# long as all keys, so it is not shifted before it is needed.
Owed = tuple[tuple[float, int, int], ...]


def _owed(indexed: LedgerIndex) -> dict[str, Owed]:
    """Return for each session, from when on which keys were owed to it, sorted by time."""
    found: dict[str, list[tuple[float, int, int]]] = {}
    for place in places(indexed.acked):
        write = indexed.writes[place]
        found.setdefault(write.session, []).append((write.ended_s, 1, place))
    for each in indexed.primary:
        found.setdefault(each.read.session, []).append((each.read.ended_s, each.bits, 0))
    return {name: tuple(sorted(debts)) for name, debts in found.items()}


def _has_history(debts: Owed, seen: Seen) -> bool:
    return bool(debts) and debts[0][0] < seen.read.started_s


def _behind(indexed: LedgerIndex, reads: Iterable[Seen], debts: Owed) -> Iterator[str]:
    owed = taken = 0
    for seen in reads:
        while taken < len(debts) and debts[taken][0] < seen.read.started_s:
            owed, taken = owed | debts[taken][1] << debts[taken][2], taken + 1
        if owed & ~seen.bits:
            yield f"{said(seen)} lacks {few(indexed.names(owed & ~seen.bits))}"

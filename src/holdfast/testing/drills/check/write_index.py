"""Index a ledger history for checking: every set of keys becomes a bitset, an integer with one bit per key.

The ledger is a set to which clients only add keys. Bitsets make it fast to compare large sets of keys. Bits are
ordered by the start time of the writes, so the highest bit of a read stands for the latest write that the read saw.
"""

import math
from collections import Counter, deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import reduce
from itertools import repeat
from operator import and_, or_

from holdfast.testing.drills.check.values import PRIMARY, REPLICA, LedgerHistory, SetRead, require_ordered_times
from holdfast.testing.drills.history import Outcome, Request

ASCII_ONE = ord("1")


@dataclass(frozen=True, slots=True)
class Keys:
    """The keys that one read returned.

    - ``bits``: the bitset of the returned keys, except for ``unexpected_keys``.
    - ``duplicates``: the keys that the read returned more than once.
    - ``unexpected_keys``: the returned keys that no client wrote.
    """

    bits: int
    duplicates: tuple[str, ...] = ()
    unexpected_keys: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class IndexedRead:
    """A read and the keys it saw."""

    read: SetRead
    keys: Keys

    @property
    def bits(self) -> int:
        """The bitset of the written keys that the read saw."""
        return self.keys.bits


@dataclass(frozen=True, slots=True)
class LedgerIndex:
    """A ledger history as bitsets. Bit n stands for ``writes[n]``; ``writes`` are sorted by start time.

    - ``acked_bits``, ``refused_bits``: the writes that were acknowledged, and those that certainly failed.
    - ``primary_reads``, ``replica_reads``: the reads that were sent to the leader's and to the replicas' address.
    - ``final_keys``: the keys that each member had in the end, by member name.
    - ``known_since_s``: for each write, the time from which every primary read must contain its key. That is when the
      write was acknowledged or when a primary read first returned the key, whichever is earlier. It is infinity if
      neither happened.
    """

    writes: tuple[Request, ...]
    acked_bits: int
    refused_bits: int
    primary_reads: tuple[IndexedRead, ...]
    replica_reads: tuple[IndexedRead, ...]
    final_keys: Mapping[str, Keys]
    known_since_s: tuple[float, ...]

    @property
    def reads(self) -> tuple[IndexedRead, ...]:
        """Return all reads but the final ones."""
        return self.primary_reads + self.replica_reads

    @property
    def read_results(self) -> tuple[Keys, ...]:
        """Return the keys of every read, including the final reads."""
        return (*(read.keys for read in self.reads), *self.final_keys.values())

    @property
    def bits_on_all_members(self) -> int:
        """Return the bitset of the keys that every member has in the end. Requires at least one final read."""
        return reduce(and_, (keys.bits for keys in self.final_keys.values()))

    def key_names(self, bits: int) -> tuple[str, ...]:
        """Return the keys that a bitset stands for."""
        return tuple(self.writes[position].key for position in bit_positions(bits))


def build_index(history: LedgerHistory) -> LedgerIndex:
    """Build the index of a history.

    Raises ValueError if two operations wrote one key, an operation ended before it began, or an endpoint is unknown.
    """
    _validate_history(history)
    writes = tuple(sorted(history.writes, key=lambda write: write.started_s))
    position_by_key = {write.key: position for position, write in enumerate(writes)}
    reads = tuple(IndexedRead(read, encode_keys(read.keys, position_by_key)) for read in history.reads)
    primary_reads = tuple(indexed_read for indexed_read in reads if indexed_read.read.endpoint == PRIMARY)
    return LedgerIndex(
        writes=writes,
        acked_bits=_outcome_bitset(writes, Outcome.OK),
        refused_bits=_outcome_bitset(writes, Outcome.FAIL),
        primary_reads=primary_reads,
        replica_reads=tuple(indexed_read for indexed_read in reads if indexed_read.read.endpoint == REPLICA),
        final_keys={member: encode_keys(keys, position_by_key) for member, keys in history.final_keys.items()},
        known_since_s=_compute_known_since_s(writes, primary_reads),
    )


def encode_keys(keys: Sequence[str], position_by_key: Mapping[str, int]) -> Keys:
    """Encode a multiset of keys. ``position_by_key`` has the bit position of each written key."""
    try:
        # This is the fast path for the usual case, in which every key was written by a client.
        bits = make_bitset(map(position_by_key.__getitem__, keys), len(position_by_key))
        unexpected: set[str] = set()
    except KeyError:
        bits = make_bitset((position_by_key[key] for key in keys if key in position_by_key), len(position_by_key))
        unexpected = set(keys) - position_by_key.keys()
    distinct_count = bits.bit_count() + len(unexpected)
    duplicates: tuple[str, ...] = ()
    if len(keys) != distinct_count:
        duplicates = tuple(sorted(key for key, count in Counter(keys).items() if count > 1))
    return Keys(bits, duplicates, tuple(sorted(unexpected)))


def make_bitset(positions: Iterable[int], size: int) -> int:
    """Return the bitset with the given positions set. All positions must be below ``size``."""
    digits = bytearray(b"0") * (size + 1)
    # The next line does `for position in positions: digits[position] = ASCII_ONE`, but three times faster, which
    # matters with millions of keys. The zero-length deque serves only to consume the iterator.
    deque(map(digits.__setitem__, positions, repeat(ASCII_ONE)), maxlen=0)
    digits.reverse()
    return int(digits, 2)


def bit_positions(bits: int) -> Iterator[int]:
    """Yield the positions of the set bits, lowest first."""
    digits_lowest_first = f"{bits:b}"[::-1]
    position = digits_lowest_first.find("1")
    while position >= 0:
        yield position
        position = digits_lowest_first.find("1", position + 1)


def union(bitsets: Iterable[int]) -> int:
    """Return the union of the bitsets."""
    return reduce(or_, bitsets, 0)


def _compute_known_since_s(writes: Sequence[Request], primary_reads: Iterable[IndexedRead]) -> tuple[float, ...]:
    """Return, for each write, the time after which primary reads must see it; see `LedgerIndex.known_since_s`.

    Reads of replicas do not count: even in a healthy cluster, a replica may show a commit before the leader does.
    """
    deadlines_s = [write.ended_s if write.outcome is Outcome.OK else math.inf for write in writes]
    seen_bits = 0
    for indexed_read in sorted(primary_reads, key=lambda indexed_read: indexed_read.read.ended_s):
        for position in bit_positions(indexed_read.bits & ~seen_bits):
            deadlines_s[position] = min(deadlines_s[position], indexed_read.read.ended_s)
        seen_bits |= indexed_read.bits
    return tuple(deadlines_s)


def _outcome_bitset(writes: Sequence[Request], outcome: Outcome) -> int:
    return make_bitset((position for position, write in enumerate(writes) if write.outcome is outcome), len(writes))


def _validate_history(history: LedgerHistory) -> None:
    duplicate_keys = [key for key, count in Counter(write.key for write in history.writes).items() if count > 1]
    if duplicate_keys:
        raise ValueError(
            f"key {duplicate_keys[0]} is written by two operations: record a write and its retries as one"
        )
    require_ordered_times((*history.writes, *history.reads))
    invalid_endpoints = sorted({read.endpoint for read in history.reads} - {PRIMARY, REPLICA})
    if invalid_endpoints:
        raise ValueError(f"unknown endpoint {invalid_endpoints[0]!r}: it must be {PRIMARY} or {REPLICA}")

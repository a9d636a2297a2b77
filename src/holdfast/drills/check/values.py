"""The client histories that the checker reads. Times are seconds of one monotonic clock."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from holdfast.drills.history import History, Outcome

PRIMARY, REPLICA = "primary", "replica"


@dataclass(frozen=True, slots=True)
class SetRead:
    """One read of the whole set. ``endpoint`` is PRIMARY or REPLICA. ``keys`` preserves duplicates."""

    session: str
    endpoint: str
    started_s: float
    ended_s: float
    keys: tuple[str, ...]
    node: str = ""


@dataclass(frozen=True, slots=True)
class LedgerHistory:
    """The history of a grow-only set: its writes, its reads, and each member's keys after recovery.

    A write is one insert of a new key, including its idempotent retries. ``final`` is empty if no final read
    succeeded. ``replica_bound_s`` limits how stale a replica's answer may be; None means no limit.
    """

    writes: History
    reads: tuple[SetRead, ...]
    final: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    replica_bound_s: float | None = None


@dataclass(frozen=True, slots=True)
class RegisterWrite:
    """A compare-and-set of one register from ``expected`` to ``value``.

    ``version`` is the new version that the store returned (``ver + 1``), or None unless acknowledged. An operation
    that completed but did not find the expected value is a FAIL, since it had no effect.
    """

    session: str
    key: str
    value: str
    expected: str
    version: int | None
    started_s: float
    ended_s: float
    outcome: Outcome


@dataclass(frozen=True, slots=True)
class RegisterRead:
    """A read of one register at the primary endpoint."""

    session: str
    key: str
    value: str
    version: int
    started_s: float
    ended_s: float


@dataclass(frozen=True, slots=True)
class RegisterHistory:
    """The history of all registers. ``initial`` and ``final`` (empty if unread) map keys to (value, version)."""

    writes: tuple[RegisterWrite, ...]
    reads: tuple[RegisterRead, ...]
    initial: Mapping[str, tuple[str, int]]
    final: Mapping[str, tuple[str, int]] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class BankRead:
    """All balances as one transaction saw them on ``node``."""

    session: str
    started_s: float
    ended_s: float
    balances: tuple[int, ...]
    node: str = ""


@dataclass(frozen=True, slots=True)
class BankHistory:
    """The history of the bank workload. ``total`` is the initial sum of all balances, which must never change."""

    total: int
    transfers_ok: int
    reads: tuple[BankRead, ...]
    final: tuple[int, ...] = ()


@dataclass(frozen=True, slots=True)
class CacheHistory:
    """The writes to the cache, and its keys in the end (None if they could not be read).

    A key may be lost if it was acknowledged within ``bound_s`` before or after the start of a failure.
    ``failures_s`` has the start and end of each failure of the cache's primary.
    """

    writes: History
    final: frozenset[str] | None
    bound_s: float
    failures_s: tuple[tuple[float, float], ...] = ()

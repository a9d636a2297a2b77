"""The client histories that the checker reads. Times are in seconds, on one monotonic clock."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from holdfast.testing.drills.history import History, Outcome, Request

PRIMARY, REPLICA = "primary", "replica"


@dataclass(frozen=True, slots=True)
class SetRead:
    """One read of all keys of the ledger (see `LedgerHistory`).

    ``endpoint`` is PRIMARY if the read was sent to the leader's address, and REPLICA if it was sent to the replicas'
    address. ``keys`` preserves duplicates. ``node`` is the host that answered.
    """

    session: str
    endpoint: str
    started_s: float
    ended_s: float
    keys: tuple[str, ...]
    node: str = ""


@dataclass(frozen=True, slots=True)
class LedgerHistory:
    """The history of the ledger, a set to which clients only add keys.

    - ``writes``: one entry for each new key; the retries of an insert belong to the same entry.
    - ``final_keys``: the keys on each member (one database server) after the cluster has recovered, by member name.
      Empty if no member could be read.
    """

    writes: History
    reads: tuple[SetRead, ...]
    final_keys: Mapping[str, tuple[str, ...]] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class RegisterWrite:
    """A compare-and-set of one register from ``expected_value`` to ``value``.

    ``version`` is the register's new version, or None if the write was not acknowledged. An operation that completed
    but did not find the expected value has the outcome FAIL, since it had no effect.
    """

    session: str
    key: str
    value: str
    expected_value: str
    version: int | None
    started_s: float
    ended_s: float
    outcome: Outcome


@dataclass(frozen=True, slots=True)
class RegisterRead:
    """A read of one register that was sent to the leader's address."""

    session: str
    key: str
    value: str
    version: int
    started_s: float
    ended_s: float


@dataclass(frozen=True, slots=True)
class RegisterHistory:
    """The history of all registers.

    ``initial_states`` and ``final_states`` map each register's key to its (value, version). ``final_states`` is empty
    if the final read failed.
    """

    writes: tuple[RegisterWrite, ...]
    reads: tuple[RegisterRead, ...]
    initial_states: Mapping[str, tuple[str, int]]
    final_states: Mapping[str, tuple[str, int]] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class BankRead:
    """The balances of all accounts, as one transaction saw them. ``node`` is the host that answered."""

    session: str
    started_s: float
    ended_s: float
    balances: tuple[int, ...]
    node: str = ""


@dataclass(frozen=True, slots=True)
class BankHistory:
    """The history of the bank workload, in which clients transfer money between accounts.

    ``total`` is the initial sum of all balances, which must never change. ``transfers_ok`` is the number of
    acknowledged transfers.
    """

    total: int
    transfers_ok: int
    reads: tuple[BankRead, ...]
    final_balances: tuple[int, ...] = ()


@dataclass(frozen=True, slots=True)
class CacheHistory:
    """The history of the cache.

    - ``final_keys``: the keys that the cache had in the end, or None if they could not be read.
    - ``bound_s``: a key may be lost if it was acknowledged at most this long before or after the start of a failure.
    - ``failures_s``: the start and end of each failure of the cache's primary.
    """

    writes: History
    final_keys: frozenset[str] | None
    bound_s: float
    failures_s: tuple[tuple[float, float], ...] = ()


def require_ordered_times(operations: Iterable[Request | SetRead | RegisterWrite | RegisterRead]) -> None:
    """Raise ValueError if an operation ended before it began."""
    for operation in operations:
        if not operation.started_s <= operation.ended_s:
            times = f"ended at {operation.ended_s} and began at {operation.started_s}"
            raise ValueError(f"an operation of {operation.session} {times}")

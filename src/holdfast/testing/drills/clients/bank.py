"""The bank workload: clients move money between accounts, so the total must never change."""

import random
import time
from functools import partial

from holdfast.clients.sql import SqlSession
from holdfast.core.contract.sql import SqlDialect
from holdfast.ssh.connection import RefusedError, UnansweredError
from holdfast.testing.drills.check.values import BankHistory, BankRead
from holdfast.testing.drills.clients.base import Clock, LoadPace, NotCommittedError
from holdfast.testing.drills.clients.sql import (
    FINAL_READ_TIMEOUT_S,
    READ_TIMEOUT_S,
    SqlConnector,
    SqlLoad,
    execute,
    run_on_leader,
)
from holdfast.testing.drills.history import RequestKind

# The types of request that this load records in `Request.path`.
TRANSFER, READ = "transfer", "bank read"
ACCOUNT_COUNT, INITIAL_BALANCE = 5, 100
MAX_AMOUNT = 5
TABLES = (
    "CREATE TABLE account (id int PRIMARY KEY, balance int NOT NULL CHECK (balance >= 0))",
    "INSERT INTO account VALUES (0, 100), (1, 100), (2, 100), (3, 100), (4, 100)",
)
BEGIN = "BEGIN"
ADD_TO_BALANCE = "UPDATE account SET balance = balance + %s WHERE id = %s"
COMMIT = "COMMIT"

# The balances of all accounts, and the address of the server that answered.
Balances = tuple[tuple[int, ...], str]


async def _run_transfer(session: SqlSession, changes: tuple[tuple[int, int], ...], timeout_s: float) -> bool:
    """Apply the (account, amount) ``changes`` in one transaction. Returns True if it commits, and raises if not."""
    try:
        await session.ask(BEGIN, timeout_s=timeout_s)
        for account, amount in changes:
            await session.ask(ADD_TO_BALANCE, (amount, account), timeout_s=timeout_s)
    except (RefusedError, UnansweredError) as error:
        # No COMMIT was sent, so the transaction cannot take effect.
        raise NotCommittedError(str(error)) from error
    answer = await execute(session, COMMIT, timeout_s=timeout_s)
    if answer.tag != "COMMIT":
        raise NotCommittedError(f"the answer to COMMIT was {answer.tag}")
    return True


async def _read_balances(session: SqlSession, dialect: SqlDialect) -> Balances:
    await session.ask(dialect.begin_read, timeout_s=READ_TIMEOUT_S)
    rows = (await session.ask(dialect.balances, timeout_s=READ_TIMEOUT_S)).rows
    await session.ask(COMMIT, timeout_s=READ_TIMEOUT_S)
    if not rows:
        return (), ""
    _, server_address = rows[0]
    return tuple(int(balance) for balance, _ in rows), str(server_address)


class Bank(SqlLoad):
    """Clients that transfer small amounts between accounts, and that read all balances in one transaction."""

    def __init__(self, connector: SqlConnector, pace: LoadPace, run_name: str, clock: Clock = time.monotonic) -> None:
        super().__init__(connector, pace, run_name, clock)
        self._random = random.Random(0)  # noqa: S311  # Not a secret, and must be reproducible.
        self._query_balances = partial(_read_balances, dialect=connector.dialect)
        self._reads: list[BankRead] = []
        self._transfers_ok = 0
        self._final_balances: tuple[int, ...] = ()

    @property
    def history(self) -> BankHistory:
        """The history that the clients recorded."""
        return BankHistory(
            ACCOUNT_COUNT * INITIAL_BALANCE, self._transfers_ok, tuple(self._reads), self._final_balances
        )

    async def start(self, begun_s: float) -> None:
        """See `Load.start`. The sessions and tables must exist already."""
        self._scheduler.begin(self._pace.transfers_per_s, self._transfer, begun_s)
        self._scheduler.begin(self._pace.bank_reads_per_s, self._read, begun_s)

    async def _transfer(self, number: int, intended_s: float) -> None:
        if (slot := self.take_slot(number)) is None:
            return
        source, target = self._random.sample(range(ACCOUNT_COUNT), 2)
        changes = transfer_changes(source, target, self._random.randint(1, MAX_AMOUNT))
        started_s = self._clock()
        result = await self._pool.use(slot, partial(_run_transfer, changes=changes, timeout_s=self._pace.give_up_s))
        if result.value:
            self._transfers_ok += 1
        self.record_result(RequestKind.WRITE, TRANSFER, intended_s, started_s, result)

    async def _read(self, number: int, intended_s: float) -> None:
        if (slot := self.take_slot(number)) is None:
            return
        session_name, started_s = slot.session, self._clock()
        result = await self._pool.use(slot, self._query_balances)
        balances, address = result.value or ((), "")
        node = self._connector.endpoints.host_name(address)
        ended_s = self.record_result(RequestKind.READ, READ, intended_s, started_s, result, host=node)
        if result.value is not None:
            self._reads.append(BankRead(session_name, started_s, ended_s, balances, node))

    async def read_back(self) -> None:
        """Read all balances at the leader. Raises LoadError."""
        self._final_balances, _ = await run_on_leader(self._connector, self._query_balances, FINAL_READ_TIMEOUT_S)


def transfer_changes(source: int, target: int, amount: int) -> tuple[tuple[int, int], ...]:
    """Return the (account, amount) changes of a transfer, sorted by account to prevent deadlocks."""
    return tuple(sorted(((source, -amount), (target, amount))))

"""The register workload: many sessions compare-and-set a few keys, to detect two leaders that write at once.

A register is a table row with a key, a value and a version number.
"""

import time
from functools import partial

from holdfast.clients.sql import SqlSession
from holdfast.testing.drills.check.values import RegisterHistory, RegisterRead, RegisterWrite
from holdfast.testing.drills.clients.base import Clock, LoadPace
from holdfast.testing.drills.clients.sessions import Result, Slot
from holdfast.testing.drills.clients.sql import (
    FINAL_READ_TIMEOUT_S,
    READ_TIMEOUT_S,
    SqlConnector,
    SqlLoad,
    execute,
    run_on_leader,
)
from holdfast.testing.drills.history import Outcome, RequestKind

# The types of request that this load records in `Request.path`.
READ, SET = "register read", "register set"
REGISTER_KEYS = ("x", "y", "z")
INITIAL_STATE = ("0", 0)  # The value and the version.
TABLES = (
    "CREATE TABLE register (k varchar(9) PRIMARY KEY, v text NOT NULL, ver bigint NOT NULL)",
    "INSERT INTO register VALUES ('x', '0', 0), ('y', '0', 0), ('z', '0', 0)",
)
SELECT_ONE = "SELECT v, ver FROM register WHERE k = %s"
SELECT_ALL = "SELECT k, v, ver FROM register"


async def _read_register(session: SqlSession, key: str) -> tuple[str, int]:
    value, version = (await session.ask(SELECT_ONE, (key,), timeout_s=READ_TIMEOUT_S)).rows[0]
    return str(value), int(version)


async def _read_all_registers(session: SqlSession) -> dict[str, tuple[str, int]]:
    rows = (await session.ask(SELECT_ALL, timeout_s=READ_TIMEOUT_S)).rows
    return {str(key): (str(value), int(version)) for key, value, version in rows}


class Registers(SqlLoad):
    """The clients of the registers. Each reads a register, then writes it if it still has the value that was read."""

    def __init__(self, connector: SqlConnector, pace: LoadPace, run_name: str, clock: Clock = time.monotonic) -> None:
        super().__init__(connector, pace, run_name, clock)
        self._writes: list[RegisterWrite] = []
        self._reads: list[RegisterRead] = []
        self._final_states: dict[str, tuple[str, int]] = {}

    @property
    def history(self) -> RegisterHistory:
        """The history that the clients recorded."""
        initial = dict.fromkeys(REGISTER_KEYS, INITIAL_STATE)
        return RegisterHistory(tuple(self._writes), tuple(self._reads), initial, self._final_states)

    async def start(self, begun_s: float) -> None:
        """See `Load.start`. The sessions and tables must exist already."""
        self._scheduler.begin(self._pace.register_per_s, self._read_and_set, begun_s)

    async def _read_and_set(self, number: int, intended_s: float) -> None:
        if (slot := self.take_slot(number)) is None:
            return
        # Requests rotate through the hosts. The key changes only after each full rotation, because otherwise each
        # host would always use the same register.
        key = REGISTER_KEYS[(number // len(self._hosts)) % len(REGISTER_KEYS)]
        if (value := await self._read(slot, key, intended_s)) is not None:
            # The read returned its session (``slot``) to the pool. Reserve it again for the write.
            slot.is_busy = True
            await self._set(slot, key, value)

    async def _read(self, slot: Slot[SqlSession], key: str, intended_s: float) -> str | None:
        session_name, started_s = slot.session, self._clock()
        result = await self._pool.use(slot, partial(_read_register, key=key))
        ended_s = self.record_result(RequestKind.READ, READ, intended_s, started_s, result, key=key)
        if result.value is None:
            return None
        value, version = result.value
        self._reads.append(RegisterRead(session_name, key, value, version, started_s, ended_s))
        return value

    async def _set(self, slot: Slot[SqlSession], key: str, expected_value: str) -> None:
        slot.write_count += 1
        session_name, started_s = slot.session, self._clock()
        value = f"{session_name}:{slot.write_count}"
        statement, timeout_s = self._connector.dialect.compare_and_set, self._pace.give_up_s

        async def compare_and_set(session: SqlSession) -> int | None:
            """Return the register's new version, or None if it did not have the expected value."""
            rows = (await execute(session, statement, value, key, expected_value, timeout_s=timeout_s)).rows
            return int(rows[0][0]) if rows else None

        result = await self._pool.use(slot, compare_and_set)
        if result.outcome is Outcome.OK and result.value is None:
            result = Result(Outcome.FAIL, reason="the register had another value")
        # The write follows its read and has no scheduled start, so it counts as scheduled when it started.
        ended_s = self.record_result(RequestKind.WRITE, SET, started_s, started_s, result, key=key)
        self._writes.append(
            RegisterWrite(session_name, key, value, expected_value, result.value, started_s, ended_s, result.outcome)
        )

    async def read_back(self) -> None:
        """Read all registers at the leader. Raises LoadError."""
        self._final_states = await run_on_leader(self._connector, _read_all_registers, FINAL_READ_TIMEOUT_S)

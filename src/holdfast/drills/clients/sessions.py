"""Sessions of clients: on which host each began, which are free, and what becomes of one whose request failed."""

import asyncio
import time
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Hashable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Generic, Protocol, TypeVar

from holdfast.drills.clients.base import REQUEST_ERRORS, Clock, DoubtError, Load, LoadError, LoadPace, outcome_of
from holdfast.drills.clients.endpoints import Endpoints, Tunnels
from holdfast.drills.history import Kind, Outcome, Request
from holdfast.wire.base import NotSentError, WireError


class Connection(Protocol):
    """What a session speaks through."""

    def hang_up(self) -> None:
        """Break it at once."""

    async def close(self) -> None:
        """End it."""


L = TypeVar("L", bound=Connection)
T = TypeVar("T")
TURN_S = 1.0
PAUSE_S = 0.5


async def from_any_host(
    hosts: tuple[str, ...],
    opener: Callable[[str], Awaitable[L]],
    work: Callable[[L], Awaitable[T]],
    timeout_s: float,
    what: str,
) -> T:
    """Do something in a session from whichever host can open one; try again for a while. Raises LoadError."""
    end_s = time.monotonic() + timeout_s
    while True:
        reason = ""
        for host in hosts:
            try:
                session = await opener(host)
                try:
                    return await work(session)
                finally:
                    await session.close()
            except (*REQUEST_ERRORS, WireError) as error:
                reason = f"{host}: {error}"
        if time.monotonic() > end_s:
            raise LoadError(f"{what} could not be asked within {timeout_s:g} s: {reason}")
        await asyncio.sleep(PAUSE_S)


class LoginQueue:
    """Logins by the same way, one after the other: after an outage all loads come back at once.

    A login costs both sides some 10 ms of processor time, which are missing to the cluster that is looked at. Whoever
    takes longer than ``turn_s`` seconds goes on, and the next begins: it may be a server that does not answer.
    """

    def __init__(self, turn_s: float = TURN_S) -> None:
        self._turn_s = turn_s
        self._tunnels: defaultdict[Hashable, asyncio.Semaphore] = defaultdict(partial(asyncio.Semaphore, 1))

    @asynccontextmanager
    async def one(self, way: Hashable) -> AsyncIterator[None]:
        """Wait for a turn on a way and hold it for the block, or for ``turn_s`` of it."""
        turn, loop = self._tunnels[way], asyncio.get_running_loop()
        await turn.acquire()
        over = loop.call_later(self._turn_s, turn.release)
        try:
            yield
        finally:
            if loop.time() < over.when():
                over.cancel()
                turn.release()


@dataclass(slots=True, eq=False)
class Slot(Generic[L]):
    """A place for one session after another. ``session``: the name of the present one; ``asked``: its requests."""

    host: str
    session: str
    connection: L | None = None
    busy: bool = False
    opening: bool = False
    asked: int = 0


@dataclass(frozen=True, slots=True)
class Result(Generic[T]):
    """How a request ended; ``value`` is None unless it was acknowledged."""

    outcome: Outcome
    value: T | None = None
    reason: str = ""


class SessionPool(Generic[L]):
    """The sessions of one load: some on every host from the beginning, more while those are busy, up to a limit.

    ``opener(host)`` opens a connection; it raises NotSentError or WireError. ``refused`` counts what the limits
    refused: no more than ``most`` sessions on a host, and no more than ``each`` that are being opened. (A login costs
    far more than an insert. If every request that finds no session began one, those who come back after an outage
    would keep each other from ever coming in, and the clients would measure nothing but themselves.)
    """

    def __init__(
        self, hosts: tuple[str, ...], opener: Callable[[str], Awaitable[L]], each: int, most: int, timeout_s: float
    ) -> None:
        self._opener = opener
        self._each = each
        self._most = most
        self._timeout_s = timeout_s
        self._made = 0
        self.hosts = hosts
        self.slots: list[Slot[L]] = []
        self.refused = 0
        for _ in range(each):
            for host in hosts:
                self._add(host)

    def _add(self, host: str) -> Slot[L]:
        slot: Slot[L] = Slot(host, self._name(host))
        self.slots.append(slot)
        return slot

    def _name(self, host: str) -> str:
        self._made += 1
        return f"{host}.{self._made}"

    async def fill(self) -> None:
        """Open the connection of every slot. What cannot be opened now is tried again when its turn comes."""
        await asyncio.gather(*(self._open(slot) for slot in self.slots), return_exceptions=True)

    def take(self, host: str) -> Slot[L] | None:
        """Return a free slot of a host, the one that rested longest, or a new one; None when there may be no more."""
        own = [slot for slot in self.slots if slot.host == host]
        free = [slot for slot in own if not slot.busy]
        slot = next((slot for slot in free if slot.connection), None)
        if slot is None and sum(slot.opening for slot in own) < self._each:
            slot = free[0] if free else self._add(host) if len(own) < self._most else None
        if slot is None:
            self.refused += 1
            return None
        slot.busy = True
        # To the end of the queue, so that all have their turn.
        self.slots.remove(slot)
        self.slots.append(slot)
        return slot

    async def use(self, slot: Slot[L], work: Callable[[L], Awaitable[T]]) -> Result[T]:
        """Do one request in a taken slot and leave it.

        A session whose request is indeterminate ends: the next one in this slot has another name.
        """
        try:
            connection = slot.connection or await self._open(slot)
            done = Result(Outcome.OK, await work(connection))
        except REQUEST_ERRORS as error:
            done = Result(outcome_of(error), reason=str(error))
            if not isinstance(error, DoubtError):
                await self._drop(slot)
        except asyncio.CancelledError:
            await self._drop(slot)
            raise
        finally:
            slot.busy = False
        if done.outcome is Outcome.INDETERMINATE:
            slot.session, slot.asked = self._name(slot.host), 0
        return done

    async def _open(self, slot: Slot[L]) -> L:
        slot.opening = True
        try:
            async with asyncio.timeout(self._timeout_s):
                slot.connection = await self._opener(slot.host)
        except WireError as error:
            raise NotSentError(str(error)) from error
        except TimeoutError as error:
            raise NotSentError(f"{slot.host}: no session within {self._timeout_s:g} s") from error
        finally:
            slot.opening = False
        return slot.connection

    async def _drop(self, slot: Slot[L]) -> None:
        connection, slot.connection = slot.connection, None
        if connection:
            connection.hang_up()
            await connection.close()

    def hang_up(self) -> None:
        """Break the connections of all that are busy."""
        for slot in self.slots:
            if slot.busy and slot.connection:
                slot.connection.hang_up()

    async def close(self) -> None:
        """End all sessions."""
        self.hang_up()
        await asyncio.gather(*(self._drop(slot) for slot in self.slots), return_exceptions=True)


@dataclass(frozen=True, slots=True)
class Connector:
    """How sessions are opened. The password comes from the vault and goes nowhere but to the server."""

    endpoints: Endpoints
    tunnels: Tunnels
    ca: Path
    password: str = field(repr=False)
    timeout_s: float = 3.0
    turns: LoginQueue = field(default_factory=LoginQueue, repr=False)


class SessionLoad(Load, Generic[L]):
    """Clients in sessions from the hosts of applications; each request takes one."""

    def __init__(
        self, hosts: tuple[str, ...], opener: Callable[[str], Awaitable[L]], each: int, pace: LoadPace, clock: Clock
    ) -> None:
        super().__init__(pace, clock)
        self._hosts = hosts
        self._pools: list[SessionPool[L]] = []
        self._pool = self._made(opener, each, pace.sessions_max)

    def _made(self, opener: Callable[[str], Awaitable[L]], each: int, most: int) -> SessionPool[L]:
        """Return another pool of sessions of this load."""
        pool = SessionPool(self._hosts, opener, each, most, self._pace.connect_timeout_s)
        self._pools.append(pool)
        return pool

    @property
    def refused(self) -> int:
        """See `Load.refused`."""
        return sum(each.refused for each in self._pools)

    def taken(self, number: int, pool: SessionPool[L] | None = None) -> Slot[L] | None:
        """Return a free slot; the hosts take turns."""
        return (pool or self._pool).take(self._hosts[number % len(self._hosts)])

    def ended(
        self,
        kind: Kind,
        path: str,
        intended_s: float,
        started_s: float,
        done: Result[T],
        key: str = "",
        host: str = "",
        session: str = "",
        timeline: int | None = None,
    ) -> float:
        """Write a request down that ends now; return when."""
        ended_s = self._clock()
        self.note(
            Request(
                kind,
                path,
                intended_s,
                started_s,
                ended_s,
                done.outcome,
                key=key,
                host=host,
                reason=done.reason,
                session=session,
                timeline=timeline,
            )
        )
        return ended_s

    async def fill(self) -> None:
        """Open all sessions."""
        await asyncio.gather(*(each.fill() for each in self._pools))

    def hang_up(self) -> None:
        """Break the lines of those who are still inside."""
        for each in self._pools:
            each.hang_up()

    async def close(self) -> None:
        """End all sessions."""
        await super().close()
        await asyncio.gather(*(each.close() for each in self._pools))

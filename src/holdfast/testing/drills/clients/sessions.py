"""Session pools for the loads (simulated clients) of a drill. A pool reconnects its sessions after a failure."""

import asyncio
import time
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Hashable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any, Generic, Protocol, TypeVar

from holdfast.ssh.connection import NotSentError, WireError
from holdfast.testing.drills.clients.base import (
    REQUEST_ERRORS,
    Clock,
    InDoubtError,
    Load,
    LoadError,
    LoadPace,
    outcome_of,
)
from holdfast.testing.drills.clients.endpoints import Endpoints
from holdfast.testing.drills.connections import HostConnections
from holdfast.testing.drills.history import Outcome, Request, RequestKind


class Connection(Protocol):
    """The connection behind a session."""

    def hang_up(self) -> None:
        """Abort the connection immediately."""

    async def close(self) -> None:
        """Close the connection."""


ConnectionT = TypeVar("ConnectionT", bound=Connection)
T = TypeVar("T")
# The longest time for which one login delays the next; see `LoginQueue`.
MAX_LOGIN_TURN_S = 1.0
# The pause before `run_from_any_host` tries all hosts again.
RETRY_PAUSE_S = 0.5


async def run_from_any_host(
    hosts: tuple[str, ...],
    opener: Callable[[str], Awaitable[ConnectionT]],
    work: Callable[[ConnectionT], Awaitable[T]],
    timeout_s: float,
    service_name: str,
) -> T:
    """Run ``work`` in a session from any host, retrying for ``timeout_s``. Raises LoadError.

    ``opener`` connects from a given host. ``work`` may raise LoadError to ask for another try. ``service_name`` is
    used in the error message.
    """
    deadline_s = time.monotonic() + timeout_s
    while True:
        reason = ""
        for host in hosts:
            try:
                connection = await opener(host)
                try:
                    return await work(connection)
                finally:
                    await connection.close()
            except (*REQUEST_ERRORS, WireError, LoadError, TimeoutError) as error:
                reason = f"{host}: {str(error) or type(error).__name__}"
        if time.monotonic() > deadline_s:
            raise LoadError(f"{service_name} could not be queried within {timeout_s:g} s: {reason}")
        await asyncio.sleep(RETRY_PAUSE_S)


class LoginQueue:
    """Serializes logins on the same route, because after an outage all loads reconnect at once.

    A route is any value that identifies how a server is reached, such as the local port of an SSH tunnel.

    A login costs the client and the server about 10 ms of processor time. If the cluster runs on the same computer as
    the clients, many logins at once would slow its recovery. A login that hangs delays the next one by at most
    ``turn_s`` seconds.
    """

    def __init__(self, turn_s: float = MAX_LOGIN_TURN_S) -> None:
        self._turn_s = turn_s
        self._semaphores: defaultdict[Hashable, asyncio.Semaphore] = defaultdict(partial(asyncio.Semaphore, 1))

    @asynccontextmanager
    async def take_turn(self, route: Hashable) -> AsyncIterator[None]:
        """Wait until no other login holds the route, and then hold it during the ``with`` block.

        The route is released after ``turn_s`` even if the block has not ended.
        """
        semaphore, loop = self._semaphores[route], asyncio.get_running_loop()
        await semaphore.acquire()
        release_timer = loop.call_later(self._turn_s, semaphore.release)
        try:
            yield
        finally:
            # If the timer is already due, it releases the semaphore itself.
            if loop.time() < release_timer.when():
                release_timer.cancel()
                semaphore.release()


@dataclass(slots=True, eq=False)
class Slot(Generic[ConnectionT]):
    """One position in a session pool. When its session ends, the next session takes over the slot.

    ``session`` is the name of the current session, and ``write_count`` counts that session's writes.
    """

    host: str
    session: str
    connection: ConnectionT | None = None
    is_busy: bool = False
    is_connecting: bool = False
    write_count: int = 0


@dataclass(frozen=True, slots=True)
class Result(Generic[T]):
    """How a request ended; ``value`` is None unless it was acknowledged."""

    outcome: Outcome
    value: T | None = None
    reason: str = ""


class SessionPool(Generic[ConnectionT]):
    """The sessions of one load: ``per_host`` on every host at first.

    When all sessions of a host are busy, the pool adds more, up to ``max_per_host``. ``opener(host)`` opens a
    connection or raises NotSentError or WireError.

    At most ``per_host`` logins run at once on a host, because a login costs far more than an insert. If every request
    without a session started a login, the logins after an outage would slow each other down. The drill would then
    report that delay as the cluster's outage. ``skipped_requests`` counts the requests that found no session.
    """

    def __init__(
        self,
        hosts: tuple[str, ...],
        opener: Callable[[str], Awaitable[ConnectionT]],
        per_host: int,
        max_per_host: int,
        timeout_s: float,
    ) -> None:
        self._opener = opener
        self._per_host = per_host
        self._max_per_host = max_per_host
        self._timeout_s = timeout_s
        self._session_count = 0
        self.slots: list[Slot[ConnectionT]] = []
        self.skipped_requests = 0
        for _ in range(per_host):
            for host in hosts:
                self._add_slot(host)

    def _add_slot(self, host: str) -> Slot[ConnectionT]:
        slot: Slot[ConnectionT] = Slot(host, self._new_session_name(host))
        self.slots.append(slot)
        return slot

    def _new_session_name(self, host: str) -> str:
        self._session_count += 1
        return f"{host}.{self._session_count}"

    async def open_all(self) -> None:
        """Open the connection of every slot. A connection that fails is retried when its slot is used."""
        await asyncio.gather(*(self._open(slot) for slot in self.slots), return_exceptions=True)

    def take(self, host: str) -> Slot[ConnectionT] | None:
        """Return the host's least recently used free slot, or a new one; None if a limit is reached."""
        host_slots = [slot for slot in self.slots if slot.host == host]
        free_slots = [slot for slot in host_slots if not slot.is_busy]
        slot = next((slot for slot in free_slots if slot.connection), None)
        running_logins = sum(slot.is_connecting for slot in host_slots)
        if slot is None and running_logins < self._per_host:
            if free_slots:
                slot = free_slots[0]
            elif len(host_slots) < self._max_per_host:
                slot = self._add_slot(host)
        if slot is None:
            self.skipped_requests += 1
            return None
        slot.is_busy = True
        # Move the slot to the end, so that slots are used in rotation.
        self.slots.remove(slot)
        self.slots.append(slot)
        return slot

    async def use(self, slot: Slot[ConnectionT], work: Callable[[ConnectionT], Awaitable[T]]) -> Result[T]:
        """Run one request in a slot that `take` has returned, then release the slot.

        If the request's outcome is unknown, it may still take effect later. The slot then gets a new session name, so
        that the requests of one session never overlap.
        """
        try:
            connection = slot.connection or await self._open(slot)
            result = Result(Outcome.OK, await work(connection))
        except REQUEST_ERRORS as error:
            result = Result(outcome_of(error), reason=str(error))
            if not isinstance(error, InDoubtError):
                await self._disconnect(slot)
        except asyncio.CancelledError:
            await self._disconnect(slot)
            raise
        finally:
            slot.is_busy = False
        if result.outcome is Outcome.INDETERMINATE:
            slot.session, slot.write_count = self._new_session_name(slot.host), 0
        return result

    async def _open(self, slot: Slot[ConnectionT]) -> ConnectionT:
        slot.is_connecting = True
        try:
            async with asyncio.timeout(self._timeout_s):
                slot.connection = await self._opener(slot.host)
        except WireError as error:
            raise NotSentError(str(error)) from error
        except TimeoutError as error:
            raise NotSentError(f"{slot.host}: no session within {self._timeout_s:g} s") from error
        finally:
            slot.is_connecting = False
        return slot.connection

    async def _disconnect(self, slot: Slot[ConnectionT]) -> None:
        connection, slot.connection = slot.connection, None
        if connection:
            connection.hang_up()
            await connection.close()

    def hang_up(self) -> None:
        """Abort the connections of all busy slots."""
        for slot in self.slots:
            if slot.is_busy and slot.connection:
                slot.connection.hang_up()

    async def close(self) -> None:
        """End all sessions."""
        self.hang_up()
        await asyncio.gather(*(self._disconnect(slot) for slot in self.slots), return_exceptions=True)


@dataclass(frozen=True, slots=True)
class Connector:
    """The settings for opening sessions. The password comes from the vault and is only sent to the server."""

    endpoints: Endpoints
    connections: HostConnections
    ca: Path
    password: str = field(repr=False)
    timeout_s: float = 3.0
    login_queue: LoginQueue = field(default_factory=LoginQueue, repr=False)


class SessionLoad(Load, Generic[ConnectionT]):
    """A load whose requests each use a pooled session from one of the applications' hosts."""

    def __init__(
        self,
        hosts: tuple[str, ...],
        opener: Callable[[str], Awaitable[ConnectionT]],
        per_host: int,
        pace: LoadPace,
        clock: Clock,
    ) -> None:
        super().__init__(pace, clock)
        self._hosts = hosts
        self._pools: list[SessionPool[ConnectionT]] = []
        self._pool = self._add_pool(opener, per_host, pace.max_sessions_per_host)

    def _add_pool(
        self, opener: Callable[[str], Awaitable[ConnectionT]], per_host: int, max_per_host: int
    ) -> SessionPool[ConnectionT]:
        """Create and register another session pool for this load."""
        pool = SessionPool(self._hosts, opener, per_host, max_per_host, self._pace.connect_timeout_s)
        self._pools.append(pool)
        return pool

    def take_slot(self, number: int, pool: SessionPool[ConnectionT] | None = None) -> Slot[ConnectionT] | None:
        """Take a free slot for request ``number``, rotating through the hosts; None if none is available."""
        return (pool or self._pool).take(self._hosts[number % len(self._hosts)])

    def record_result(
        self,
        kind: RequestKind,
        request_type: str,
        intended_s: float,
        started_s: float,
        result: Result[T],
        **fields: Any,
    ) -> float:
        """Record a request that ends now, and return its end time. ``fields`` are optional fields of `Request`."""
        ended_s = self._clock()
        # A read changes nothing, so its outcome is never indeterminate: an unanswered read counts as failed.
        outcome = Outcome.FAIL if kind is RequestKind.READ and result.outcome is not Outcome.OK else result.outcome
        self.record(
            Request(kind, request_type, intended_s, started_s, ended_s, outcome, reason=result.reason, **fields)
        )
        return ended_s

    async def prepare(self) -> None:
        """Open all sessions."""
        await asyncio.gather(*(pool.open_all() for pool in self._pools))

    def hang_up(self) -> None:
        """Abort the connections of running requests."""
        for pool in self._pools:
            pool.hang_up()

    async def close(self) -> None:
        """End all sessions."""
        await super().close()
        await asyncio.gather(*(pool.close() for pool in self._pools))

"""What all loads share: their pace, when requests begin, and how a request that failed is judged.

An open load: every request has an intended start. None waits for an earlier one to end, so a cluster that hangs
cannot hide how many clients it kept waiting.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from itertools import count

from holdfast.drills.history import History, Outcome, Request
from holdfast.wire.base import NotSentError, RefusedError, UnansweredError

Clock = Callable[[], float]
Act = Callable[[int, float], Awaitable[None]]
# The name of all that loads make in the cluster: a schema, a prefix of keys.
MARK = "holdfast_drill"
# After the last client has given up: lines that were broken end within a round trip.
STOP_GRACE_S = 5.0


class LoadError(Exception):
    """A load cannot begin or end properly; the message says why."""


@dataclass(frozen=True, slots=True)
class CustomerPace:
    """How many customers come to the edge in a second, and how long they wait.

    ``write_timeout_s`` is above the eight seconds for which the shop itself tries to place an order. A customer
    repeats an order that is in doubt, under its key, until ``give_up_s`` after its first request: first after
    ``pause_s``, then after pauses that double up to ``pause_max_s``, and when it is his turn.
    """

    reads_per_s: float = 10.0
    writes_per_s: float = 10.0
    read_timeout_s: float = 2.5
    write_timeout_s: float = 10.0
    give_up_s: float = 30.0
    pause_s: float = 0.5
    pause_max_s: float = 8.0


@dataclass(frozen=True, slots=True)
class LoadPace:
    """How many requests begin in a second, and how long clients wait. Zero leaves a kind of request out.

    ``sessions_each``: ledger sessions opened on every host before anything else (the other loads on SQL have one);
    ``sessions_max``: how many a load may have on a host when earlier ones are still busy. ``give_up_s``: how long
    a statement may take before its client gives up and calls it indeterminate. ``grace_s``: how long those inside
    may take when the load stops.
    """

    customers: CustomerPace = field(default_factory=CustomerPace)
    order_reads_per_s: float = 0.5
    sql_writes_per_s: float = 10.0
    sql_reads_per_s: float = 1.0
    sql_replica_reads_per_s: float = 2.0
    sql_kept_reads_per_s: float = 1.5
    register_per_s: float = 4.0
    transfers_per_s: float = 4.0
    bank_reads_per_s: float = 1.0
    cache_writes_per_s: float = 10.0
    sessions_each: int = 2
    sessions_max: int = 8
    connect_timeout_s: float = 3.0
    give_up_s: float = 30.0
    grace_s: float = 10.0


class Issuer:
    """Begins requests at their intended times, whatever became of earlier ones."""

    def __init__(self, clock: Clock = time.monotonic) -> None:
        self._clock = clock
        self._issuing: list[asyncio.Task[None]] = []
        self._running: set[asyncio.Future[None]] = set()
        self._broken: BaseException | None = None

    def begin(self, per_s: float, act: Act, begun_s: float) -> None:
        """Issue requests from ``begun_s`` on; none at all when ``per_s`` is 0."""
        if per_s > 0:
            self._issuing.append(asyncio.create_task(self._issue(per_s, act, begun_s)))

    async def _issue(self, per_s: float, act: Act, begun_s: float) -> None:
        for number in count():
            intended_s = begun_s + number / per_s
            await asyncio.sleep(max(0.0, intended_s - self._clock()))
            task = asyncio.ensure_future(act(number, intended_s))
            self._running.add(task)
            task.add_done_callback(self._ended)

    def _ended(self, task: asyncio.Future[None]) -> None:
        self._running.discard(task)
        # A fault of the client itself must not pass as silence of the service.
        if not task.cancelled() and task.exception():
            self._broken = self._broken or task.exception()

    async def stop(self, grace_s: float, hang_up: Callable[[], None]) -> None:
        """Begin nothing more; after ``grace_s`` seconds break the lines of those still inside.

        Raises what went wrong in the clients themselves.
        """
        await _cancelled(self._issuing)
        if self._running:
            await asyncio.wait(self._running, timeout=grace_s)
        if self._running:
            hang_up()
            await asyncio.wait(self._running, timeout=STOP_GRACE_S)
        await self.close()
        if self._broken:
            raise self._broken

    async def close(self) -> None:
        """Drop everything at once."""
        await _cancelled([*self._issuing, *self._running])


async def _cancelled(tasks: list[asyncio.Task[None]] | list[asyncio.Future[None]]) -> None:
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


class Load:
    """One kind of clients at work: they come, write down what they saw, and in the end read what is there.

    ``missing``: what could not be read back, and why.
    """

    def __init__(self, pace: LoadPace, clock: Clock) -> None:
        self._pace = pace
        self._clock = clock
        self._issuer = Issuer(clock)
        self._done: dict[str, list[Request]] = {}
        self.missing: dict[str, str] = {}

    @property
    def histories(self) -> Mapping[str, History]:
        """All requests that have ended, by the name of their path (``sql write``)."""
        # A copy first: lab tests look from another thread, while paths are added.
        return {path: tuple(each) for path, each in list(self._done.items())}

    @property
    def refused(self) -> int:
        """How many requests did not begin, because every session of their host was busy."""
        return 0

    @property
    def present(self) -> Mapping[str, frozenset[str] | None]:
        """Path of writes → keys that were read back in the end; None: they could not be read."""
        return {}

    def note(self, request: Request) -> None:
        """Write a request down that has ended."""
        self._done.setdefault(request.path, []).append(request)

    async def fill(self) -> None:
        """Get ready: open sessions, look what is there. Raises LoadError."""

    async def start(self, begun_s: float) -> None:
        """Begin; requests are intended from ``begun_s`` on."""
        raise NotImplementedError

    async def stop(self) -> None:
        """Begin nothing more, and wait for those inside. Raises what went wrong in the clients themselves."""
        await self._issuer.stop(self._pace.grace_s, self.hang_up)

    def hang_up(self) -> None:
        """Break the lines of those who are still inside."""

    async def read_back(self) -> None:
        """Read what is there in the end. Raises LoadError."""

    async def close(self) -> None:
        """Send everybody away, at once."""
        self.hang_up()
        await self._issuer.close()


class UndoneError(Exception):
    """A transaction was given up before its COMMIT was sent: it certainly had no effect."""


class DoubtError(Exception):
    """It was acknowledged with a warning: nobody knows whether it holds."""


# Answers that come instead of an effect. In order: a server that only reads, one that starts or stops, no room for a
# session; a conflict with others (its transaction is rolled back), a lock that was not to be had, a statement
# that took too long, a constraint.
WITHOUT_EFFECT = frozenset({"25006", "57P03", "53300", "40001", "40P01", "55P03", "57014", "23505", "23514"})
# The same of a cache: a replica, one with too few replicas, one without its primary, one that starts, a full one.
WITHOUT_EFFECT_IN_CACHE = frozenset({"READONLY", "NOREPLICAS", "MASTERDOWN", "LOADING", "OOM"})


def outcome_of(error: Exception) -> Outcome:
    """Judge a write that raised an error: it failed only when it certainly had no effect."""
    if isinstance(error, NotSentError | UndoneError):
        return Outcome.FAIL
    certain = WITHOUT_EFFECT | WITHOUT_EFFECT_IN_CACHE
    return Outcome.FAIL if isinstance(error, RefusedError) and error.state in certain else Outcome.INDETERMINATE


REQUEST_ERRORS = (NotSentError, RefusedError, UnansweredError, UndoneError, DoubtError)

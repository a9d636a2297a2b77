"""The basis of all loads: request rates, scheduling, and the classification of failed requests.

A load is one kind of simulated client that runs during a drill. Loads are open-loop: every request has a scheduled
start and does not wait for earlier ones. Requests that a hanging cluster delays are therefore all measured.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from itertools import count

from holdfast.core.errors import RunError
from holdfast.ssh.connection import NotSentError, RefusedError, UnansweredError
from holdfast.testing.drills.history import History, Outcome, Request

Clock = Callable[[], float]
# A function that sends one request. It takes the request's sequence number and its scheduled start time.
SendRequest = Callable[[int, float], Awaitable[None]]
# The name of the SQL schema, the cache key prefix and the folder in which loads keep their data.
DRILL_NAMESPACE = "holdfast_drill"
# How long requests may take to end after their connections were aborted. Normally that takes one round trip.
STOP_GRACE_S = 5.0


class LoadError(RunError):
    """A load could not start or finish properly."""


@dataclass(frozen=True, slots=True)
class CustomerPace:
    """The request rates and timeouts of customers, the simulated visitors of a web application.

    - ``write_timeout_s``: the timeout of one attempt to place an order. The sample shop (Holdfast's example
      application) retries an order internally for eight seconds, so this timeout is longer.
    - ``give_up_s``: for how long after the first try a customer repeats an order whose outcome is unknown.
    - ``pause_s``, ``pause_max_s``: the pause between tries starts at ``pause_s`` and doubles up to ``pause_max_s``.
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
    """The request rates and timeouts of all loads. A rate of zero disables that kind of request.

    - ``sessions_per_host``: the initial number of sessions on each host, for the loads that insert unique keys into
      the database or the cache.
    - ``max_sessions_per_host``: how many sessions a load may have on one host when the existing ones are busy.
    - ``give_up_s``: the timeout of a statement, after which its outcome is indeterminate.
    - ``grace_s``: how long a load that is being stopped waits for its running requests.
    """

    customers: CustomerPace = field(default_factory=CustomerPace)
    order_reads_per_s: float = 0.5
    sql_writes_per_s: float = 10.0
    sql_reads_per_s: float = 1.0
    sql_replica_reads_per_s: float = 2.0
    sql_long_lived_reads_per_s: float = 1.5
    register_per_s: float = 4.0
    transfers_per_s: float = 4.0
    bank_reads_per_s: float = 1.0
    cache_writes_per_s: float = 10.0
    sessions_per_host: int = 2
    max_sessions_per_host: int = 8
    connect_timeout_s: float = 3.0
    give_up_s: float = 30.0
    grace_s: float = 10.0


class RequestScheduler:
    """Starts requests at their scheduled times, without waiting for earlier ones."""

    def __init__(self, clock: Clock = time.monotonic) -> None:
        self._clock = clock
        self._schedules: list[asyncio.Task[None]] = []
        self._running: set[asyncio.Future[None]] = set()
        self._first_error: BaseException | None = None

    def begin(self, per_s: float, send_request: SendRequest, begun_s: float) -> None:
        """Issue ``per_s`` requests per second, starting at the time ``begun_s``. Does nothing if ``per_s`` is 0."""
        if per_s > 0:
            self._schedules.append(asyncio.create_task(self._issue(per_s, send_request, begun_s)))

    async def _issue(self, per_s: float, send_request: SendRequest, begun_s: float) -> None:
        for number in count():
            intended_s = begun_s + number / per_s
            await asyncio.sleep(max(0.0, intended_s - self._clock()))
            task = asyncio.ensure_future(send_request(number, intended_s))
            self._running.add(task)
            task.add_done_callback(self._on_request_done)

    def _on_request_done(self, task: asyncio.Future[None]) -> None:
        self._running.discard(task)
        # An exception here is a bug in the client. It is kept for `stop` to raise, so that the bug is not mistaken
        # for an outage of the service.
        if not task.cancelled() and task.exception():
            self._first_error = self._first_error or task.exception()

    async def stop(self, grace_s: float, hang_up: Callable[[], None]) -> None:
        """Stop issuing requests, and wait up to ``grace_s`` for the running ones.

        If some are still running then, ``hang_up`` is called to abort their connections.
        Re-raises the first unexpected exception of a client.
        """
        await _cancel_all(self._schedules)
        if self._running:
            await asyncio.wait(self._running, timeout=grace_s)
        if self._running:
            hang_up()
            await asyncio.wait(self._running, timeout=STOP_GRACE_S)
        await self.close()
        if self._first_error:
            raise self._first_error

    async def close(self) -> None:
        """Cancel all schedules and all running requests."""
        await _cancel_all([*self._schedules, *self._running])


async def _cancel_all(tasks: list[asyncio.Task[None]] | list[asyncio.Future[None]]) -> None:
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


class Load:
    """One kind of client: it issues requests, records their results, and finally reads the data back.

    ``read_errors`` maps the name of each server whose data could not be read back to the error message.
    """

    def __init__(self, pace: LoadPace, clock: Clock) -> None:
        self._pace = pace
        self._clock = clock
        self._scheduler = RequestScheduler(clock)
        self._requests: dict[str, list[Request]] = {}
        self.read_errors: dict[str, str] = {}

    @property
    def histories(self) -> Mapping[str, History]:
        """All requests that have ended, by request type (`Request.path`), such as ``sql write``."""
        # The dictionary is copied first, because some tests read this property from another thread during a drill.
        return {request_type: tuple(requests) for request_type, requests in list(self._requests.items())}

    @property
    def final_keys(self) -> Mapping[str, frozenset[str] | None]:
        """The keys read back in the end, for each type of write request; None if they could not be read."""
        return {}

    def record(self, request: Request) -> None:
        """Record a finished request."""
        self._requests.setdefault(request.path, []).append(request)

    async def prepare(self) -> None:
        """Prepare the load: open sessions and read the initial state. Raises LoadError."""

    async def start(self, begun_s: float) -> None:
        """Start issuing requests, scheduled from ``begun_s`` on."""
        raise NotImplementedError

    async def stop(self) -> None:
        """Stop issuing requests and wait for running ones. Re-raises unexpected exceptions of the clients."""
        await self._scheduler.stop(self._pace.grace_s, self.hang_up)

    def hang_up(self) -> None:
        """Abort the connections of running requests."""

    async def read_back(self) -> None:
        """Read the final state of the data. Raises LoadError."""

    async def close(self) -> None:
        """Abort all requests immediately."""
        self.hang_up()
        await self._scheduler.close()


class NotCommittedError(Exception):
    """A transaction was given up before its COMMIT was sent: it certainly had no effect."""


class InDoubtError(Exception):
    """A statement was acknowledged with a warning, so its effect is uncertain."""


# SQLSTATEs that guarantee no effect. In order: read-only server, server starting or stopping, too many connections,
# serialization failure, deadlock, lock not available, statement timeout, unique and check violations.
NO_EFFECT_SQLSTATES = frozenset({"25006", "57P03", "53300", "40001", "40P01", "55P03", "57014", "23505", "23514"})
# The error codes of a cache that guarantee no effect. In order: the server is a replica, it has too few replicas, its
# primary is unreachable, it is still loading, it is out of memory.
NO_EFFECT_CACHE_ERRORS = frozenset({"READONLY", "NOREPLICAS", "MASTERDOWN", "LOADING", "OOM"})


def outcome_of(error: Exception) -> Outcome:
    """Classify a write that raised an error: FAIL if it certainly had no effect, else INDETERMINATE."""
    if isinstance(error, NotSentError | NotCommittedError):
        return Outcome.FAIL
    if isinstance(error, RefusedError) and error.state in NO_EFFECT_SQLSTATES | NO_EFFECT_CACHE_ERRORS:
        return Outcome.FAIL
    return Outcome.INDETERMINATE


# The errors with which a request may fail during a fault.
REQUEST_ERRORS = (NotSentError, RefusedError, UnansweredError, NotCommittedError, InDoubtError)

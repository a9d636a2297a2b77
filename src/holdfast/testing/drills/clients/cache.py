"""The cache workload: write unique, expiring keys from the applications' hosts."""

import time
from collections.abc import Awaitable, Callable, Mapping
from typing import TypeVar

from holdfast.clients.cache import CacheAddress, CacheSession, open_cache
from holdfast.testing.drills.check.values import CacheHistory
from holdfast.testing.drills.clients.base import DRILL_NAMESPACE, Clock, LoadError, LoadPace
from holdfast.testing.drills.clients.sessions import Connector, SessionLoad, run_from_any_host
from holdfast.testing.drills.history import RequestKind

T = TypeVar("T")
# The type of request that this load records in `Request.path`.
WRITE = "cache write"
# The keys' time to live is longer than any drill. They expire so that an aborted drill leaves nothing behind.
KEY_TTL_S = 3600
READ_TIMEOUT_S = 10.0
FINAL_READ_TIMEOUT_S = 30.0


class CacheConnector(Connector):
    """Opens sessions on the cache."""

    async def open_primary(self, host: str) -> CacheSession:
        """Open a session from a host to the primary, through the host's proxy. Raises NotSentError, WireError."""
        local_port = await self.connections.forward_port(host, self.endpoints.port)
        return await open_cache(CacheAddress(local_port, self.endpoints.user, self.password, self.ca), self.timeout_s)


async def _remove_drill_keys(session: CacheSession) -> None:
    keys = await session.keys(f"{DRILL_NAMESPACE}:", timeout_s=READ_TIMEOUT_S)
    await session.remove(keys, timeout_s=READ_TIMEOUT_S)


class CacheLoad(SessionLoad[CacheSession]):
    """Writes unique keys to the cache; see `Load`."""

    def __init__(
        self, connector: CacheConnector, pace: LoadPace, run_name: str, clock: Clock = time.monotonic
    ) -> None:
        super().__init__(
            connector.endpoints.client_hosts, connector.open_primary, pace.sessions_per_host, pace, clock
        )
        self._connector = connector
        self._prefix = f"{DRILL_NAMESPACE}:{run_name}:"
        self._final_keys: frozenset[str] | None = None

    @property
    def final_keys(self) -> Mapping[str, frozenset[str] | None]:
        """The keys that `read_back` found in the cache at the end of the drill."""
        return {WRITE: self._final_keys}

    def history(self, bound_s: float, failures_s: tuple[tuple[float, float], ...] = ()) -> CacheHistory:
        """Return the recorded history. `CacheHistory` explains ``bound_s`` and ``failures_s``."""
        return CacheHistory(self.histories.get(WRITE, ()), self._final_keys, bound_s, failures_s)

    async def start(self, begun_s: float) -> None:
        """See `Load.start`."""
        self._scheduler.begin(self._pace.cache_writes_per_s, self._write, begun_s)

    async def _write(self, number: int, intended_s: float) -> None:
        if (slot := self.take_slot(number)) is None:
            return
        slot.write_count += 1
        session_name, started_s = slot.session, self._clock()
        key = f"{self._prefix}{session_name}:{slot.write_count}"
        timeout_s = self._pace.give_up_s
        result = await self._pool.use(slot, lambda cache: cache.put(key, "1", KEY_TTL_S, timeout_s=timeout_s))
        self.record_result(RequestKind.WRITE, WRITE, intended_s, started_s, result, key=key, session=session_name)

    async def read_back(self) -> None:
        """Read the cache's remaining keys. If that fails on every host, store the reason in ``read_errors``."""
        try:
            self._final_keys = await self._run_from_any_host(
                lambda cache: cache.keys(self._prefix, timeout_s=READ_TIMEOUT_S)
            )
        except LoadError as error:
            self.read_errors = {"cache": str(error)}

    async def clear(self) -> None:
        """Remove the keys of this and of earlier drills. Raises LoadError."""
        await self._run_from_any_host(_remove_drill_keys)

    async def _run_from_any_host(self, work: Callable[[CacheSession], Awaitable[T]]) -> T:
        return await run_from_any_host(
            self._hosts, self._connector.open_primary, work, FINAL_READ_TIMEOUT_S, "the cache"
        )

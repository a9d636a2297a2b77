"""A cache client for use outside the cluster. The only module that imports the cache's client library."""

import asyncio
import contextlib
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Any

from holdfast.ssh.connection import NotSentError, RefusedError, UnansweredError

# The library is imported lazily. Loading it takes longer than computing a Design, and only drills need it.
if TYPE_CHECKING:
    from redis.asyncio import SSLConnection

SCAN_BATCH_SIZE = 1000


@dataclass(frozen=True, slots=True)
class CacheAddress:
    """The connection settings of a cache. ``port`` is a forwarded port on this computer."""

    port: int
    user: str
    password: str = field(repr=False)
    ca: Path


class CacheSession:
    """An open session, which runs one command at a time.

    A command raises RefusedError if the server returns an error (``state`` is the error's first word), and
    UnansweredError if no complete response arrives in time.
    """

    def __init__(self, connection: "SSLConnection") -> None:
        self._connection = connection
        self._pending_command: asyncio.Task[Any] | None = None
        self._is_aborted = False

    async def put(self, key: str, value: str, expire_s: int, *, timeout_s: float) -> None:
        """Set a key that expires after ``expire_s``."""
        await self._run_command(timeout_s, "SET", key, value, "EX", expire_s)

    async def keys(self, prefix: str, *, timeout_s: float) -> frozenset[str]:
        """Return all keys that begin with ``prefix``, which may contain only letters, digits and ``:_-``."""
        keys: set[str] = set()
        cursor = b"0"
        while True:
            cursor, batch = await self._run_command(
                timeout_s, "SCAN", cursor, "MATCH", f"{prefix}*", "COUNT", SCAN_BATCH_SIZE
            )
            keys |= {key.decode() for key in batch}
            if int(cursor) == 0:
                return frozenset(keys)

    async def remove(self, keys: frozenset[str], *, timeout_s: float) -> None:
        """Delete keys."""
        if keys:
            await self._run_command(timeout_s, "UNLINK", *sorted(keys))

    async def _run_command(self, timeout_s: float, *command: str | bytes | int) -> Any:
        self._pending_command = asyncio.create_task(self._exchange(command))
        try:
            done, _ = await asyncio.wait({self._pending_command}, timeout=timeout_s)
            if not done or self._is_aborted:
                raise UnansweredError(f"no answer within {timeout_s:g} s")
            return self._pending_command.result()
        except Exception as error:
            if (wire_error := translate_error(error)) is None:
                raise
            raise wire_error from error
        finally:
            self._pending_command.cancel()

    async def _exchange(self, command: tuple[str | bytes | int, ...]) -> Any:
        await self._connection.send_command(*command)
        return await self._connection.read_response()

    def hang_up(self) -> None:
        """Abort the session immediately."""
        self._is_aborted = True
        if self._pending_command:
            self._pending_command.cancel()

    async def close(self) -> None:
        """End the session."""
        with contextlib.suppress(Exception):
            await self._connection.disconnect(nowait=True)


async def open_cache(address: CacheAddress, timeout_s: float) -> CacheSession:
    """Open a session. Raises NotSentError."""
    from redis.asyncio import SSLConnection
    from redis.asyncio.retry import Retry
    from redis.backoff import NoBackoff

    connection = SSLConnection(
        # The port is forwarded over SSH to a router (the HAProxy in front of the cache). Every router's certificate
        # is valid for the loopback address.
        host="127.0.0.1",
        port=address.port,
        username=address.user,
        password=address.password,
        protocol=2,
        driver_info=None,
        socket_timeout=None,
        # An automatic retry could make one operation take effect twice.
        retry=Retry(NoBackoff(), 0),
    )
    connection.ssl_context = _tls_context(str(address.ca))
    try:
        async with asyncio.timeout(timeout_s):
            await connection.connect()  # type: ignore[no-untyped-call]
    except TimeoutError as error:
        raise NotSentError(f"no session within {timeout_s:g} s") from error
    except Exception as error:
        if (wire_error := translate_error(error)) is None:
            raise
        raise NotSentError(str(wire_error)) from error
    return CacheSession(connection)


@cache
def _tls_context(ca: str) -> Any:
    # The context is reused. Creating it takes longer than connecting, and blocks all other clients in this process.
    from redis.asyncio import SSLConnection

    return SSLConnection(ssl_ca_certs=ca).ssl_context


def translate_error(error: Exception) -> RefusedError | UnansweredError | None:
    """Convert an error of the client library into a wire error. Returns None for unrelated errors."""
    from redis.exceptions import RedisError, ResponseError

    message = str(error) or type(error).__name__
    if isinstance(error, RedisError) and error.status_code:
        return RefusedError(error.status_code, message)
    if isinstance(error, ResponseError):
        return RefusedError(message.partition(" ")[0], message)
    return UnansweredError(message) if isinstance(error, RedisError | OSError) else None

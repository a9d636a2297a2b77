"""An HTTP client for use outside the cluster. The only module that imports the HTTP library."""

import asyncio
import contextlib
import ssl
import time
from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any, Protocol

from holdfast.ssh.connection import NotSentError, UnansweredError

# The library is imported lazily. Loading it takes longer than computing a Design, and most commands do not need it.
if TYPE_CHECKING:
    import aiohttp


class ConnectTimeoutError(UnansweredError):
    """No connection was established in time."""


@dataclass(frozen=True, slots=True)
class HttpResponse:
    """A complete HTTP response. Header names are in lower case."""

    status: int
    headers: Mapping[str, str]
    body: bytes


class HttpRequester(Protocol):
    """The interface of an HTTP client, which the fakes in tests implement too."""

    async def ask(
        self,
        method: str,
        path: str,
        *,
        timeout_s: float,
        data: Any = None,
        headers: Mapping[str, str] | None = None,
    ) -> HttpResponse:
        """Send one request with ``data`` as JSON, and return the response. Raises NotSentError, UnansweredError."""


@dataclass(slots=True)
class _Pool:
    """A pool of connections. A retired pool takes no new requests, and is closed when its last request ends."""

    session: "aiohttp.ClientSession"
    created_s: float
    active_requests: int = 0
    is_retired: bool = False


@dataclass(slots=True)
class HttpClient:
    """An HTTP client for one base URL, such as ``https://10.0.0.100``.

    After a failed request all connections are replaced, because a floating address may have moved to another
    machine.

    - ``ca``: the CA certificate with which the server is verified.
    - ``renewal_s``: the minimum time between two replacements of the connections. Without it, an overloaded machine
      would get a new TLS handshake for every failed request, and would stay overloaded.
    - ``host_header``: the Host header, for when the address alone does not identify the website.
    - ``max_connections``: the limit for concurrent connections; 0 means no limit.
    """

    base_url: str
    ca: Path | None = None
    connect_timeout_s: float = 1.0
    renewal_s: float = 1.0
    host_header: str = ""
    max_connections: int = 0
    _tls: ssl.SSLContext | bool = field(init=False, repr=False)
    _pool: _Pool | None = field(init=False, default=None, repr=False)

    def __post_init__(self) -> None:
        """Load the CA once. Raises OSError when its file cannot be read."""
        self._tls = ssl.create_default_context(cafile=str(self.ca)) if self.ca else True

    async def ask(
        self,
        method: str,
        path: str,
        *,
        timeout_s: float,
        data: Any = None,
        headers: Mapping[str, str] | None = None,
    ) -> HttpResponse:
        """Send one request; see `HttpRequester.ask`. ``timeout_s`` covers the whole exchange."""
        import aiohttp

        async with self._borrow_session() as session:
            try:
                # The timeout includes reading the body: a partial response counts as no response.
                async with (
                    asyncio.timeout(timeout_s),
                    session.request(method, path, json=data, headers=headers, allow_redirects=False) as response,
                ):
                    body = await response.read()
            except aiohttp.ConnectionTimeoutError as error:
                raise ConnectTimeoutError(f"no connection within {self.connect_timeout_s:g} s") from error
            except TimeoutError as error:
                raise UnansweredError(f"no answer within {timeout_s:g} s") from error
            except aiohttp.ClientConnectorError as error:
                raise NotSentError(str(error)) from error
            except aiohttp.ClientError as error:
                raise UnansweredError(str(error) or type(error).__name__) from error
        return HttpResponse(response.status, {name.lower(): value for name, value in response.headers.items()}, body)

    async def close(self) -> None:
        """Close all connections."""
        if self._pool:
            await self._pool.session.close()

    @contextlib.asynccontextmanager
    async def _borrow_session(self) -> AsyncIterator["aiohttp.ClientSession"]:
        pool = self._pool = self._pool or self._new_pool()
        pool.active_requests += 1
        try:
            yield pool.session
        except (NotSentError, UnansweredError):
            self._retire(pool)
            raise
        finally:
            pool.active_requests -= 1
            if pool.is_retired and not pool.active_requests:
                await pool.session.close()

    def _retire(self, pool: _Pool) -> None:
        if time.monotonic() - pool.created_s < self.renewal_s:
            return
        # Other requests may still be using this pool. The last of them closes it.
        pool.is_retired = True
        if self._pool is pool:
            self._pool = None

    def _new_pool(self) -> _Pool:
        import aiohttp

        session = aiohttp.ClientSession(
            base_url=self.base_url,
            headers={"Host": self.host_header} if self.host_header else None,
            # By default the number of connections is unlimited. A load test that sends at a fixed rate then never has
            # to wait until one of its earlier requests frees a connection.
            connector=aiohttp.TCPConnector(ssl=self._tls, limit=self.max_connections),
            timeout=aiohttp.ClientTimeout(total=None, sock_connect=self.connect_timeout_s),
            cookie_jar=aiohttp.DummyCookieJar(),
        )
        # The library silently retries a GET when its connection breaks, which would hide failures from measurements.
        # There is no public option to disable that; the library's own test client sets this attribute too.
        session._retry_connection = False
        return _Pool(session, created_s=time.monotonic())


@dataclass(slots=True)
class FailoverHttpClient:
    """A client for a website with several addresses. It uses one address until connecting fails, then the next."""

    clients: tuple[HttpClient, ...]
    _current_index: int = 0

    async def ask(
        self,
        method: str,
        path: str,
        *,
        timeout_s: float,
        data: Any = None,
        headers: Mapping[str, str] | None = None,
    ) -> HttpResponse:
        """Send one request to one address; see `HttpRequester.ask`."""
        index = self._current_index
        try:
            return await self.clients[index].ask(method, path, timeout_s=timeout_s, data=data, headers=headers)
        except (NotSentError, ConnectTimeoutError):
            # A concurrent request may have moved on to the next address already.
            if index == self._current_index:
                self._current_index = (index + 1) % len(self.clients)
            raise

"""Connections to hosts. Each is opened on first use, and reopened after a fault has broken it."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

from holdfast.core.contract.probes import Output
from holdfast.core.fleet import Connect
from holdfast.ssh.connection import Wire, WireError

CLOSE_TIMEOUT_S = 2.0
# How long to wait for a broken connection to close. It cannot close cleanly, and a longer wait delays reconnecting.
DISCARD_TIMEOUT_S = 0.5


class HostConnections:
    """Keeps one shared connection (a `Wire`) to each host. ``connect`` opens a connection."""

    def __init__(self, connect: Connect) -> None:
        self._connect = connect
        self._connect_tasks: dict[str, asyncio.Future[Wire]] = {}

    async def open(self, host: str) -> Wire:
        """Return the connection to a host, and connect first if necessary. Raises WireError."""
        connect_task = self._connect_tasks.get(host)
        if connect_task is None or (connect_task.done() and not _is_connected(connect_task)):
            connect_task = self._connect_tasks[host] = asyncio.ensure_future(self._connect(host))
        # Several callers may be waiting: cancelling one must not cancel the connection for the others.
        return await asyncio.shield(connect_task)

    @asynccontextmanager
    async def use(self, host: str) -> AsyncIterator[Wire]:
        """Yield the connection to a host. If the block raises WireError, the connection is discarded."""
        wire = await self.open(host)
        try:
            yield wire
        except WireError:
            await self._discard(host, wire)
            raise

    async def forward_port(self, host: str, port: int, address: str = "127.0.0.1") -> int:
        """Return a local port that is forwarded through a host to ``address`` and ``port``. Raises WireError."""
        wire = await self.open(host)
        try:
            return await wire.forward(port, address)
        except WireError:
            # The connection died with the host or its network: reconnect once.
            await self._discard(host, wire)
            return await (await self.open(host)).forward(port, address)

    async def run(self, host: str, argv: tuple[str, ...]) -> Output:
        """Run a command on a host. Raises WireError; if the connection is lost, the next call opens a new one."""
        wire = await self.open(host)
        try:
            return await wire.run(argv)
        finally:
            if wire.is_lost():
                await self._discard(host, wire)

    async def _discard(self, host: str, wire: Wire) -> None:
        connect_task = self._connect_tasks.get(host)
        # Another caller may have replaced the connection already.
        if connect_task and _is_connected(connect_task) and connect_task.result() is wire:
            del self._connect_tasks[host]
            await asyncio.wait([asyncio.create_task(close_wire(wire))], timeout=DISCARD_TIMEOUT_S)

    async def close(self) -> None:
        """Close all connections."""
        connect_tasks = list(self._connect_tasks.values())
        self._connect_tasks.clear()
        for connect_task in connect_tasks:
            connect_task.cancel()
        wires = [connect_task.result() for connect_task in connect_tasks if _is_connected(connect_task)]
        await asyncio.gather(*map(close_wire, wires), return_exceptions=True)


def _is_connected(connect_task: asyncio.Future[Wire]) -> bool:
    return connect_task.done() and not connect_task.cancelled() and not connect_task.exception()


async def close_wire(wire: Wire) -> None:
    """Close a connection. The wait is short and errors are ignored, because the host may be dead."""
    with suppress(TimeoutError, WireError):
        await asyncio.wait_for(wire.close(), CLOSE_TIMEOUT_S)

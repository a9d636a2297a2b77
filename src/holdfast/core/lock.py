"""The lock that lets only one operator change a cluster. Every server holds it for as long as heartbeats arrive."""

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack, aclosing, asynccontextmanager, contextmanager
from pathlib import Path

from holdfast.core import agent
from holdfast.core.agent import Data
from holdfast.core.errors import LockedError
from holdfast.core.fleet import Fleet
from holdfast.core.service.requests import HOLD, HoldRequest
from holdfast.ssh.connection import Wire
from holdfast.state.folder import describe_owner, named_lock, owner_record
from holdfast.state.formats import refuse_newer_host
from holdfast.state.vault import FOLDER

# The interval between heartbeats. A server releases the lock after 30 s without one (`core/service/hold.py`).
HEARTBEAT_S = 5.0


@asynccontextmanager
async def locked(fleet: Fleet, command: str) -> AsyncIterator[dict[str, Data]]:
    """Hold the lock on every server while the block runs. Raises LockedError.

    Yields the descriptions of the tasks that an interrupted run of the same command has left running, by host. A task
    is a step that continues on its server when the operator disconnects.
    """
    async with AsyncExitStack() as stack:
        wires = sorted(fleet.wires.items())
        running_tasks = {
            host: await stack.enter_async_context(_hold_lock(host, wire, command)) for host, wire in wires
        }
        yield {host: task for host, task in running_tasks.items() if task}


@asynccontextmanager
async def _hold_lock(host: str, wire: Wire, command: str) -> AsyncIterator[Data]:
    lines = wire.lines(agent.ARGV, heartbeats(agent.encode_request(HOLD, HoldRequest(owner=owner_record(command)))))
    answer = agent.parse_event(await anext(lines))["answer"]
    async with aclosing(lines):
        if not answer["held"]:
            raise LockedError(f"{host}: {describe_owner(answer['holder'])}")
        refuse_newer_host(host, answer)
        yield answer["running_task"]


@contextmanager
def measurement_lock(cluster_file: Path, command: str) -> Iterator[None]:
    """Allow only one drill or load test per state folder during the block. Raises LockedError.

    Two at the same time would write to the same tables, and each would suffer from the other's faults.
    """
    hint = ". An interrupted drill holds the lock until it has undone its faults"
    with named_lock(cluster_file.resolve().parent / FOLDER / "measuring.lock", command, hint):
        yield


async def heartbeats(first: bytes = b"\n") -> AsyncIterator[bytes]:
    """Yield the stdin of a command that holds a lock: ``first``, then an empty line as each heartbeat, forever."""
    yield first
    while True:
        await asyncio.sleep(HEARTBEAT_S)
        yield b"\n"

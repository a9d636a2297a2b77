"""The lock that lets only one operator change a cluster. Every server holds it for as long as heartbeats arrive."""

import asyncio
import fcntl
import getpass
import json
import socket
from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack, aclosing, asynccontextmanager, contextmanager
from datetime import UTC, datetime
from pathlib import Path

from holdfast.model.aliases import respell_command
from holdfast.model.errors import Exit, KnownError
from holdfast.runner import agent
from holdfast.runner.agent import Data
from holdfast.runner.fleet import Fleet
from holdfast.runner.vault import FOLDER, make_private_folder
from holdfast.runner.version import refuse_newer
from holdfast.wire.base import Wire

# The interval between heartbeats. A server releases the lock after 30 s without one (`runner/onhost/hold.py`).
HEARTBEAT_S = 5.0


class LockedError(KnownError):
    """Somebody else is changing the cluster; the message says who, from where and since when."""

    exit = Exit.LOCKED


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
    lines = wire.lines(agent.ARGV, heartbeats(agent.encode_request("hold", {"owner": _owner_record(command)})))
    answer = agent.parse_event(await anext(lines))["answer"]
    async with aclosing(lines):
        if not answer["held"]:
            raise LockedError(f"{host}: {_describe_owner(answer['holder'])}")
        refuse_newer(host, answer.get("version", ""))
        yield answer["running_task"]


@contextmanager
def measurement_lock(cluster_file: Path, command: str) -> Iterator[None]:
    """Allow only one drill or load test per state folder during the block. Raises LockedError.

    Two at the same time would write to the same tables, and each would suffer from the other's faults.
    """
    folder = cluster_file.resolve().parent / FOLDER
    make_private_folder(folder)
    with (folder / "measuring.lock").open("a+") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            file.seek(0)
            raise LockedError(
                f"{_describe_owner(file.read())}. An interrupted drill holds the lock until it has undone its faults"
            ) from error
        file.truncate(0)
        file.write(json.dumps(_owner_record(command)))
        file.flush()
        yield
        file.truncate(0)


async def heartbeats(first: bytes = b"\n") -> AsyncIterator[bytes]:
    """Yield the stdin of a command that holds a lock: ``first``, then an empty line as each heartbeat, forever."""
    yield first
    while True:
        await asyncio.sleep(HEARTBEAT_S)
        yield b"\n"


def _owner_record(command: str) -> dict[str, str]:
    since = datetime.now(UTC).isoformat(timespec="seconds")
    return {"user": getpass.getuser(), "machine": socket.gethostname(), "command": command, "since": since}


def _describe_owner(owner: str) -> str:
    """Explain why a server is locked. ``owner`` is JSON that describes a patch run, a task or an operator."""
    try:
        record = json.loads(owner)
        if "patching" in record:
            return "locked: this host is being patched; run holdfast host patch to follow its progress"
        operator = f"{record['user']} on {record['machine']}"
        activity = f"'holdfast {respell_command(record['command'])}' since {record['since']}"
        if task := record.get("what"):
            advice = "run the same command to follow the step, or run systemctl stop holdfast-task on that host"
            return f"locked: {operator} began {activity}, and its last step is still running ({task}): {advice}"
        return f"locked: {operator} has been running {activity}"
    except (ValueError, KeyError):
        return "locked by another operator"

"""Requests over a real SSH connection to this computer: one helper answers them all, and none harms the next."""

import asyncio
import os
import signal
from asyncio.subprocess import PIPE, Process
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import asyncssh
import pytest

from holdfast.core import agent
from holdfast.core.service.requests import CONNECT, OBSERVE
from holdfast.ssh import client as ssh
from holdfast.ssh.connection import Address, Wire, WireError, single_chunk
from tests.support.probing import shell_entry

# A probe's parent is the child that answers, and its parent is the helper.
# The helper forks for the request, and that process forks for the probe.
REQUEST = "ps -o ppid= -p $PPID"
HELPER = f"ps -o ppid= -p $({REQUEST})"


async def feed(session: asyncssh.SSHServerProcess[bytes], child: Process) -> None:
    assert child.stdin
    with suppress(asyncssh.Error):
        while data := await session.stdin.read(4096):
            child.stdin.write(data)
    child.stdin.close()


@asynccontextmanager
async def here(folder: Path) -> AsyncIterator[Wire]:
    ended: list[asyncio.Event] = []

    async def run(session: asyncssh.SSHServerProcess[bytes]) -> None:
        ended.append(own := asyncio.Event())
        child = await asyncio.create_subprocess_shell(f"exec {session.command}", stdin=PIPE, stdout=PIPE)
        feeding = asyncio.create_task(feed(session, child))
        assert child.stdout
        while data := await child.stdout.read(4096):
            with suppress(BrokenPipeError):
                session.stdout.write(data)
        session.exit(await child.wait() % 256)
        await feeding
        own.set()

    key = asyncssh.generate_private_key("ssh-ed25519")
    key.write_private_key(folder / "key")
    allowed = asyncssh.import_authorized_keys(key.export_public_key().decode())
    options = {"server_host_keys": [key], "authorized_client_keys": allowed, "process_factory": run, "encoding": None}
    async with asyncssh.listen("127.0.0.1", 0, **options) as server:
        wire = await ssh.connect(
            Address("a", "127.0.0.1", server.get_port(), "root", folder / "key", folder / "known")
        )
        yield wire
        await wire.close()
        # No helper outlives its connection.
        await asyncio.wait_for(asyncio.gather(*(each.wait() for each in ended)), 30)


async def says(wire: Wire, script: str) -> str:
    probe = shell_entry(script)
    return str((await agent.ask(wire, OBSERVE, {"probes": [probe]}))["k"]["stdout"])


@pytest.mark.slow
def test_one_helper_answers_one_request_after_the_other(tmp_path: Path) -> None:
    async def story() -> None:
        async with here(tmp_path) as wire:
            helper = int(await says(wire, HELPER))
            assert await agent.ask(wire, CONNECT, {"targets": []}) is not None
            assert int(await says(wire, HELPER)) == helper
            assert os.getpriority(os.PRIO_PROCESS, helper) == os.getpriority(os.PRIO_PROCESS, 0)

    asyncio.run(story())


@pytest.mark.slow
def test_an_answer_reaches_only_the_one_who_asked(tmp_path: Path) -> None:
    async def story() -> None:
        async with here(tmp_path) as wire:
            assert await asyncio.gather(*(says(wire, f"printf {each}") for each in "abc")) == ["a", "b", "c"]
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(says(wire, "sleep 0.3; printf late"), 0.1)
            assert await says(wire, "printf next") == "next"

    asyncio.run(story())


@pytest.mark.slow
def test_a_helper_that_was_killed_is_replaced(tmp_path: Path) -> None:
    async def story() -> None:
        async with here(tmp_path) as wire:
            with pytest.raises(WireError, match="remote helper exited"):
                await says(wire, f"kill -KILL $({REQUEST})")
            os.kill(int(await says(wire, HELPER)), signal.SIGKILL)
            await asyncio.sleep(0.5)
            assert await says(wire, "printf again") == "again"

    asyncio.run(story())


@pytest.mark.slow
def test_a_failed_request_with_input_logs_no_traceback(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    async def story() -> None:
        async with here(tmp_path) as wire:
            # The traceback keeps the unfinished generators alive until asyncio shuts down.
            with pytest.raises(agent.HelperError) as failure:
                await agent.ask(wire, CONNECT, {}, single_chunk(b""))
        raise failure.value

    with pytest.raises(agent.HelperError):
        asyncio.run(story())
    assert not caplog.records

"""Run commands on this computer, without SSH. Drills use this to control the machines of a local lab."""

import asyncio
import contextlib
import os
import signal
from asyncio.subprocess import DEVNULL, PIPE, Process
from collections.abc import AsyncGenerator, AsyncIterable, AsyncIterator, Sequence

from holdfast.core.contract.probes import Output
from holdfast.ssh.connection import WireError, single_chunk

# The longest line that a command may print, in bytes.
MAX_LINE_BYTES = 16 * 2**20
# The exit codes that `timeout` and the shell use for these failures.
_EXIT_TIMED_OUT = 124
_EXIT_NOT_FOUND = 127


class LocalWire:
    """A `Wire` to this computer. Each command runs in a new process session, so Ctrl-C does not reach it."""

    async def run(self, argv: Sequence[str], stdin: bytes = b"", timeout_s: float = 60.0) -> Output:
        """Run a command to completion; see `Wire.run`. The exit code is 127 if it cannot be started."""
        try:
            process = await _start_process(argv, stderr=PIPE)
        except OSError as error:
            return Output(_EXIT_NOT_FOUND, stderr=f"{argv[0]}: {error.strerror}")
        try:
            async with asyncio.timeout(timeout_s):
                stdout, stderr = await process.communicate(stdin)
        except TimeoutError:
            return Output(_EXIT_TIMED_OUT, stderr=f"timed out after {timeout_s:g} s")
        finally:
            await _kill_if_running(process)
        return Output(process.returncode or 0, stdout.decode(errors="replace"), stderr.decode(errors="replace"))

    async def lines(self, argv: Sequence[str], stdin: AsyncIterable[bytes]) -> AsyncGenerator[str]:
        """Run a command and yield its output line by line; see `Wire.lines`. Standard error is discarded."""
        async with _stream_stdout(argv, stdin) as stdout:
            while line := await stdout.readline():
                yield line.decode(errors="replace").rstrip("\n")

    async def pipe(self, argv: Sequence[str], stdin: AsyncIterable[bytes]) -> AsyncGenerator[bytes]:
        """Run a command and yield its output as it arrives; see `Wire.pipe`."""
        async with _stream_stdout(argv, stdin) as stdout:
            while chunk := await stdout.read(2**16):
                yield chunk

    async def exchange(self, argv: Sequence[str], request: bytes) -> AsyncGenerator[str]:
        """Start a new process for the request and yield its response; see `Wire.exchange`."""
        async with contextlib.aclosing(self.lines(argv, single_chunk(request))) as lines:
            async for line in lines:
                if line:
                    yield line

    def is_lost(self) -> bool:
        """Return False: there is no connection to lose."""
        return False

    async def forward(self, port: int, address: str = "127.0.0.1", local_port: int = 0) -> int:
        """Return ``port`` unchanged, since local ports need no forwarding; see `Wire.forward`."""
        if address != "127.0.0.1":
            raise WireError(f"this computer: {address} is not one of its own addresses")
        return port

    async def close(self) -> None:
        """Do nothing: there is no connection."""


@contextlib.asynccontextmanager
async def _stream_stdout(argv: Sequence[str], stdin: AsyncIterable[bytes]) -> AsyncIterator[asyncio.StreamReader]:
    try:
        process = await _start_process(argv, stderr=DEVNULL)
    except OSError as error:
        raise WireError(f"this computer: {argv[0]}: {error.strerror}") from error
    feeder = asyncio.create_task(_feed_stdin(process, stdin))
    try:
        assert process.stdout is not None
        yield process.stdout
        await process.wait()
    finally:
        feeder.cancel()
        await _kill_if_running(process)
    if process.returncode:
        raise WireError(f"this computer: local helper exited with code {process.returncode}")


async def _start_process(argv: Sequence[str], stderr: int) -> Process:
    return await asyncio.create_subprocess_exec(
        *argv,
        stdin=PIPE,
        stdout=PIPE,
        stderr=stderr,
        env=command_environment(),
        start_new_session=True,
        limit=MAX_LINE_BYTES,
    )


async def _feed_stdin(process: Process, stdin: AsyncIterable[bytes]) -> None:
    assert process.stdin is not None
    with contextlib.suppress(BrokenPipeError, ConnectionResetError):
        async for chunk in stdin:
            process.stdin.write(chunk)
            await process.stdin.drain()
        process.stdin.write_eof()


async def _kill_if_running(process: Process) -> None:
    """Kill the process group of a command that is still running."""
    if process.returncode is None:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        await process.wait()


def command_environment() -> dict[str, str]:
    """Return the environment for commands on this computer.

    It selects English messages, and adds the sbin directories to PATH, because even root's PATH may lack them.
    """
    path = os.environ.get("PATH", "/usr/bin:/bin")
    return {**os.environ, "PATH": f"{path}:/usr/sbin:/sbin", "LC_ALL": "C.UTF-8"}

"""A machine made of a dict: for trying plans and for tests, without any server."""

import asyncio
import contextlib
from collections.abc import AsyncGenerator, AsyncIterable, Callable, Sequence

from holdfast.core.contract.probes import Output
from holdfast.ssh.connection import WireError, single_chunk

# Whoever says nothing for so long waits for an answer.
PAUSE_S = 0.01
Answer = Callable[[tuple[str, ...], bytes], Output]


class FakeWire:
    """Answers every command by a function; remembers what was asked. ``down`` makes it unreachable.

    ``ports``: port of the machine → port of this computer where its fake service listens.
    """

    def __init__(self, host: str, answer: Answer) -> None:
        self.host = host
        self.asked: list[tuple[str, ...]] = []
        self.down = False
        self.ports: dict[int, int] = {}
        self._answer = answer

    async def run(self, argv: Sequence[str], stdin: bytes = b"", timeout_s: float = 60.0) -> Output:
        """Return the function's answer; see `Wire.run`."""
        if self.down:
            raise WireError(f"{self.host}: no answer")
        self.asked.append(tuple(argv))
        return self._answer(tuple(argv), stdin)

    async def lines(self, argv: Sequence[str], stdin: AsyncIterable[bytes]) -> AsyncGenerator[str]:
        """Yield the lines of the function's answer to what ``stdin`` gives without a pause; see `Wire.lines`."""
        stream, heard = aiter(stdin), b""
        with contextlib.suppress(StopAsyncIteration, TimeoutError):
            while True:
                heard += await asyncio.wait_for(anext(stream), PAUSE_S)
        done = await self.run(argv, heard)
        for line in done.stdout.splitlines():
            yield line
        if done.exit_code:
            raise WireError(f"{self.host}: remote helper exited with code {done.exit_code}: {done.stderr}")

    async def pipe(self, argv: Sequence[str], stdin: AsyncIterable[bytes]) -> AsyncGenerator[bytes]:
        """Yield the function's answer; see `Wire.pipe`."""
        async for line in self.lines(argv, stdin):
            yield f"{line}\n".encode()

    def exchange(self, argv: Sequence[str], request: bytes) -> AsyncGenerator[str]:
        """Yield the lines of the function's answer; see `Wire.exchange`."""
        return self.lines(argv, single_chunk(request))

    def is_lost(self) -> bool:
        """See `Wire.is_lost`."""
        return self.down

    async def forward(self, port: int, address: str = "127.0.0.1", local_port: int = 0) -> int:
        """Return the port of this computer that stands for it; see `Wire.forward`."""
        if self.down or port not in self.ports:
            raise WireError(f"{self.host}: cannot forward {address}:{port}")
        return self.ports[port]

    async def close(self) -> None:
        """Do nothing."""

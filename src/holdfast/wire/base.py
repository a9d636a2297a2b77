"""The one way to reach a machine."""

from collections.abc import AsyncGenerator, AsyncIterable, AsyncIterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

from holdfast.model.errors import Exit, KnownError
from holdfast.model.probes import Output


class WireError(KnownError):
    """A machine cannot be reached or the connection broke; the message says which machine and why."""

    exit = Exit.DEGRADED


class NotSentError(Exception):
    """The request certainly never reached the other side: no connection came about."""


class UnansweredError(Exception):
    """The request was, or may have been, sent, and no whole answer came back: it may have had its effect."""


class RefusedError(Exception):
    """The other side answered with an error. ``state``: its code, as the service defines it; the message says why."""

    def __init__(self, state: str, message: str) -> None:
        super().__init__(message)
        self.state = state


@dataclass(frozen=True, slots=True)
class Address:
    """Where a machine is and who we are there; ``known_keys`` is the file of host keys seen before.

    ``address``: the one in the cluster, by which its host key is remembered. ``name``: what ``ssh`` would be given to
    reach it, if that is something else. ``user``: "" leaves the choice to ``~/.ssh/config``; by default it is root.
    ``keepalive_timeout_s``: a connection over which nothing comes for so long is given up.
    ``listed``: if there are any, only these public keys are used to log in.
    ``host_key``: the fingerprint that it must show, if one is pinned. ``in_lab``: ``~/.ssh/config`` does not apply.
    """

    host: str
    address: str
    port: int
    user: str
    key: Path | None
    known_keys: Path
    keepalive_timeout_s: float = 15.0
    listed: tuple[str, ...] = ()
    name: str = ""
    jump: str = ""
    host_key: str = ""
    in_lab: bool = False

    @property
    def destination(self) -> str:
        """What ``ssh`` would be given."""
        return self.name or self.address

    def __str__(self) -> str:
        return f"{self.host} ({self.destination})"


class Wire(Protocol):
    """An open door to one machine. Commands are argument vectors; they run as root."""

    async def run(self, argv: Sequence[str], stdin: bytes = b"", timeout_s: float = 60.0) -> Output:
        """Run a command to its end. Exit code 124 when time ran out. Raises WireError."""

    def lines(self, argv: Sequence[str], stdin: AsyncIterable[bytes]) -> AsyncGenerator[str]:
        """Run a command and yield its standard output line by line, while standard input is fed from ``stdin``.

        Raises WireError, also when the command fails.
        """

    def pipe(self, argv: Sequence[str], stdin: AsyncIterable[bytes]) -> AsyncGenerator[bytes]:
        """As `lines`, but yield the bytes of standard output as they come."""

    def exchange(self, argv: Sequence[str], request: bytes) -> AsyncGenerator[str]:
        """Send a request to a command that answers one after the other, and yield the lines before an empty one.

        The command may be kept for the next request. Raises WireError, also when it fails.
        """

    async def forward(self, port: int, address: str = "127.0.0.1") -> int:
        """Return a port of this computer that leads to a port as the machine itself reaches it.

        The same answer every time, for as long as the connection lives. Raises WireError when it is lost.
        """

    def is_lost(self) -> bool:
        """Return whether the connection has ended. It never comes back."""

    async def close(self) -> None:
        """Give the connection back."""


async def once(data: bytes) -> AsyncIterator[bytes]:
    """Yield one chunk: standard input that ends after it."""
    yield data

"""The interface for running commands on a machine, and the errors of all connections."""

from collections.abc import AsyncGenerator, AsyncIterable, AsyncIterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

from holdfast.common.errors import Exit, KnownError
from holdfast.core.contract.probes import Output


class WireError(KnownError):
    """A machine cannot be reached or the connection broke; the message says which machine and why."""

    exit = Exit.DEGRADED


class LoginError(WireError):
    """The operator's key or SSH settings prevent a login, or sshd turns it away. The machine may well be running."""


class SilenceError(WireError):
    """Nothing at a machine's address answered the TCP connection. No other WireError suggests that it is off."""


class NotSentError(Exception):
    """The request certainly did not reach the server, because no connection was established."""


class UnansweredError(Exception):
    """The request may have been sent, but no complete response arrived. It may have taken effect."""


class RefusedError(Exception):
    """The server responded with an error. ``state`` is the service's own error code."""

    def __init__(self, state: str, message: str) -> None:
        super().__init__(message)
        self.state = state


@dataclass(frozen=True, slots=True)
class Address:
    """The SSH connection settings of a machine.

    - ``host``: the host's name in the cluster file.
    - ``address``: the host's address within the cluster. The host key is stored under this address.
    - ``user``: the login user. If it is "", the user in ``~/.ssh/config`` applies, or root if none is set there.
    - ``key_file``: the private key file to log in with, if the operator has named one.
    - ``known_keys_file``: the file of previously seen host keys.
    - ``keepalive_timeout_s``: the connection is dropped after this long without a response.
    - ``allowed_keys``: the operators' public keys. If any are given, the login uses only matching private keys.
    - ``ssh_name``: the SSH destination, if it differs from ``address``.
    - ``jump_host``: the SSH jump host through which the machine is reached, if any.
    - ``host_key``: the fingerprint that the host key must have, if the cluster file gives one.
    - ``recorded_key``: the host key that is recorded beside the cluster file, if any.
    - ``in_lab``: whether this is a lab machine, to which ``~/.ssh/config`` does not apply.
    """

    host: str
    address: str
    port: int
    user: str
    key_file: Path | None
    known_keys_file: Path
    keepalive_timeout_s: float = 15.0
    allowed_keys: tuple[str, ...] = ()
    ssh_name: str = ""
    jump_host: str = ""
    host_key: str = ""
    recorded_key: str = ""
    in_lab: bool = False

    @property
    def destination(self) -> str:
        """The destination argument for ``ssh``."""
        return self.ssh_name or self.address

    def __str__(self) -> str:
        return f"{self.host} ({self.destination})"


class Wire(Protocol):
    """An open connection to one machine. Commands are argument vectors; they run as root."""

    async def run(self, argv: Sequence[str], stdin: bytes = b"", timeout_s: float = 60.0) -> Output:
        """Run a command to completion. The exit code is 124 on timeout. Raises WireError."""

    def lines(self, argv: Sequence[str], stdin: AsyncIterable[bytes]) -> AsyncGenerator[str]:
        """Run a command and yield its standard output line by line, while standard input is fed from ``stdin``.

        Raises WireError if the connection breaks or the command fails.
        """

    def pipe(self, argv: Sequence[str], stdin: AsyncIterable[bytes]) -> AsyncGenerator[bytes]:
        """Like `lines`, but yield the bytes of standard output as they arrive."""

    def exchange(self, argv: Sequence[str], request: bytes) -> AsyncGenerator[str]:
        """Write ``request`` to a command's standard input, and yield the lines of its response.

        The command must end each response with an empty line. The same process may then be used for the next request.
        Raises WireError if the connection breaks or the command fails.
        """

    async def forward(self, port: int, address: str = "127.0.0.1", local_port: int = 0) -> int:
        """Return a local port that is forwarded to ``address`` and ``port``, as seen from the machine.

        That is ``local_port``, or by default any free one. Repeated calls return the same port while the connection
        lasts. Raises WireError if the connection is lost.
        """

    def is_lost(self) -> bool:
        """Return whether the connection has ended. A lost connection is never re-established."""

    async def close(self) -> None:
        """Close the connection."""


async def single_chunk(data: bytes) -> AsyncIterator[bytes]:
    """Yield ``data`` as the only chunk of a command's standard input."""
    yield data

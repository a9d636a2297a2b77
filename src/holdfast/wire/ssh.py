"""Machines reached by SSH."""

import asyncio
import contextlib
import shlex
import socket
from base64 import b64decode
from collections.abc import AsyncGenerator, AsyncIterable, AsyncIterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from holdfast.model.probes import Output
from holdfast.wire.base import Address, WireError
from holdfast.wire.client import asyncssh
from holdfast.wire.known_keys import KnownKeys
from holdfast.wire.route import ProxyError, Route, dialled, identity_files, route_to

LOGIN_TIMEOUT_S = 15.0
KEEPALIVE_S = 5.0
_ONLY_LISTED = (
    "only keys in ssh.operators are tried, so that you cannot lock yourself out: list the key that you use now, "
    "or ask a colleague to apply your new one"
)
_KEY_EXCHANGE = ["curve25519-sha256"]
# A server has several host keys. People compare and pin this one; the library would ask for another one first.
_ED25519_FIRST = "^ssh-ed25519"


@dataclass(frozen=True, slots=True)
class HostKey:
    """The public key by which a machine shows who it is; ``fingerprint`` as ``ssh-keygen -l`` prints it."""

    line: str
    fingerprint: str


class _Client(asyncssh.SSHClient):
    def __init__(self, where: Address) -> None:
        self._where = where

    def validate_host_public_key(self, host: str, addr: str, port: int, key: asyncssh.SSHKey) -> bool:
        return is_trusted(self._where, _host_key(key))


def is_trusted(where: Address, key: HostKey) -> bool:
    """Tell whether a machine shows the key that is pinned, or else the one seen before. It is remembered then."""
    known = KnownKeys(where.known_keys)
    if where.host_key and where.host_key != key.fingerprint:
        return False
    if where.host_key and known.get(where.address) != key.line:
        known.learn(where.address, key.line)
    return known.accepts(where.address, key.line)


def _host_key(key: asyncssh.SSHKey) -> HostKey:
    return HostKey(key.export_public_key("openssh").decode().strip(), key.get_fingerprint())


class SshWire:
    """An open SSH connection to one machine. ``below``: what carries it, and is closed after it."""

    def __init__(
        self, host: str, connection: asyncssh.SSHClientConnection, sudo: bool, below: contextlib.AsyncExitStack
    ) -> None:
        self._host = host
        self._connection = connection
        self._below = below
        self._prefix = ("sudo", "-n") if sudo else ()
        self._forwards: dict[tuple[str, int], asyncio.Task[asyncssh.SSHListener]] = {}
        self._idle: dict[str, asyncssh.SSHClientProcess[bytes] | None] = {}

    async def run(self, argv: Sequence[str], stdin: bytes = b"", timeout_s: float = 60.0) -> Output:
        """Run a command to its end; see `Wire.run`."""
        try:
            done = await asyncio.wait_for(
                self._connection.run(self._command(argv), input=stdin, encoding=None), timeout_s
            )
        except TimeoutError:
            return Output(124, stderr=f"no answer within {timeout_s:g} s")
        except (asyncssh.Error, OSError) as error:
            raise WireError(f"{self._host}: connection lost: {error}") from error
        code = done.exit_status if done.exit_status is not None else 255
        return Output(code, _text(done.stdout), _text(done.stderr))

    async def lines(self, argv: Sequence[str], stdin: AsyncIterable[bytes]) -> AsyncGenerator[str]:
        """Run a command and yield its output line by line; see `Wire.lines`."""
        async with self._stdout_of(argv, stdin) as stdout:
            async for line in _whole_lines(stdout):
                yield line.decode(errors="replace").rstrip("\n")

    async def pipe(self, argv: Sequence[str], stdin: AsyncIterable[bytes]) -> AsyncGenerator[bytes]:
        """Run a command and yield its output as it comes; see `Wire.pipe`."""
        async with self._stdout_of(argv, stdin) as stdout:
            while chunk := await stdout.read(2**16):
                yield chunk

    @contextlib.asynccontextmanager
    async def _stdout_of(
        self, argv: Sequence[str], stdin: AsyncIterable[bytes]
    ) -> AsyncIterator[asyncssh.SSHReader[bytes]]:
        try:
            async with self._connection.create_process(self._command(argv), encoding=None) as process:
                feeding = asyncio.create_task(_feed(process, stdin))
                try:
                    yield process.stdout
                finally:
                    feeding.cancel()
                await self._ended(process)
        except (asyncssh.Error, OSError) as error:
            raise WireError(f"{self._host}: connection lost: {error}") from error

    async def exchange(self, argv: Sequence[str], request: bytes) -> AsyncGenerator[str]:
        """Yield the answer of a command, which then waits for the next request; see `Wire.exchange`."""
        command = self._command(argv)
        process = self._idle.pop(command, None)
        try:
            if process is None or process.is_closing():
                process = await self._connection.create_process(command, encoding=None)
            process.stdin.write(request)
            async for line in _whole_lines(process.stdout):
                if line == b"\n":
                    # One is enough, and sshd allows a connection only ten sessions.
                    self._idle[command], process = process, self._idle.get(command)
                    return
                yield line.decode(errors="replace").rstrip("\n")
            await self._ended(process)
        except (asyncssh.Error, OSError) as error:
            raise WireError(f"{self._host}: connection lost: {error}") from error
        finally:
            if process is not None:
                process.close()

    async def _ended(self, process: asyncssh.SSHClientProcess[bytes]) -> None:
        stderr = await process.stderr.read()
        done = await process.wait()
        if done.exit_status != 0:
            raise WireError(f"{self._host}: remote helper ended with {done.exit_status}: {_tail(_text(stderr))}")

    def is_lost(self) -> bool:
        """See `Wire.is_lost`."""
        return self._connection.is_closed()

    async def forward(self, port: int, address: str = "127.0.0.1") -> int:
        """Return a port of this computer that leads to a port of the machine; see `Wire.forward`."""
        if self.is_lost():
            raise WireError(f"{self._host}: connection lost")
        opening = self._forwards.get((address, port))
        if opening is None:
            opening = asyncio.create_task(self._listen(port, address))
            self._forwards[address, port] = opening
        try:
            # Several clients may wait for it: one that gives up must not take it away from the others.
            return (await asyncio.shield(opening)).get_port()
        except (asyncssh.Error, OSError) as error:
            raise WireError(f"{self._host}: no way to its port {port}: {_reason(error)}") from error

    async def _listen(self, port: int, address: str) -> asyncssh.SSHListener:
        return await self._connection.forward_local_port("127.0.0.1", 0, address, port)

    async def close(self) -> None:
        """Close the connection, and every forwarded port with it."""
        async with self._below:
            self._connection.close()
            await self._connection.wait_closed()

    def _command(self, argv: Sequence[str]) -> str:
        # The only place where an argument vector becomes a shell string.
        return shlex.join((*self._prefix, *argv))


async def _whole_lines(stream: asyncssh.SSHReader[bytes]) -> AsyncIterator[bytes]:
    """Yield lines of any length: the library gives a long one in pieces of 2 MiB."""
    pieces: list[bytes] = []
    while piece := await stream.readline():
        pieces.append(piece)
        if piece.endswith(b"\n"):
            yield b"".join(pieces)
            pieces = []
    if pieces:
        yield b"".join(pieces)


async def _feed(process: asyncssh.SSHClientProcess[bytes], stdin: AsyncIterable[bytes]) -> None:
    with contextlib.suppress(BrokenPipeError, asyncssh.Error):
        async for chunk in stdin:
            process.stdin.write(chunk)
            await process.stdin.drain()
        process.stdin.write_eof()


def _text(data: bytes | str | None) -> str:
    return data.decode(errors="replace") if isinstance(data, bytes) else data or ""


def _tail(text: str) -> str:
    return " / ".join(text.strip().splitlines()[-3:])


def _reason(error: Exception) -> str:
    return (error.strerror if isinstance(error, OSError) else "") or str(error)


async def connect(where: Address) -> SshWire:
    """Open a connection. Raises WireError with the reason in words."""
    async with _explained(where) as route, contextlib.AsyncExitStack() as stack:
        line = await stack.enter_async_context(dialled(route))
        connection = await stack.enter_async_context(
            await asyncio.wait_for(_open(where, route, line), LOGIN_TIMEOUT_S)
        )
        if route.port != where.port:
            await asyncio.wait_for(_refuse_other_port(where, connection), LOGIN_TIMEOUT_S)
        return SshWire(where.host, connection, route.user != "root", stack.pop_all())


async def _refuse_other_port(where: Address, connection: asyncssh.SSHClientConnection) -> None:
    """Raise WireError if we came in at a port that the firewall would close."""
    port = _text((await connection.run("printenv SSH_CONNECTION")).stdout).strip().rpartition(" ")[2]
    if port != str(where.port):
        raise WireError(
            f"{where}: ~/.ssh/config leads to port {port or 'unknown'} of its sshd, and the firewall opens only "
            f"{where.port}: set ssh.port in the cluster file to the port on which sshd listens"
        )


async def shown_key(where: Address) -> HostKey:
    """Return the SSH host key that a machine shows now, known or not. Raises WireError."""
    async with _explained(where) as route, dialled(route) as line:
        asked = asyncssh.get_server_host_key(
            where.destination, sock=line, kex_algs=_KEY_EXCHANGE, server_host_key_algs=_ED25519_FIRST, config=None
        )
        key = await asyncio.wait_for(asked, LOGIN_TIMEOUT_S)
    if key is None:
        raise WireError(f"{where}: shows no SSH host key")
    return _host_key(key)


def ssh_command(where: Address, command: Sequence[str]) -> str:
    """Return the line by which a person runs a command as root on a host, with a terminal."""
    route = route_to(where)
    options = {
        "-F": "none" if where.in_lab else "",
        "-J": where.jump,
        "-p": str(route.port) if route.port != 22 else "",
        "-i": str(where.key or ""),
    }
    words = (word for option in options.items() if option[1] for word in option)
    as_root = ("sudo",) if route.user != "root" else ()
    return shlex.join(("ssh", "-t", *words, f"{route.user}@{where.destination}", *as_root, *command))


@contextlib.asynccontextmanager
async def _explained(where: Address) -> AsyncIterator[Route]:
    """Yield the way to a machine, and turn what can go wrong on it into a WireError with the reason in words."""
    try:
        route = route_to(where)
    except (ValueError, OSError) as error:
        raise WireError(f"{where}: ~/.ssh/config cannot be read: {error}") from error
    try:
        yield route
    except TimeoutError:
        through = f" through {shlex.join(route.proxy)}" if route.proxy else ""
        raise WireError(f"{where}: no answer on port {route.port}{through}") from None
    except ProxyError as error:
        raise WireError(f"{where}: no way through {shlex.join(route.proxy)}: {error}") from error
    except asyncssh.HostKeyNotVerifiable:
        expected = f"in hosts.{where.host}.host_key" if where.host_key else "seen before"
        first = "pin its new key, then " if where.host_key else ""
        raise WireError(
            f"{where}: its SSH host key is not the one {expected}; "
            f"if the machine was rebuilt or replaced on purpose: {first}holdfast replace {where.host}"
        ) from None
    except asyncssh.PermissionDenied:
        hint = f"; {_ONLY_LISTED}" if where.listed else ""
        raise WireError(f"{where}: SSH refuses the key of user {route.user}{hint}") from None
    except asyncssh.KeyImportError as error:
        raise WireError(f"{where}: {where.key or 'an IdentityFile'} is no usable private key: {error}") from error
    except (asyncssh.Error, OSError) as error:
        file = f"{error.filename}: " if isinstance(error, OSError) and error.filename else ""
        raise WireError(f"{where}: {file}{_reason(error)}") from error


def _kinds_of_key(where: Address) -> str | tuple[()]:
    """Return which host key to ask for: the library's choice if that was remembered, as version 0.1 did."""
    kind = KnownKeys(where.known_keys).get(where.address).partition(" ")[0]
    return _ED25519_FIRST if where.host_key or kind in ("", "ssh-ed25519") else ()


async def _open(where: Address, route: Route, line: socket.socket) -> asyncssh.SSHClientConnection:
    login: dict[str, Any] = {
        "host": where.destination,
        "username": route.user,
        "config": None if where.in_lab else (),
    }
    if where.key:
        login |= {"client_keys": [str(where.key)], "agent_path": None}
    elif (named := identity_files(where, route)) is not None:
        # A key with a passphrase is left to the agent.
        login |= {"client_keys": named, "ignore_encrypted": True}
    return await asyncssh.connect(
        **(_only_listed(where, login) if where.listed else login),
        sock=line,
        # Of ~/.ssh/config only the keys count here: the way is made, and the sessions are no person's.
        tunnel=None,
        request_pty=False,
        # A server gets nothing of the operator's: no agent, display, variables or Kerberos ticket.
        agent_forwarding=False,
        x11_forwarding=False,
        env=None,
        send_env=None,
        gss_host=None,
        known_hosts=([], [], []),
        server_host_key_algs=_kinds_of_key(where),
        client_factory=lambda: _Client(where),
        login_timeout=LOGIN_TIMEOUT_S,
        keepalive_interval=KEEPALIVE_S,
        keepalive_count_max=max(int(where.keepalive_timeout_s / KEEPALIVE_S), 1),
        # Fixed modern algorithms: one round trip less, and little CPU; every OpenSSH since 7.4 has them.
        kex_algs=_KEY_EXCHANGE,
        encryption_algs=["aes128-gcm@openssh.com", "chacha20-poly1305@openssh.com"],
        compression_algs=None,
        preferred_auth=["publickey"],
    )


def _only_listed(where: Address, options: Mapping[str, Any]) -> dict[str, Any]:
    """Return options by which neither a file nor the agent offers a key that is not listed."""
    listed = [b64decode(line.split()[1]) for line in where.listed]
    usual = asyncssh.SSHClientConnectionOptions(**options)
    own = [pair for pair in usual.client_keys or () if pair.public_data in listed]
    # To the library an empty list means the usual files, and None means no agent either. So it gets a useless key.
    return {
        **options,
        "client_keys": own or [asyncssh.generate_private_key("ssh-ed25519")],
        "agent_identities": listed,
    }

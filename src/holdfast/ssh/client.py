"""Run commands on machines over SSH."""

import asyncio
import contextlib
import os
import shlex
import socket
from base64 import b64decode
from collections.abc import AsyncGenerator, AsyncIterable, AsyncIterator, Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, TypeVar

from holdfast.core.contract.probes import Output
from holdfast.ssh.connection import Address, LoginError, SilenceError, WireError
from holdfast.ssh.known_keys import KnownKeys
from holdfast.ssh.library import asyncssh
from holdfast.ssh.route import DialError, ProxyError, Route, dial, find_identity_files, find_route

LOGIN_TIMEOUT_S = 15.0
KEEPALIVE_S = 5.0
# The exit codes that `timeout` and `ssh` use for these failures.
_EXIT_TIMED_OUT = 124
_EXIT_STATUS_UNKNOWN = 255
_OPERATOR_KEYS_HINT = (
    "only keys in `ssh.operators` are tried, so that you cannot lock yourself out: add the key that the servers "
    "accept now to that list, or ask a colleague to apply the cluster file with your new key"
)
_TURNED_AWAY_HINT = (
    "sshd turns connections away after refused logins from your address (PerSourcePenalties), and while too many "
    "logins are under way (MaxStartups): wait a few minutes"
)
_KEY_EXCHANGE = ["curve25519-sha256"]
# A server has several host keys. Operators compare and pin the Ed25519 key, but asyncssh prefers another type.
_ED25519_FIRST = "^ssh-ed25519"
T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class HostKey:
    """A machine's public host key in OpenSSH format, and its fingerprint as ``ssh-keygen -l`` prints it."""

    line: str
    fingerprint: str


class _Client(asyncssh.SSHClient):
    def __init__(self, address: Address) -> None:
        self._address = address

    def validate_host_public_key(self, host: str, addr: str, port: int, key: asyncssh.SSHKey) -> bool:
        return is_trusted(self._address, _to_host_key(key))


def is_trusted(address: Address, key: HostKey) -> bool:
    """Return whether a host key is trusted, and store it if so.

    If the cluster file gives a fingerprint, the key must match it. Otherwise the key must match the stored one or, in
    a new folder, the recorded one. If there is neither, the first key seen at that address is trusted.
    """
    known_keys = KnownKeys(address.known_keys_file)
    if address.host_key and address.host_key != key.fingerprint:
        return False
    if address.host_key and known_keys.get(address.address) != key.line:
        known_keys.store(address.address, key.line)
    return _expected_key(address) in ("", key.line) and known_keys.accepts(address.address, key.line)


def _expected_key(address: Address) -> str:
    return KnownKeys(address.known_keys_file).get(address.address) or address.recorded_key


def _to_host_key(key: asyncssh.SSHKey) -> HostKey:
    return HostKey(key.export_public_key("openssh").decode().strip(), key.get_fingerprint())


class RemoteProcess:
    """A running command with all its standard streams; see `SshWire.start`."""

    def __init__(self, host: str, process: asyncssh.SSHClientProcess[bytes]) -> None:
        self._host = host
        self._process = process
        self.stdout, self.stderr = _read_chunks(process.stdout), _read_chunks(process.stderr)

    async def feed(self, stdin: AsyncIterable[bytes]) -> None:
        """Write the command's standard input, and close it."""
        await _feed_stdin(self._process, stdin)

    def resize(self, size: os.terminal_size) -> None:
        """Change the size of the command's terminal."""
        self._process.change_terminal_size(size.columns, size.lines)

    async def wait(self) -> int:
        """Return the exit code, as a shell reports it. Raises WireError."""
        await self._process.wait_closed()
        if (code := self._process.returncode) is None:
            raise WireError(f"{self._host}: connection lost")
        return code if code >= 0 else 128 - code


class SshWire:
    """An open SSH connection to one machine.

    ``transport`` holds the underlying socket or proxy process, and is closed after the connection.
    """

    def __init__(
        self, host: str, connection: asyncssh.SSHClientConnection, sudo: bool, transport: contextlib.AsyncExitStack
    ) -> None:
        self._host = host
        self._connection = connection
        self._transport = transport
        self._sudo_prefix = ("sudo", "-n") if sudo else ()
        self._listener_tasks: dict[tuple[str, int], asyncio.Task[asyncssh.SSHListener]] = {}
        self._idle_processes: dict[str, asyncssh.SSHClientProcess[bytes] | None] = {}

    async def run(self, argv: Sequence[str], stdin: bytes = b"", timeout_s: float = 60.0) -> Output:
        """Run a command to completion; see `Wire.run`."""
        try:
            result = await asyncio.wait_for(
                self._connection.run(self._shell_command(argv), input=stdin, encoding=None), timeout_s
            )
        except TimeoutError:
            return Output(_EXIT_TIMED_OUT, stderr=f"no answer within {timeout_s:g} s")
        except (asyncssh.Error, OSError) as error:
            raise WireError(f"{self._host}: connection lost: {error}") from error
        exit_code = result.exit_status if result.exit_status is not None else _EXIT_STATUS_UNKNOWN
        return Output(exit_code, _decode(result.stdout), _decode(result.stderr))

    def lines(self, argv: Sequence[str], stdin: AsyncIterable[bytes]) -> AsyncGenerator[str]:
        """Run a command and yield its output line by line; see `Wire.lines`."""
        return self._stream(argv, stdin, _read_text_lines)

    def pipe(self, argv: Sequence[str], stdin: AsyncIterable[bytes]) -> AsyncGenerator[bytes]:
        """Run a command and yield its output as it arrives; see `Wire.pipe`."""
        return self._stream(argv, stdin, _read_chunks)

    async def _stream(
        self,
        argv: Sequence[str],
        stdin: AsyncIterable[bytes],
        read: Callable[[asyncssh.SSHReader[bytes]], AsyncIterator[T]],
    ) -> AsyncGenerator[T]:
        # The process is not left to an `asynccontextmanager`. If the caller stops reading, asyncio closes all open
        # generators at once, and fails on one that another is closing.
        try:
            async with self._connection.create_process(self._shell_command(argv), encoding=None) as process:
                feeder = asyncio.create_task(_feed_stdin(process, stdin))
                try:
                    async for output in read(process.stdout):
                        yield output
                finally:
                    feeder.cancel()
                await self._check_exit_status(process)
        except (asyncssh.Error, OSError) as error:
            raise WireError(f"{self._host}: connection lost: {error}") from error

    @contextlib.asynccontextmanager
    async def start(self, argv: Sequence[str], size: os.terminal_size | None) -> AsyncIterator[RemoteProcess]:
        """Start a command for the operator; with ``size``, in a terminal of that size. Raises WireError."""
        # Servers lack the descriptions of many newer terminals, which all understand this one's sequences.
        terminal = {"request_pty": "force", "term_type": "xterm-256color", "term_size": tuple(size)} if size else {}
        try:
            process = await self._connection.create_process(self._shell_command(argv), encoding=None, **terminal)
            with contextlib.closing(process):
                yield RemoteProcess(self._host, process)
        except (asyncssh.Error, ConnectionResetError) as error:
            raise WireError(f"{self._host}: connection lost: {error}") from error

    async def exchange(self, argv: Sequence[str], request: bytes) -> AsyncGenerator[str]:
        """Yield the response of a command, and keep its process for the next request; see `Wire.exchange`."""
        command = self._shell_command(argv)
        process = self._idle_processes.pop(command, None)
        try:
            if process is None or process.is_closing():
                process = await self._connection.create_process(command, encoding=None)
            process.stdin.write(request)
            async for line in _read_complete_lines(process.stdout):
                if line == b"\n":
                    # The response is complete. Keep only one idle process per command, because sshd allows only ten
                    # sessions. If a concurrent request has left one too, the `finally` clause closes that process.
                    surplus_process = self._idle_processes.get(command)
                    self._idle_processes[command] = process
                    process = surplus_process
                    return
                yield line.decode(errors="replace").rstrip("\n")
            await self._check_exit_status(process)
        except (asyncssh.Error, OSError) as error:
            raise WireError(f"{self._host}: connection lost: {error}") from error
        finally:
            if process is not None:
                process.close()

    async def _check_exit_status(self, process: asyncssh.SSHClientProcess[bytes]) -> None:
        stderr = await process.stderr.read()
        result = await process.wait()
        if result.exit_status != 0:
            raise WireError(
                f"{self._host}: remote helper exited with code {result.exit_status}: {_last_lines(_decode(stderr))}"
            )

    def is_lost(self) -> bool:
        """See `Wire.is_lost`."""
        return self._connection.is_closed()

    async def forward(self, port: int, address: str = "127.0.0.1", local_port: int = 0) -> int:
        """Return a local port that is forwarded to a port of the machine; see `Wire.forward`."""
        if self.is_lost():
            raise WireError(f"{self._host}: connection lost")
        listener_task = self._listener_tasks.get((address, port))
        if listener_task is None:
            listener_task = asyncio.create_task(self._listen(port, address, local_port))
            self._listener_tasks[address, port] = listener_task
        try:
            # Several callers may await this task. It must keep running if one of them is cancelled.
            return (await asyncio.shield(listener_task)).get_port()
        except (asyncssh.Error, OSError) as error:
            raise WireError(f"{self._host}: cannot forward its port {port}: {_describe_error(error)}") from error

    async def _listen(self, port: int, address: str, local_port: int) -> asyncssh.SSHListener:
        return await self._connection.forward_local_port("127.0.0.1", local_port, address, port)

    async def close(self) -> None:
        """Close the connection, and every forwarded port with it."""
        async with self._transport:
            self._connection.close()
            await self._connection.wait_closed()

    def _shell_command(self, argv: Sequence[str]) -> str:
        # The only place where an argument vector becomes a shell string.
        return shlex.join((*self._sudo_prefix, *argv))


async def _read_complete_lines(stream: asyncssh.SSHReader[bytes]) -> AsyncIterator[bytes]:
    """Yield lines of any length. asyncssh itself returns a long line in pieces of 2 MiB."""
    pieces: list[bytes] = []
    while piece := await stream.readline():
        pieces.append(piece)
        if piece.endswith(b"\n"):
            yield b"".join(pieces)
            pieces = []
    if pieces:
        yield b"".join(pieces)


async def _read_text_lines(stream: asyncssh.SSHReader[bytes]) -> AsyncIterator[str]:
    async for line in _read_complete_lines(stream):
        yield line.decode(errors="replace").rstrip("\n")


async def _read_chunks(stream: asyncssh.SSHReader[bytes]) -> AsyncIterator[bytes]:
    while chunk := await stream.read(2**16):
        yield chunk


async def _feed_stdin(process: asyncssh.SSHClientProcess[bytes], stdin: AsyncIterable[bytes]) -> None:
    with contextlib.suppress(BrokenPipeError, asyncssh.Error):
        async for chunk in stdin:
            process.stdin.write(chunk)
            await process.stdin.drain()
        process.stdin.write_eof()


def _decode(data: bytes | str | None) -> str:
    if isinstance(data, bytes):
        return data.decode(errors="replace")
    return data or ""


def _last_lines(text: str) -> str:
    return " / ".join(text.strip().splitlines()[-3:])


def _describe_error(error: Exception) -> str:
    if isinstance(error, OSError) and error.strerror:
        return error.strerror
    return str(error)


async def connect(address: Address) -> SshWire:
    """Open an SSH connection. Raises WireError with a readable reason."""
    async with _route_with_wire_errors(address) as route, contextlib.AsyncExitStack() as stack:
        sock = await stack.enter_async_context(dial(route))
        connection = await stack.enter_async_context(
            await asyncio.wait_for(_log_in(address, route, sock), LOGIN_TIMEOUT_S)
        )
        if route.port != address.port:
            await asyncio.wait_for(_refuse_other_port(address, connection), LOGIN_TIMEOUT_S)
        return SshWire(address.host, connection, sudo=route.user != "root", transport=stack.pop_all())


async def _refuse_other_port(address: Address, connection: asyncssh.SSHClientConnection) -> None:
    """Raise WireError unless the connection arrived at ``address.port``, the only SSH port the firewall opens."""
    result = await connection.run("printenv SSH_CONNECTION")
    # The variable's last field is the server's port.
    port = _decode(result.stdout).strip().rpartition(" ")[2]
    if port != str(address.port):
        raise LoginError(
            f"{address}: with your ~/.ssh/config, connections reach sshd on port {port or 'unknown'}, but the "
            f"firewall opens only port {address.port}: set `ssh.port` in the cluster file to sshd's port"
        )


async def fetch_host_key(address: Address) -> HostKey:
    """Return the SSH host key that a machine presents now, whether trusted or not. Raises WireError."""
    async with _route_with_wire_errors(address) as route, dial(route) as sock:
        key_request = asyncssh.get_server_host_key(
            address.destination, sock=sock, kex_algs=_KEY_EXCHANGE, server_host_key_algs=_ED25519_FIRST, config=None
        )
        key = await asyncio.wait_for(key_request, LOGIN_TIMEOUT_S)
    if key is None:
        raise WireError(f"{address}: presented no SSH host key")
    return _to_host_key(key)


def format_ssh_command(address: Address, command: Sequence[str]) -> str:
    """Return the ``ssh`` command line with which an operator runs ``command`` as root on a host, with a terminal."""
    route = find_route(address)
    options = {
        "-F": "none" if address.in_lab else "",
        "-J": address.jump_host,
        "-p": str(route.port) if route.port != 22 else "",
        "-i": str(address.key_file or ""),
    }
    option_args = (argument for flag, value in options.items() if value for argument in (flag, value))
    as_root = ("sudo",) if route.user != "root" else ()
    return shlex.join(("ssh", "-t", *option_args, f"{route.user}@{address.destination}", *as_root, *command))


@contextlib.asynccontextmanager
async def _route_with_wire_errors(address: Address) -> AsyncIterator[Route]:
    """Yield the route to a machine, and convert connection errors into a WireError with a readable reason."""
    try:
        route = find_route(address)
    except (ValueError, OSError) as error:
        raise LoginError(f"{address}: ~/.ssh/config cannot be read: {error}") from error
    try:
        yield route
    except DialError as error:
        raise (SilenceError if error.is_silent else WireError)(f"{address}: {error}") from error
    except TimeoutError:
        if route.proxy:
            # The proxy, the machine or only its sshd may be the silent one.
            raise WireError(f"{address}: no answer on port {route.port} through {shlex.join(route.proxy)}") from None
        raise LoginError(f"{address}: port {route.port} accepts connections, but the login timed out") from None
    except ProxyError as error:
        reason = str(error) or f"the proxy exited, perhaps because {_TURNED_AWAY_HINT}"
        raise WireError(f"{address}: cannot connect through {shlex.join(route.proxy)}: {reason}") from error
    except asyncssh.HostKeyNotVerifiable:
        expected = f"in hosts.{address.host}.host_key" if address.host_key else "seen before"
        pin_hint = "pin its new key, then " if address.host_key else ""
        remedy = f"{pin_hint}holdfast host replace {address.host}"
        if not address.host_key and not KnownKeys(address.known_keys_file).get(address.address):
            expected = "recorded beside the cluster file"
            remedy = "git pull, or give its new fingerprint to holdfast join --host-key"
        raise WireError(
            f"{address}: its SSH host key is not the one {expected}; "
            f"if the machine was rebuilt or replaced on purpose: {remedy}"
        ) from None
    except asyncssh.PermissionDenied:
        hint = f"; {_OPERATOR_KEYS_HINT}" if address.allowed_keys else ""
        raise LoginError(f"{address}: SSH refuses the key of user {route.user}{hint}") from None
    except asyncssh.KeyImportError as error:
        raise LoginError(
            f"{address}: {address.key_file or 'an IdentityFile'} is not a usable private key: {error}"
        ) from error
    except (asyncssh.ConnectionLost, ConnectionError) as error:
        raise LoginError(
            f"{address}: port {route.port} accepted the connection, and then closed it; {_TURNED_AWAY_HINT}"
        ) from error
    except (asyncssh.Error, OSError) as error:
        if isinstance(error, OSError) and error.filename:
            raise LoginError(f"{address}: {error.filename}: {_describe_error(error)}") from error
        raise LoginError(f"{address}: {_describe_error(error)}") from error


def _host_key_algorithms(address: Address) -> str | tuple[()]:
    """Return the host key algorithms to request; () selects the default order of asyncssh.

    Ed25519 is preferred. However, an earlier version of Holdfast may have stored a key of another type. In that case
    the default order is used, so that the server presents the stored key again.
    """
    key_type = _expected_key(address).partition(" ")[0]
    return _ED25519_FIRST if address.host_key or key_type in ("", "ssh-ed25519") else ()


async def _log_in(address: Address, route: Route, sock: socket.socket) -> asyncssh.SSHClientConnection:
    options: dict[str, Any] = {
        "host": address.destination,
        "username": route.user,
        # None ignores ~/.ssh/config, and () reads it.
        "config": None if address.in_lab else (),
    }
    if address.key_file:
        options |= {"client_keys": [str(address.key_file)], "agent_path": None}
    elif (identity_paths := find_identity_files(address, route)) is not None:
        # Skip key files that have a passphrase. Such keys are used only through the SSH agent.
        options |= {"client_keys": identity_paths, "ignore_encrypted": True}
    return await asyncssh.connect(
        **(_restrict_to_allowed_keys(address, options) if address.allowed_keys else options),
        sock=sock,
        # Ignore the proxy and terminal options of ~/.ssh/config: the socket is connected, and only `SshWire.start`
        # wants a terminal.
        tunnel=None,
        request_pty=False,
        # Do not forward the operator's SSH agent, X11 display, environment variables or Kerberos ticket to a server.
        agent_forwarding=False,
        x11_forwarding=False,
        env=None,
        send_env=None,
        gss_host=None,
        # With empty lists of known hosts, asyncssh leaves the decision to `_Client.validate_host_public_key`.
        known_hosts=([], [], []),
        server_host_key_algs=_host_key_algorithms(address),
        client_factory=lambda: _Client(address),
        login_timeout=LOGIN_TIMEOUT_S,
        keepalive_interval=KEEPALIVE_S,
        keepalive_count_max=max(int(address.keepalive_timeout_s / KEEPALIVE_S), 1),
        # Offer only these modern algorithms. They save one round trip and need little CPU time. Every OpenSSH
        # since version 7.4 supports them.
        kex_algs=_KEY_EXCHANGE,
        encryption_algs=["aes128-gcm@openssh.com", "chacha20-poly1305@openssh.com"],
        compression_algs=None,
        preferred_auth=["publickey"],
    )


def _restrict_to_allowed_keys(address: Address, options: Mapping[str, Any]) -> dict[str, Any]:
    """Return ``options``, restricted so that key files and the SSH agent offer only the ``allowed_keys``."""
    allowed_public_keys = [b64decode(line.split()[1]) for line in address.allowed_keys]
    defaults = asyncssh.SSHClientConnectionOptions(**options)
    allowed_pairs = [pair for pair in defaults.client_keys or () if pair.public_data in allowed_public_keys]
    # If no key file is allowed, pass a dummy key. An empty list would select the default key files, and None would
    # also disable the agent.
    return {
        **options,
        "client_keys": allowed_pairs or [asyncssh.generate_private_key("ssh-ed25519")],
        "agent_identities": allowed_public_keys,
    }

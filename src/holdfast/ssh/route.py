"""Resolve how to reach a machine's sshd, from the cluster file and the operator's ``~/.ssh/config``."""

import asyncio
import contextlib
import errno
import os
import signal
import socket
import tempfile
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from holdfast.ssh.connection import Address
from holdfast.ssh.library import asyncssh

# The timeout for the TCP connection. It can be short, because the kernel responds at once even when sshd is busy.
DIAL_TIMEOUT_S = 3.0
# If ~/.ssh/config sets both of these keywords for a host, OpenSSH uses the one that comes first in the file.
_PROXY_KEYWORDS = ("ProxyJump", "ProxyCommand")
# The options of the ssh process that connects through a jump host. It must not prompt, as nobody would see the
# prompt. It must not become a control master for other connections, because it is killed when this connection ends.
_UNATTENDED_OPTIONS = ("-o", "BatchMode=yes", "-o", "ControlMaster=no")


@dataclass(frozen=True, slots=True)
class Route:
    """The host, port and user of an SSH connection. ``proxy`` is its ProxyCommand as an argument vector, if any."""

    hostname: str
    port: int
    user: str
    proxy: tuple[str, ...] = ()


class ProxyError(Exception):
    """A proxy command exited before the login succeeded. The message is the end of its standard error, if any."""


class DialError(Exception):
    """No TCP connection was made. ``is_silent`` means that the attempt was sent, and the machine did not answer."""

    def __init__(self, message: str, *, is_silent: bool = False) -> None:
        super().__init__(message)
        self.is_silent = is_silent


def find_route(address: Address) -> Route:
    """Return the route to a machine. Raises ValueError or OSError if ``~/.ssh/config`` cannot be read.

    The user and jump host in the cluster file take precedence over ``~/.ssh/config``. For the port it is the other
    way round. The cluster file gives the port on which sshd listens, but the operator may have to connect to a
    different port, which a NAT gateway forwards to sshd.
    """
    if address.in_lab:
        return Route(address.destination, address.port, address.user or "root")
    config = _read_ssh_config(address, address.user, port=0)
    port, user = int(config.get("Port") or address.port), str(config.get("User") or "root")
    # Read the configuration again with the final user and port, because a ProxyCommand may refer to them.
    config = _read_ssh_config(address, user, port)
    hostname = str(config.get("Hostname") or address.destination)
    settings = [("ProxyJump", address.jump_host)] if address.jump_host else config.items()
    match next(((name, value) for name, value in settings if name in _PROXY_KEYWORDS), None):
        case ("ProxyJump", str(hops)):
            return Route(hostname, port, user, _jump_command(hops, hostname, port))
        case ("ProxyCommand", str(command)):
            return Route(hostname, port, user, ("sh", "-c", f"exec {command}"))
    return Route(hostname, port, user)


def find_identity_files(address: Address, route: Route) -> list[str] | None:
    """Return the IdentityFile paths that ``~/.ssh/config`` gives for a machine, or None if it gives none.

    As in OpenSSH, paths at which no file exists are skipped.
    """
    identity_paths = None if address.in_lab else _read_ssh_config(address, route.user, route.port).get("IdentityFile")
    if identity_paths is None:
        return None
    return [path for path in map(os.path.expanduser, identity_paths) if Path(path).is_file()]


def _read_ssh_config(address: Address, user: str, port: int) -> dict[str, Any]:
    """Return the settings of ``~/.ssh/config`` for a machine. ``user`` may be "" and ``port`` 0 if not yet known."""
    # For asyncssh, () selects an option's default.
    options = asyncssh.SSHClientConnectionOptions(
        config=(), host=address.destination, username=user or (), port=port or (), client_keys=None, known_hosts=None
    )
    return dict(options.config.get_options(False))


def _jump_command(hops: str, hostname: str, port: int) -> tuple[str, ...]:
    """Return the command that OpenSSH derives from a ProxyJump, so that jump hosts work as they do for ``ssh``."""
    earlier_hops, _, last_hop = hops.rpartition(",")
    jump_options = ("-J", earlier_hops) if earlier_hops else ()
    destination = f"ssh://{last_hop.removeprefix('ssh://')}"
    return ("ssh", *_UNATTENDED_OPTIONS, *jump_options, "-W", f"[{hostname}]:{port}", destination)


@contextlib.asynccontextmanager
async def dial(route: Route) -> AsyncIterator[socket.socket]:
    """Yield a socket connected to sshd, which the caller must close. Raises DialError, ProxyError or OSError."""
    if route.proxy:
        async with _connect_through_proxy(route.proxy) as sock:
            yield sock
    else:
        yield await _connect_directly(route)


async def _connect_directly(route: Route) -> socket.socket:
    lookup = asyncio.get_running_loop().getaddrinfo(route.hostname, route.port, type=socket.SOCK_STREAM)
    try:
        candidates = await asyncio.wait_for(lookup, DIAL_TIMEOUT_S)
    except OSError as error:
        raise DialError(error.strerror or f"no answer from DNS for {route.hostname}") from error
    # Prefer IPv4: many networks silently drop IPv6.
    family, socket_type, _, _, socket_address = min(candidates, key=lambda candidate: candidate[0] != socket.AF_INET)
    try:
        return await asyncio.wait_for(_connect_socket(family, socket_type, socket_address), DIAL_TIMEOUT_S)
    except TimeoutError:
        raise DialError(f"no answer on port {route.port}", is_silent=True) from None
    except OSError as error:
        # A refusal is an answer: it comes from a running kernel or a firewall.
        is_silent = error.errno in (errno.EHOSTUNREACH, errno.EHOSTDOWN)
        raise DialError(error.strerror or str(error), is_silent=is_silent) from error


async def _connect_socket(family: int, socket_type: int, socket_address: tuple[Any, ...]) -> socket.socket:
    sock = socket.socket(family, socket_type)
    try:
        sock.setblocking(False)
        await asyncio.get_running_loop().sock_connect(sock, socket_address)
    except BaseException:
        sock.close()
        raise
    return sock


@contextlib.asynccontextmanager
async def _connect_through_proxy(argv: tuple[str, ...]) -> AsyncIterator[socket.socket]:
    local_end, proxy_end = socket.socketpair()
    with tempfile.TemporaryFile("w+", errors="replace") as stderr_file:
        with proxy_end:
            # The proxy gets its own session, so that it survives Ctrl-C. After Ctrl-C, Holdfast needs the connection
            # to clean up on the server.
            process = await asyncio.create_subprocess_exec(
                *argv, stdin=proxy_end.fileno(), stdout=proxy_end.fileno(), stderr=stderr_file, start_new_session=True
            )
        try:
            yield local_end
        except (asyncssh.ConnectionLost, ConnectionError) as error:
            stderr_file.seek(0)
            last_lines = stderr_file.read().strip().splitlines()[-3:]
            raise ProxyError(" / ".join(last_lines)) from error
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            await process.wait()

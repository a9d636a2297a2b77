"""The way to a machine's sshd, as the cluster file and the operator's ``~/.ssh/config`` describe it."""

import asyncio
import contextlib
import os
import signal
import socket
import tempfile
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from holdfast.wire.base import Address
from holdfast.wire.client import asyncssh

# A dead host is told apart from a slow one early: TCP answers within a round trip, a busy sshd does not.
DIAL_TIMEOUT_S = 3.0
# OpenSSH goes by whichever comes first.
_PROXIES = ("ProxyJump", "ProxyCommand")
# Nobody sees its questions. And it must not carry the connections of others: it ends with its own.
_UNATTENDED = ("-o", "BatchMode=yes", "-o", "ControlMaster=no")


@dataclass(frozen=True, slots=True)
class Route:
    """Where to connect, and as whom. ``proxy``: a command whose standard input and output lead there, if any."""

    hostname: str
    port: int
    user: str
    proxy: tuple[str, ...] = ()


class ProxyError(Exception):
    """A proxy has ended before the machine let us in; the message has its last words."""


def route_to(where: Address) -> Route:
    """Return the way to a machine. Raises ValueError or OSError for a ``~/.ssh/config`` that cannot be read.

    The cluster file's user and jump host come first. Its port does not: that is where sshd listens, and a router may
    forward another one to it.
    """
    if where.in_lab:
        return Route(where.destination, where.port, where.user or "root")
    config = _config(where, where.user, 0)
    port, user = int(config.get("Port") or where.port), str(config.get("User") or "root")
    # Again, as a ProxyCommand may name both.
    config = _config(where, user, port)
    hostname = str(config.get("Hostname") or where.destination)
    settings = [("ProxyJump", where.jump)] if where.jump else config.items()
    match next(((name, text) for name, text in settings if name in _PROXIES), None):
        case ("ProxyJump", str(hops)):
            return Route(hostname, port, user, _jump(hops, hostname, port))
        case ("ProxyCommand", str(command)):
            return Route(hostname, port, user, ("sh", "-c", f"exec {command}"))
    return Route(hostname, port, user)


def identity_files(where: Address, route: Route) -> list[str] | None:
    """Return the keys that ``~/.ssh/config`` names, None if it names none. Like OpenSSH, it skips missing ones."""
    named = None if where.in_lab else _config(where, route.user, route.port).get("IdentityFile")
    return None if named is None else [each for each in map(os.path.expanduser, named) if Path(each).is_file()]


def _config(where: Address, user: str, port: int) -> dict[str, Any]:
    options = asyncssh.SSHClientConnectionOptions(
        config=(), host=where.destination, username=user or (), port=port or (), client_keys=None, known_hosts=None
    )
    return dict(options.config.get_options(False))


def _jump(hops: str, hostname: str, port: int) -> tuple[str, ...]:
    """Return the command that OpenSSH makes of a ProxyJump, so that jump hosts work just as they do for ``ssh``."""
    earlier, _, last = hops.rpartition(",")
    through = ("-J", earlier) if earlier else ()
    return ("ssh", *_UNATTENDED, *through, "-W", f"[{hostname}]:{port}", f"ssh://{last.removeprefix('ssh://')}")


@contextlib.asynccontextmanager
async def dialled(route: Route) -> AsyncIterator[socket.socket]:
    """Yield a socket that leads to sshd; whoever speaks over it closes it. Raises OSError or ProxyError."""
    if route.proxy:
        async with _proxied(route.proxy) as line:
            yield line
    else:
        yield await asyncio.wait_for(_direct(route), DIAL_TIMEOUT_S)


async def _direct(route: Route) -> socket.socket:
    loop = asyncio.get_running_loop()
    found = await loop.getaddrinfo(route.hostname, route.port, type=socket.SOCK_STREAM)
    # IPv4 if the name has both: many networks lose IPv6 without a word.
    family, kind, _, _, address = min(found, key=lambda each: each[0] != socket.AF_INET)
    line = socket.socket(family, kind)
    try:
        line.setblocking(False)
        await loop.sock_connect(line, address)
    except BaseException:
        line.close()
        raise
    return line


@contextlib.asynccontextmanager
async def _proxied(argv: tuple[str, ...]) -> AsyncIterator[socket.socket]:
    ours, theirs = socket.socketpair()
    with tempfile.TemporaryFile("w+", errors="replace") as said:
        with theirs:
            # A session of its own: after Ctrl-C we still need it, to clean up.
            process = await asyncio.create_subprocess_exec(
                *argv, stdin=theirs.fileno(), stdout=theirs.fileno(), stderr=said, start_new_session=True
            )
        try:
            yield ours
        except (asyncssh.ConnectionLost, ConnectionError) as error:
            said.seek(0)
            raise ProxyError(" / ".join(said.read().strip().splitlines()[-3:]) or "it has ended") from error
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            await process.wait()

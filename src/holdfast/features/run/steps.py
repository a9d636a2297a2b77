"""Run the operator's commands on servers, streaming their output and returning their exit code."""

import asyncio
import re
import secrets
import sys
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial

from holdfast.cli.terminal import show_data, strip_control_chars
from holdfast.core.cluster import Cluster
from holdfast.core.contract.member import Member
from holdfast.core.design.design import Design
from holdfast.core.errors import RunError
from holdfast.core.opening import closing_wire, connect_to_first
from holdfast.ssh.connection import Wire, WireError, single_chunk

# This script takes a marker and a command as its arguments. It prints the command's stdout and stderr, and then a
# line with the marker and the command's exit code.
EXIT_CODE_SCRIPT = 'mark=$1; shift; "$@" 2>&1; printf "\\n%s%s\\n" "$mark" "$?"'
_ANSI_COLOUR = re.compile(r"\x1b\[[\d;]*m")
ArgvWrapper = Callable[[tuple[str, ...]], tuple[str, ...]]


@asynccontextmanager
async def connect_to_application(cluster: Cluster, component: str) -> AsyncIterator[tuple[Wire, ArgvWrapper]]:
    """Connect to the first reachable host of an application. Raises RunError if no host answers.

    Yields the connection, and a function that wraps an argv so that it runs in the application's environment.
    """
    design, wrap_command = cluster.design, cluster.design.components[component].releases.command
    assert wrap_command
    hosts = (member.host for member in design.members_of(component) if member.host not in cluster.excluded_hosts)
    async with connect_to_first(cluster, hosts) as (host, wire):
        yield wire, partial(wrap_command, design.contexts[Member(component, host)])


async def stream_command(wire: Wire, command: Sequence[str], on_lines: Callable[[Sequence[str]], None]) -> int | None:
    """Run a command and pass its output to ``on_lines``. Return its exit code, or None if none was reported."""
    marker = secrets.token_hex(16)
    exit_code = None
    # Blank lines are held back until more output follows, because the last one may not be the command's.
    blank_lines: list[str] = []
    async for line in wire.lines(("sh", "-c", EXIT_CODE_SCRIPT, "holdfast", marker, *command), single_chunk(b"")):
        if line.startswith(marker):
            exit_code = int(line.removeprefix(marker))
        elif line:
            on_lines([*blank_lines, line])
            blank_lines = []
        else:
            blank_lines.append(line)
    # One trailing blank line comes from the script, which prints a newline in case the output lacks one.
    on_lines(blank_lines[1:])
    return exit_code


async def run_as_application(cluster: Cluster, component: str, command: tuple[str, ...]) -> int:
    """Run a command on a host of an application; return its exit code. Raises RunError."""
    async with connect_to_application(cluster, component) as (wire, wrap_argv):
        exit_code = await stream_command(wire, wrap_argv(command), print_lines)
    if exit_code is None:
        raise RunError("the command ended without an exit code")
    return exit_code


def print_lines(lines: Sequence[str]) -> None:
    """Print the output of a command on a server."""
    for line in lines:
        show_data(make_plain(line) if sys.stdout.isatty() else line)


def make_plain(output: str) -> str:
    """Return output without colours and control characters, for a terminal. It may quote an attacker's text."""
    return strip_control_chars(_ANSI_COLOUR.sub("", output))


@dataclass(frozen=True, slots=True)
class HostResult:
    """The result of a command on one host. If ``exit_code`` is None, ``error`` says why it is unknown."""

    host: str
    exit_code: int | None
    output: Sequence[str]
    error: str = ""


def find_named_hosts(design: Design, target: str) -> tuple[str, ...]:
    """Return the hosts that ``target`` selects, if it is a host name, a layer or ``all``.

    Returns no hosts for a role such as ``leader``, because only the cluster's status shows who has that role.
    """
    all_hosts = tuple(host.name for host in design.spec.hosts)
    if target in all_hosts:
        return (target,)
    if target == "all":
        return all_hosts
    return design.spec.layers[target].hosts if target in design.spec.layers else ()


async def run_on_each_host(
    cluster: Cluster, hosts: Sequence[str], command: Sequence[str], print_live: bool
) -> list[HostResult]:
    """Run a command on all ``hosts`` at once. With ``print_live``, print the output as it arrives."""
    return await asyncio.gather(*(_run_on_host(cluster, host, command, print_live) for host in hosts))


async def _run_on_host(cluster: Cluster, host: str, command: Sequence[str], print_live: bool) -> HostResult:
    """Run a command on one host. With ``print_live``, print its output as it arrives."""
    output_lines: list[str] = []

    def on_output(lines: Sequence[str]) -> None:
        output_lines.extend(lines)
        if print_live:
            print_lines([f"{host}: {line}" for line in lines])

    try:
        async with closing_wire(await cluster.connect(host)) as wire:
            exit_code = await stream_command(wire, command, on_output)
    except WireError as error:
        return HostResult(host, None, output_lines, str(error))
    reason = f"{host}: the command ended without an exit code" if exit_code is None else ""
    return HostResult(host, exit_code, output_lines, reason)

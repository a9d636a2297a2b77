"""Run the operator's commands on servers, streaming their output and returning their exit code."""

import secrets
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from functools import partial

from holdfast.runner.cluster import Cluster
from holdfast.runner.errors import RunError
from holdfast.wire.base import Wire, WireError, single_chunk

# Arguments: a marker, then the command. Prints the merged stdout and stderr, then the marker with the exit code.
EXIT_CODE_SCRIPT = 'mark=$1; shift; "$@" 2>&1; printf "\\n%s%s\\n" "$mark" "$?"'
ArgvWrapper = Callable[[tuple[str, ...]], tuple[str, ...]]


@asynccontextmanager
async def connect_to_application(cluster: Cluster, component: str) -> AsyncIterator[tuple[Wire, ArgvWrapper]]:
    """Connect to the first reachable host of an application. Raises RunError if no host answers.

    Yields the connection, and a function that wraps an argv so that it runs in the application's environment.
    """
    reasons, wrap_command = [], cluster.design.components[component].releases.command
    for member in (candidate for candidate in cluster.design.of(component) if candidate.host not in cluster.without):
        try:
            wire = await cluster.connect(member.host)
        except WireError as error:
            reasons.append(str(error))
            continue
        try:
            yield wire, partial(wrap_command, cluster.design.contexts[member]) if wrap_command else tuple
        finally:
            await wire.close()
        return
    raise RunError("\n".join(reasons))


async def stream_command(wire: Wire, command: Sequence[str], on_lines: Callable[[Sequence[str]], None]) -> int | None:
    """Run a command and pass its output to ``on_lines``. Return its exit code, or None if none was reported."""
    marker, exit_code, blank_lines = secrets.token_hex(16), None, list[str]()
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

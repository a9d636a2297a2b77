"""Commands of the operator's own on servers: their lines as they come, and their exit code."""

import secrets
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from functools import partial

from holdfast.runner.cluster import Cluster
from holdfast.runner.errors import RunError
from holdfast.wire.base import Wire, WireError, once

# Arguments: a mark, then the command. Both its outputs come as one, then a line with the mark and its exit code.
WITH_CODE = 'mark=$1; shift; "$@" 2>&1; printf "\\n%s%s\\n" "$mark" "$?"'
Argv = Callable[[tuple[str, ...]], tuple[str, ...]]


@asynccontextmanager
async def as_application(cluster: Cluster, component: str) -> AsyncIterator[tuple[Wire, Argv]]:
    """Connect to the first host of an application that answers; yields also how a command is run as it would run it.

    Raises RunError when none answers.
    """
    reasons, make = [], cluster.design.components[component].releases.command
    for member in (each for each in cluster.design.of(component) if each.host not in cluster.without):
        try:
            wire = await cluster.connect(member.host)
        except WireError as error:
            reasons.append(str(error))
            continue
        try:
            yield wire, partial(make, cluster.design.contexts[member]) if make else tuple
        finally:
            await wire.close()
        return
    raise RunError("\n".join(reasons))


async def follow(wire: Wire, command: Sequence[str], hear: Callable[[Sequence[str]], None]) -> int | None:
    """Hand on the lines that a command prints; return its exit code."""
    mark, code, held = secrets.token_hex(16), None, list[str]()
    async for line in wire.lines(("sh", "-c", WITH_CODE, "holdfast", mark, *command), once(b"")):
        if line.startswith(mark):
            code = int(line.removeprefix(mark))
        elif line:
            hear([*held, line])
            held = []
        else:
            held.append(line)
    # The last empty line is not the command's: it ends a line that has no end.
    hear(held[1:])
    return code

"""Empty the caches of a restored database's applications, keep their contents, and bring them back for an undo."""

import asyncio
import re
import shlex
import time
from collections.abc import Mapping

from holdfast.core.context import RunContext
from holdfast.core.contract.member import Member
from holdfast.core.errors import RunError
from holdfast.features.restore.releases import RETRY_INTERVAL_S, TIMEOUT_S

CACHE_TIMEOUT_S = 600.0
Commands = Mapping[Member, tuple[str, ...]]


def name_copy(database: str, restore_id: str) -> str:
    """Return the name of the copies that one restore of the component ``database`` makes."""
    return re.sub(r"[^\w.-]", "-", f"{database}-{restore_id}")


async def keep_cache(ctx: RunContext, cache: str, copy_name: str, *, is_final: bool = False) -> None:
    """Save a cache's contents on one of its hosts, if its engine can. Raises RunError.

    A copy that ``is_final`` is never written again.
    """
    holders = await _find_holders(ctx, cache, copy_name)
    commands = _build_copy_commands(ctx, cache, "seal" if is_final else "save", copy_name)
    await _run_with_retries(ctx, cache, {member: commands[member] for member in holders} or commands)


async def load_cache(ctx: RunContext, cache: str, copy_name: str) -> None:
    """Put a copy back into a cache, or report that no host has it. Raises RunError."""
    commands = _build_copy_commands(ctx, cache, "load", copy_name)
    if holders := await _find_holders(ctx, cache, copy_name):
        await _run_with_retries(ctx, cache, {member: commands[member] for member in holders})
    elif commands:
        ctx.report(f"{cache} starts empty: no reachable host has its contents from before the last restore")


async def report_copy(ctx: RunContext, cache: str, copy_name: str) -> None:
    """Name the command that loads a copy which no undo brings back. Raises RunError."""
    commands = _build_copy_commands(ctx, cache, "load", copy_name)
    for member in await _find_holders(ctx, cache, copy_name):
        argv = ("holdfast", "host", "exec", member.host, "--", *commands[member])
        ctx.report(f"to put the former logins and jobs back into {cache}: {shlex.join(argv)}")


async def empty_component(ctx: RunContext, name: str) -> None:
    """Empty a cache, or remove an application's stale files. Raises RunError."""
    component = ctx.design.components[name]
    commands = {member: component.empty_cache(ctx.design.contexts[member]) for member in ctx.reachable_members(name)}
    await _run_with_retries(ctx, name, {member: argv for member, argv in commands.items() if argv})


def _build_copy_commands(ctx: RunContext, cache: str, verb: str, copy_name: str) -> Commands:
    component = ctx.design.components[cache]
    prefixes = {member: component.keep_cache(ctx.design.contexts[member]) for member in ctx.reachable_members(cache)}
    return {member: (*prefix, verb, copy_name) for member, prefix in prefixes.items() if prefix}


async def _find_holders(ctx: RunContext, cache: str, copy_name: str) -> list[Member]:
    """Return the reachable members that have a copy. Raises RunError."""
    commands = _build_copy_commands(ctx, cache, "has", copy_name)
    holders = []
    for member, argv in commands.items():
        output = await ctx.fleet.wires[member.host].run(argv, timeout_s=TIMEOUT_S)
        if output.exit_code:
            raise RunError(f"{member.name} cannot list its saved keys: {output.stderr.strip()}\n{_advise(cache)}")
        if output.stdout.strip() == "yes":
            holders.append(member)
    return holders


def _advise(cache: str) -> str:
    return f"repair {cache}, or give that cache `on_restore: keep`"


async def _run_with_retries(ctx: RunContext, name: str, commands: Commands) -> None:
    """Run the commands on all members of a component, or on any one if they replicate. Raises RunError."""
    pending = dict(commands)
    # The commands are retried, because a cache may be in the middle of a failover.
    deadline_s = time.monotonic() + TIMEOUT_S
    while pending:
        for member, argv in tuple(pending.items()):
            try:
                await ctx.fleet.run(member.host, argv, CACHE_TIMEOUT_S)
            except RunError as error:
                if time.monotonic() > deadline_s:
                    raise RunError(f"{error}\n{_advise(name)}") from error
                await asyncio.sleep(RETRY_INTERVAL_S)
                continue
            if ctx.design.components[name].membership.replicated:
                return
            del pending[member]

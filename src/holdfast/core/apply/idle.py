"""Wait for an application's running jobs before it is stopped, and keep new ones from beginning on that host."""

import asyncio
import time
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager, suppress

from holdfast.common.event import Event
from holdfast.core.apply import gate
from holdfast.core.apply.drain import COMMAND_TIMEOUT_S
from holdfast.core.context import RunContext
from holdfast.core.contract.hooks.running_work import RESTARTING_FOLDER, SETTLE_S, WorkWait
from holdfast.core.contract.member import Member
from holdfast.core.errors import RunError
from holdfast.ssh.connection import WireError


@asynccontextmanager
async def kept_idle(ctx: RunContext, members: Iterable[Member]) -> AsyncIterator[None]:
    """Wait until the members' jobs have ended or had their time, and begin no other until they have restarted.

    A job that falls due meanwhile runs after the block, or on the host that takes over. Raises RunError.
    """
    design = ctx.design
    guarded = tuple(each for each in members if design.components[each.component].guard_unit(design.contexts[each]))
    try:
        if guarded:
            await wait_until_idle(ctx, guarded)
        yield
    finally:
        for member in guarded:
            # The file expires by itself.
            with suppress(RunError, WireError):
                await ctx.fleet.run(member.host, ("rm", "-f", _marker(member)), COMMAND_TIMEOUT_S)


def _marker(member: Member) -> str:
    return f"{RESTARTING_FOLDER}/{member.component}"


async def wait_until_idle(ctx: RunContext, members: tuple[Member, ...]) -> None:
    """Do the wait of `kept_idle`. New jobs stay held back until the guard restarts, or for `RESTARTING_VALID_S`."""
    wait, is_holding, last_summary = WorkWait(), False, ""
    while True:
        readings = await gate.observe_members(ctx, members)
        limits_s = {
            f"{job} of {member.name}": limit_s
            for member, reading in readings.items()
            for job, limit_s in reading.restart_waits_s.items()
        }
        wait.update(limits_s, not any(reading.timed_out for reading in readings.values()), time.monotonic())
        if is_holding and not wait.awaited:
            return
        if wait.is_time_to_hold:
            is_holding = True
            for member in members:
                await ctx.fleet.run(member.host, ("install", "-D", "/dev/null", _marker(member)), COMMAND_TIMEOUT_S)
        if wait.awaited:
            summary = f"waiting for {', '.join(wait.awaited)} to finish"
            ctx.on_event(Event(f"{summary}  {wait.describe_time()}", is_progress=summary == last_summary))
            last_summary = summary
        await asyncio.sleep(SETTLE_S)

"""Wait for the locks on shared files that the restart of a member would end."""

import asyncio
import time

from holdfast.common.event import Event
from holdfast.core.apply import gate
from holdfast.core.context import RunContext
from holdfast.core.contract.member import Member


async def wait_for_file_locks(ctx: RunContext, member: Member) -> None:
    """If the member serves a shared folder, wait until its restart ends no lock, or until the limit has passed."""
    if ctx.design.components[member.component].kind != "files":
        return
    started_s, last_summary = time.monotonic(), ""
    limits_s: dict[str, float] = {}
    while True:
        for peer, reading in (await gate.observe_members(ctx, ctx.reachable_members(member.component))).items():
            if member.host in reading.lock_waits_s:
                limits_s[peer.host] = reading.lock_waits_s[member.host]
            elif not reading.timed_out:
                limits_s.pop(peer.host, None)
        if not limits_s:
            return
        locks = f"a lock on a shared file, held on {', '.join(limits_s)}"
        elapsed_s, limit_s = time.monotonic() - started_s, max(limits_s.values())
        if elapsed_s >= limit_s:
            ctx.report(f"no longer waiting for {locks}: `lock_wait` ({limit_s:.0f} s) has passed")
            return
        summary = f"{member.name} waits for {locks}"
        ctx.on_event(Event(f"{summary}  {elapsed_s:.0f} s / {limit_s:.0f} s", is_progress=summary == last_summary))
        last_summary = summary
        await asyncio.sleep(gate.PAUSE_S)

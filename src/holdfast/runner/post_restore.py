"""After a restore, make each application's code match its database schema.

The application is rolled back to the release that last migrated the restored data. If that is not wanted or not
possible, the migrations of the current release are run again.
"""

import asyncio
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from datetime import UTC, datetime

from holdfast.design.design import Design
from holdfast.runner.context import RunContext
from holdfast.runner.converge import apply_component
from holdfast.runner.errors import RunError
from holdfast.runner.fleet import Fleet
from holdfast.wire.base import WireError

# The query for the applied migrations is retried, because it fails until the application's database proxy has found
# the restored leader.
TIMEOUT_S, RETRY_INTERVAL_S = 60.0, 1.0


@dataclass(frozen=True, slots=True)
class MatchRelease:
    """A step that matches an application's release to its restored data; a no-op if they match already.

    - ``release``: the live release.
    - ``roll_back_to``: a function that takes the ID of an earlier release, selects that release, and returns the
      resulting design. It returns None if the operator wants no rollback or that release is gone. In that case, the
      migrations of the live release are run again.
    - ``expected_release``: the release that was live at the recovery target, or "". It is taken if the restored data
      is older than its record of releases.

    The remaining fields are display text, as in `Task`.
    """

    component: str
    release: str
    roll_back_to: Callable[[str], Design | None]
    description: str
    expected_release: str = ""
    reason: str = "the release must match the restored schema"
    interruption: str = ""

    async def carry_out(self, ctx: RunContext) -> None:
        """Match the release to the data. Raises RunError."""
        await match_release(ctx, self)


async def fetch_migration_times(design: Design, fleet: Fleet, component: str) -> Mapping[str, datetime] | None:
    """Map each release of an application to the time when its migrations ran; None if no host answers the query."""
    make_query = design.components[component].releases.prepared_query
    for member in design.members_of(component):
        query = make_query(design.contexts[member]) if make_query else None
        if query and member.host in fleet.wires:
            try:
                migration_times = query.read(await fleet.wires[member.host].run(query.argv, timeout_s=20))
            except WireError:
                continue
            if migration_times is not None:
                return migration_times
    return None


async def match_release(ctx: RunContext, step: MatchRelease) -> None:
    """Match an application's release to its restored data. Raises RunError."""
    deadline_s = time.monotonic() + TIMEOUT_S
    while (migration_times := await fetch_migration_times(ctx.design, ctx.fleet, step.component)) is None:
        if time.monotonic() > deadline_s:
            hint = "run holdfast apply once the database answers"
            raise RunError(f"{step.component}: cannot tell which release its data was migrated for; {hint}")
        await asyncio.sleep(RETRY_INTERVAL_S)
    if not migration_times and step.expected_release:
        # The data is from before the database kept this record. Its migrations must not run a second time.
        await _mark_release(ctx, step.component, step.expected_release)
        migration_times = {step.expected_release: datetime.now(UTC)}
    if step.release in migration_times:
        return
    latest_release = max(migration_times, key=lambda release: migration_times[release], default="")
    design = step.roll_back_to(latest_release) if latest_release else None
    if design:
        ctx.report(f"{step.component} rolls back to release {latest_release[:12]}, which matches its data")
    else:
        ctx.report(f"{step.component} runs the migrations of release {step.release[:12]} again")
    await apply_component(replace(ctx, design=design or ctx.design), step.component)


async def _mark_release(ctx: RunContext, component: str, release: str) -> None:
    make_query = ctx.design.components[component].releases.prepared_query
    for member in ctx.reachable_members(component):
        if make_query and (query := make_query(ctx.design.contexts[member])):
            await ctx.fleet.run(member.host, (*query.mark_argv, release), TIMEOUT_S)

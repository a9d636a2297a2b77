"""After a restore: each application gets the release that matches its data, or migrates the data again."""

import asyncio
import time
from collections.abc import Mapping
from dataclasses import replace
from datetime import datetime

from holdfast.design.design import Design
from holdfast.runner.context import RunContext
from holdfast.runner.converge import apply_component
from holdfast.runner.errors import RunError
from holdfast.runner.fleet import Fleet
from holdfast.runner.operation import MatchRelease
from holdfast.wire.base import WireError

# The ways to a database find its new leader within seconds.
TIMEOUT_S, PAUSE_S = 60.0, 1.0


async def prepared(design: Design, fleet: Fleet, component: str) -> Mapping[str, datetime] | None:
    """Return for which releases the data of an application were made ready, and when; None when nobody can tell."""
    ask = design.components[component].releases.prepared
    for member in design.of(component):
        question = ask(design.contexts[member]) if ask else None
        if question and member.host in fleet.wires:
            try:
                found = question.read(await fleet.wires[member.host].run(question.argv, timeout_s=20))
            except WireError:
                continue
            if found is not None:
                return found
    return None


async def match_release(ctx: RunContext, step: MatchRelease) -> None:
    """Match an application's release to its restored data. Raises RunError."""
    until = time.monotonic() + TIMEOUT_S
    while (known := await prepared(ctx.design, ctx.fleet, step.component)) is None:
        if time.monotonic() > until:
            hint = "run holdfast apply once the database answers"
            raise RunError(f"{step.component}: cannot tell which release its data was migrated for; {hint}")
        await asyncio.sleep(PAUSE_S)
    if step.release in known:
        return
    last = max(known, key=lambda each: known[each], default="")
    design = step.back_to(last) if last else None
    if design:
        ctx.say(f"{step.component} rolls back to release {last[:12]}, which matches its data")
    else:
        ctx.say(f"{step.component} migrates its data for release {step.release[:12]} again")
    await apply_component(replace(ctx, design=design or ctx.design), step.component)

"""Change applications separately, so that a broken one does not hold up the others."""

from collections.abc import Awaitable, Callable, Iterable
from itertools import chain

from holdfast.design.design import Design
from holdfast.runner.context import RunContext
from holdfast.runner.errors import RunError
from holdfast.runner.plan import Plan


def find_separate_components(design: Design) -> list[str]:
    """Return the applications and the components that need them, in start order; none for a single application."""
    applications = [name for name, component in design.components.items() if component.kind == "app"]
    names: list[str] = []
    for name in chain(*design.stages):
        if name in applications or _select_needed(design, name, names):
            names.append(name)
    return names if len(applications) > 1 else []


def _select_needed(design: Design, client: str, candidates: Iterable[str]) -> list[str]:
    """Return the components among ``candidates`` that must start before ``client``."""
    bindings = (binding for binding in design.bindings if binding.client.component == client)
    servers = {binding.server.component for binding in bindings if binding.need.starts_first}
    return [name for name in candidates if name in servers]


async def apply_separately(
    ctx: RunContext, plan: Plan, names: Iterable[str], apply_one: Callable[[str], Awaitable[None]]
) -> None:
    """Call ``apply_one`` for each component in ``names``, except those that need one that has failed.

    Raises RunError at the end, with every failure and the work that is left.
    """
    failures: list[str] = []
    undone: dict[str, str] = {}
    finished: list[str] = []
    for name in names:
        if needed := _select_needed(ctx.design, name, undone):
            undone[name] = f"{name}, which needs {', '.join(needed)}"
        elif failures and any(wire.is_lost() for wire in ctx.fleet.wires.values()):
            # That host's lock is lost, too.
            undone[name] = f"{name}, because a connection was lost"
        else:
            try:
                await apply_one(name)
                finished.append(name)
            except RunError as error:
                ctx.report(f"{name} failed; the cause is shown at the end")
                failures.append(f"{name} failed: {error}")
                undone[name] = f"the remaining changes of {name}"
    if not failures:
        return
    # The unchanged members of a failed application may still use an obsolete component, such as their old cache.
    obsolete = {change.member.component for change in plan.changes if change.action == "-"} - {*finished, *undone}
    removals = (f"removing the obsolete files and units of {name}" for name in sorted(obsolete))
    summary = (
        f"up to date: {', '.join(finished) or 'no application'}",
        f"left undone: {'; '.join((*undone.values(), *removals))}",
        "holdfast plan shows the details. Fix the cause, then run holdfast apply again",
    )
    raise RunError("\n".join((*failures, *summary)))

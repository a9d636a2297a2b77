"""Change applications separately, so that a broken one does not hold up the others."""

from collections.abc import Awaitable, Callable, Iterable, Mapping
from itertools import chain

from holdfast.common.grouping import group_by_key
from holdfast.config.spec import ApplicationOptions
from holdfast.core.context import RunContext
from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import Reading, State
from holdfast.core.design.design import Design
from holdfast.core.errors import RunError
from holdfast.core.plan.plan import Plan


def find_separate_components(design: Design) -> list[str]:
    """Return the components to change one at a time, in start order: all applications and their dependants.

    The result is empty unless the cluster has several applications.
    """
    applications = [name for name, component in design.components.items() if component.kind == "app"]
    names: list[str] = []
    for name in chain(*design.stages):
        if name in applications or _select_dependencies(design, name, names):
            names.append(name)
    return names if len(applications) > 1 else []


def select_followers(design: Design, members: Iterable[Member], readings: Mapping[Member, Reading]) -> set[Member]:
    """Return those of ``members`` that must not start before the first member of their application is healthy.

    Members have to wait only if their application has a shared volume and no healthy member yet. Many images fill
    their volume at the first start, and leave it incomplete if another container does so at the same time.
    """
    running = {member.component for member, reading in readings.items() if reading.state is State.OK}
    groups = group_by_key(
        ((member.component, design.contexts[member].host.site), member)
        for member in members
        if member.component not in running and _shares_volume(design, member)
    )
    return {member for group in groups.values() for member in group[1:]}


def _shares_volume(design: Design, member: Member) -> bool:
    """Return whether a member and its peers use a volume at the same time.

    That is not the case in an application with a leader, because only the leader runs.
    """
    options, has_leader = design.contexts[member].options, design.components[member.component].leading.roles
    return isinstance(options, ApplicationOptions) and "shared" in options.volumes.values() and not has_leader


def _select_dependencies(design: Design, client: str, candidates: Iterable[str]) -> list[str]:
    """Return the components among ``candidates`` that must start before ``client``."""
    bindings = (binding for binding in design.bindings if binding.client.component == client)
    servers = {binding.server.component for binding in bindings if binding.need.starts_first}
    return [name for name in candidates if name in servers]


async def apply_separately(
    ctx: RunContext, plan: Plan, names: Iterable[str], apply_one: Callable[[str], Awaitable[None]]
) -> None:
    """Call ``apply_one`` for each component in ``names``, unless one of its dependencies has failed.

    Raises RunError at the end, with every failure and the work that is left.
    """
    failures: list[str] = []
    unfinished: dict[str, str] = {}
    finished: list[str] = []
    for name in names:
        if needed := _select_dependencies(ctx.design, name, unfinished):
            unfinished[name] = f"{name}, which needs {', '.join(needed)}"
        elif failures and any(wire.is_lost() for wire in ctx.fleet.wires.values()):
            # The lock on a host is lost together with its connection, so it is not safe to go on.
            unfinished[name] = f"{name}, because a connection was lost"
        else:
            try:
                await apply_one(name)
                finished.append(name)
            except RunError as error:
                ctx.report(f"{name} failed; the cause is shown at the end")
                failures.append(f"{name} failed: {error}")
                unfinished[name] = f"the remaining changes of {name}"
    if not failures:
        return
    # The unchanged members of a failed application may still use an obsolete component, such as their old cache.
    obsolete = {change.member.component for change in plan.changes if change.action == "-"} - {*finished, *unfinished}
    removals = (f"removing the obsolete files and units of {name}" for name in sorted(obsolete))
    summary = (
        f"up to date: {', '.join(finished) or 'no application'}",
        f"left undone: {'; '.join((*unfinished.values(), *removals))}",
        "holdfast plan shows the details. Fix the cause, then run holdfast apply again",
    )
    raise RunError("\n".join((*failures, *summary)))

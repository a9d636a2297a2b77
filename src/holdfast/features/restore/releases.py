"""After a restore, make each application's code match its database schema.

The application is rolled back to the release that last migrated the restored data. If that is not wanted or not
possible, the migrations of the current release are run again.
"""

import asyncio
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from datetime import UTC, datetime

from holdfast.core.apply.converge import apply_component
from holdfast.core.cluster import Cluster
from holdfast.core.context import RunContext
from holdfast.core.design.design import Design, make_design
from holdfast.core.errors import RunError
from holdfast.core.fleet import Fleet
from holdfast.ssh.connection import WireError
from holdfast.state.releases import Releases

# The query for the applied migrations is retried, because it fails until the application's database proxy has found
# the restored leader.
TIMEOUT_S, RETRY_INTERVAL_S = 60.0, 1.0
KEEP_RELEASE_FLAG = "--keep-release"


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


def release_steps(
    cluster: Cluster, data_component: str, target_time: datetime | None, keep_release: bool
) -> tuple[MatchRelease, ...]:
    """Return a rollback step for each application that keeps its data in ``data_component``.

    ``target_time`` is the time to which the data is restored, or None for the newest data. With ``keep_release``, the
    live release is not rolled back. Instead, its migration runs again on the restored data.
    """
    design, steps = cluster.design, []
    # Each application that records its migrations has a query for them, which names the database that it reads.
    queries = design.hook_results(lambda engine: engine.releases.prepared_query)
    layers_by_component = {
        member.component: design.contexts[member].layer.name
        for member, query in queries.items()
        if query.data_component == data_component
    }
    for component, layer in layers_by_component.items():
        if release := design.spec.sources[layer].digest:
            migration_times = asyncio.run(_query_migration_times(cluster, component)) if target_time else {}
            history = Releases.beside(cluster.file).history(layer)
            description = describe_release_match(layer, migration_times, target_time, history, keep_release)
            rollback = _make_rollback(cluster, layer, keep_release)
            expected_release = _find_release_at(migration_times, target_time)
            steps.append(MatchRelease(component, release, rollback, description, expected_release))
    return tuple(steps)


def _find_release_at(migration_times: Mapping[str, datetime], moment: datetime | None) -> str:
    """Return the last release whose migration had run by a time; "" if there is none."""
    earlier_releases = (release for release, ran_at in migration_times.items() if moment and ran_at <= moment)
    return max(earlier_releases, key=lambda release: migration_times[release], default="")


def _make_rollback(cluster: Cluster, layer: str, keep_release: bool) -> Callable[[str], Design | None]:
    """Return a function that selects an earlier release and returns the design with that release.

    The function returns None if ``keep_release`` is set, or if that release is no longer stored.
    """
    releases, spec = Releases.beside(cluster.file), cluster.design.spec

    def roll_back_to(release: str) -> Design | None:
        history = releases.history(layer)
        if keep_release or release not in history or releases.missing_digests(release):
            return None
        releases.set_history(layer, history[: history.index(release) + 1])
        source = replace(spec.sources[layer], digest=release)
        return make_design(replace(spec, sources={**spec.sources, layer: source}))

    return roll_back_to


def describe_release_match(
    layer: str,
    migration_times: Mapping[str, datetime],
    target_time: datetime | None,
    history: tuple[str, ...],
    keep_release: bool,
) -> str:
    """Describe which releases went live after ``target_time``, and which release matches the restored data.

    ``migration_times`` maps each release to the time of its migration, which is taken as the time it went live.
    """
    migration_note = "its `before_release` command runs again if the restored data needs it"
    releases = sorted(migration_times, key=lambda release: migration_times[release])
    later_releases = [release for release in releases if target_time and migration_times[release] > target_time]
    if not later_releases:
        return f"the release of {layer} is checked against the restored data: {migration_note}"
    earlier_releases = [release for release in releases if release not in later_releases]
    matching_release = _find_release_at(migration_times, target_time)
    later_text = " and ".join(
        f"{release[:12]} ({migration_times[release].astimezone():%Y-%m-%d %H:%M:%S})" for release in later_releases
    )
    prefix = f"release {later_text} of {layer} went live after that moment"
    if history and history[-1] in earlier_releases:
        return f"{prefix}; the current one, {history[-1][:12]}, matches the data"
    if keep_release or matching_release not in history:
        return f"{prefix}: {migration_note}"
    return (
        f"{prefix}: {layer} goes back to {matching_release[:12]}, which matches the data "
        f"(with {KEEP_RELEASE_FLAG}, the current release stays, and {migration_note})"
    )


async def _query_migration_times(cluster: Cluster, component: str) -> Mapping[str, datetime]:
    """Return the time at which each release's migrations ran; empty if unknown."""
    async with cluster.open_fleet() as fleet:
        return await fetch_migration_times(cluster.design, fleet, component) or {}

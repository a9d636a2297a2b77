"""Plan the rollback of applications during a restore.

Restoring a database to an earlier time also undoes later schema migrations. Each application is therefore rolled back
to the release that *matches* the data: the last release whose migration had run by that time.
"""

import asyncio
from collections.abc import Callable, Mapping
from dataclasses import replace
from datetime import datetime

from holdfast.design.design import Design, make_design
from holdfast.runner.cluster import Cluster
from holdfast.runner.post_restore import MatchRelease, fetch_migration_times
from holdfast.runner.releases import Releases

KEEP_RELEASE_FLAG = "--keep-release"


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

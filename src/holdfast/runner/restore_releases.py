"""Plan the steps of a restore that give each application the release which matches its restored data."""

import asyncio
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from datetime import datetime

from holdfast.design.design import Design, make_design
from holdfast.runner.cluster import Cluster
from holdfast.runner.operation import MatchRelease
from holdfast.runner.releases import Releases

KEEP_RELEASE_FLAG = "--keep-release"


def release_steps(
    cluster: Cluster, data_component: str, target_time: datetime | None, keep_release: bool
) -> tuple[MatchRelease, ...]:
    """Return the steps that match each application to its data in ``data_component``, restored to ``target_time``.

    ``target_time`` is None for the newest state. With ``keep_release``, the live release is not rolled back; it
    migrates the data again instead.
    """
    return tuple(
        MatchRelease(
            component,
            release,
            _make_rollback(cluster, layer, keep_release),
            _describe_effect(cluster, component, layer, target_time, keep_release),
        )
        for component, layer in _find_applications(cluster.design, data_component)
        if (release := cluster.design.spec.sources[layer].digest)
    )


def _find_applications(design: Design, data_component: str) -> Iterator[tuple[str, str]]:
    """Yield the component name and layer name of each application whose data is in ``data_component``."""
    layer_names = {}
    for member, context in design.contexts.items():
        make_query = design.components[member.component].releases.prepared_query
        query = make_query(context) if make_query else None
        if query and query.data_component == data_component:
            layer_names[member.component] = context.layer.name
    yield from layer_names.items()


def _make_rollback(cluster: Cluster, layer: str, keep_release: bool) -> Callable[[str], Design | None]:
    """Return a function that selects an earlier release and returns its design, or None if that is not possible."""
    releases, spec = Releases.beside(cluster.file), cluster.design.spec

    def roll_back_to(release: str) -> Design | None:
        history = releases.history(layer)
        if keep_release or release not in history or releases.missing_digests(release):
            return None
        releases.set_history(layer, history[: history.index(release) + 1])
        source = replace(spec.sources[layer], digest=release)
        return make_design(replace(spec, sources={**spec.sources, layer: source}))

    return roll_back_to


def _describe_effect(
    cluster: Cluster, component: str, layer: str, target_time: datetime | None, keep_release: bool
) -> str:
    """Describe how the restore affects an application's release."""
    migration_times = asyncio.run(cluster.fetch_migration_times(component)) if target_time else {}
    return describe_release_match(
        layer, migration_times, target_time, Releases.beside(cluster.file).history(layer), keep_release
    )


def describe_release_match(
    layer: str,
    migration_times: Mapping[str, datetime],
    target_time: datetime | None,
    history: tuple[str, ...],
    keep_release: bool,
) -> str:
    """Describe which releases went live after ``target_time``, and which release matches the restored data."""
    migration_note = "its before_release runs again where needed"
    later_releases = [
        release for release in migration_times if target_time is not None and migration_times[release] > target_time
    ]
    if target_time is None or not later_releases:
        return f"{layer} is matched to its data: {migration_note}"
    later_releases.sort(key=lambda release: migration_times[release])
    earlier_releases = [release for release in migration_times if migration_times[release] <= target_time]
    matching_release = max(earlier_releases, key=lambda release: migration_times[release], default="")
    later_text = " and ".join(
        f"{release[:12]} ({migration_times[release].astimezone():%Y-%m-%d %H:%M:%S})" for release in later_releases
    )
    prefix = f"release {later_text} of {layer} went live after that moment"
    if history[-1:] and history[-1] in earlier_releases:
        return f"{prefix}; the current one, {history[-1][:12]}, matches the data"
    if keep_release or matching_release not in history:
        return f"{prefix}: {migration_note}"
    return (
        f"{prefix}: {layer} goes back to {matching_release[:12]}, which matches the data "
        f"({KEEP_RELEASE_FLAG}: it stays, and {migration_note})"
    )

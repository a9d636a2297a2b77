"""Match each application's release to its restored data: announced first, then done as part of the restore."""

import asyncio
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from datetime import datetime

from holdfast.design.design import Design, make_design
from holdfast.runner.cluster import Cluster
from holdfast.runner.operation import MatchRelease
from holdfast.runner.releases import Releases

KEEP_RELEASE_FLAG = "--keep-release"


def release_steps(cluster: Cluster, data_component: str, at: datetime | None, keep: bool) -> tuple[MatchRelease, ...]:
    """Return the steps that match each application to its data in ``data_component``, restored to ``at``.

    ``at`` is None for the newest state. With ``keep``, the live release stays and prepares the data again.
    """
    return tuple(
        MatchRelease(
            component,
            release,
            _make_rollback(cluster, layer, keep),
            _describe_effect(cluster, component, layer, at, keep),
        )
        for component, layer in _find_applications(cluster.design, data_component)
        if (release := cluster.design.spec.sources[layer].digest)
    )


def _find_applications(design: Design, data_component: str) -> Iterator[tuple[str, str]]:
    """Yield the component name and layer name of each application whose data is in ``data_component``."""
    layer_names = {}
    for member, context in design.contexts.items():
        make_query = design.components[member.component].releases.prepared
        query = make_query(context) if make_query else None
        if query and query.data == data_component:
            layer_names[member.component] = context.layer.name
    yield from layer_names.items()


def _make_rollback(cluster: Cluster, layer: str, keep: bool) -> Callable[[str], Design | None]:
    """Return a function that selects an earlier release and returns its design, or None if that is not possible."""
    releases, spec = Releases.beside(cluster.file), cluster.design.spec

    def roll_back_to(release: str) -> Design | None:
        history = releases.history(layer)
        if keep or release not in history or releases.missing(release):
            return None
        releases.set_history(layer, history[: history.index(release) + 1])
        source = replace(spec.sources[layer], digest=release)
        return make_design(replace(spec, sources={**spec.sources, layer: source}))

    return roll_back_to


def _describe_effect(cluster: Cluster, component: str, layer: str, at: datetime | None, keep: bool) -> str:
    """Describe how the restore affects an application's release."""
    prepared_at = asyncio.run(cluster.fetch_migration_times(component)) if at else {}
    return describe_release_match(layer, prepared_at, at, Releases.beside(cluster.file).history(layer), keep)


def describe_release_match(
    layer: str, prepared_at: Mapping[str, datetime], at: datetime | None, history: tuple[str, ...], keep: bool
) -> str:
    """Describe which releases went live after ``at``, and which release matches the restored data."""
    rerun = "its before_release runs again where needed"
    later = [release for release in prepared_at if at is not None and prepared_at[release] > at]
    if at is None or not later:
        return f"{layer} is matched to its data: {rerun}"
    later.sort(key=lambda release: prepared_at[release])
    earlier = [release for release in prepared_at if prepared_at[release] <= at]
    matching = max(earlier, key=lambda release: prepared_at[release], default="")
    later_text = " and ".join(
        f"{release[:12]} ({prepared_at[release].astimezone():%Y-%m-%d %H:%M:%S})" for release in later
    )
    prefix = f"release {later_text} of {layer} went live after that moment"
    if history[-1:] and history[-1] in earlier:
        return f"{prefix}; the current one, {history[-1][:12]}, matches the data"
    if keep or matching not in history:
        return f"{prefix}: {rerun}"
    return (
        f"{prefix}: {layer} goes back to {matching[:12]}, which matches the data "
        f"({KEEP_RELEASE_FLAG}: it stays, and {rerun})"
    )

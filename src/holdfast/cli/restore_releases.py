"""What becomes of the applications when their data go back in time: said before, and done in the same operation."""

import asyncio
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from datetime import datetime

from holdfast.design.design import Design, make_design
from holdfast.runner.cluster import Cluster
from holdfast.runner.operation import MatchRelease
from holdfast.runner.releases import Releases

KEEP = "--keep-release"


def release_steps(cluster: Cluster, data: str, at: datetime | None, keep: bool) -> tuple[MatchRelease, ...]:
    """Return how each application comes to fit its data, which a component keeps and which go back to a moment.

    ``at``: None for the newest there is. ``keep``: the live release stays, and prepares the data again.
    """
    return tuple(
        MatchRelease(
            component, release, _way_back(cluster, layer, keep), _consequence(cluster, component, layer, at, keep)
        )
        for component, layer in _applications(cluster.design, data)
        if (release := cluster.design.spec.sources[layer].digest)
    )


def _applications(design: Design, data: str) -> Iterator[tuple[str, str]]:
    """Yield the applications whose data a component keeps: what their members are called, and their layers."""
    found = {}
    for member, context in design.contexts.items():
        ask = design.components[member.component].releases.prepared
        question = ask(context) if ask else None
        if question and question.data == data:
            found[member.component] = context.layer.name
    yield from found.items()


def _way_back(cluster: Cluster, layer: str, keep: bool) -> Callable[[str], Design | None]:
    """Return what chooses an earlier release of an application, if it is still kept."""
    releases, spec = Releases.beside(cluster.file), cluster.design.spec

    def back_to(release: str) -> Design | None:
        line = releases.line(layer)
        if keep or release not in line or releases.missing(release):
            return None
        releases.put(layer, line[: line.index(release) + 1])
        source = replace(spec.sources[layer], digest=release)
        return make_design(replace(spec, sources={**spec.sources, layer: source}))

    return back_to


def _consequence(cluster: Cluster, component: str, layer: str, at: datetime | None, keep: bool) -> str:
    """Say what becomes of an application."""
    known = asyncio.run(cluster.prepared(component)) if at else {}
    return in_words(layer, known, at, Releases.beside(cluster.file).line(layer), keep)


def in_words(
    layer: str, known: Mapping[str, datetime], at: datetime | None, line: tuple[str, ...], keep: bool
) -> str:
    """Say which releases went live after a moment, and which one fits the data then."""
    again = "its before_release runs again where needed"
    if at is None or not (
        later := sorted((each for each in known if known[each] > at), key=lambda each: known[each])
    ):
        return f"{layer} is matched to its data: {again}"
    before = [each for each in known if known[each] <= at]
    former = max(before, key=lambda each: known[each], default="")
    went = " and ".join(f"{each[:12]} ({known[each].astimezone():%Y-%m-%d %H:%M:%S})" for each in later)
    since = f"release {went} of {layer} went live after that moment"
    if line[-1:] and line[-1] in before:
        return f"{since}; the current one, {line[-1][:12]}, matches the data"
    if keep or former not in line:
        return f"{since}: {again}"
    return f"{since}: {layer} goes back to {former[:12]}, which matches the data ({KEEP}: it stays, and {again})"

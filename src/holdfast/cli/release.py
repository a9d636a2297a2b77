"""The verbs of releases. Which release is the live one changes when it is put live, not when it is shown."""

import asyncio
import time
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Annotated

import typer

from holdfast.cli.changes import require_all_hosts
from holdfast.cli.common import (
    CLUSTER_FILE,
    FileOption,
    TimeoutOption,
    WithoutOption,
    build_missing,
    cluster_of,
    release_word,
    store,
    without_standby,
)
from holdfast.cli.run import run_as
from holdfast.cli.terminal import YesOption, complain, confirm, say, show, under_way
from holdfast.design.design import make_design
from holdfast.design.load import load, release_of
from holdfast.model.errors import Exit, UsageError
from holdfast.model.spec import Source, Spec
from holdfast.model.sql import SqlTerms
from holdfast.runner import gate
from holdfast.runner.cluster import Cluster
from holdfast.runner.errors import RunError
from holdfast.runner.operation import Operation
from holdfast.runner.plan import Plan
from holdfast.runner.releases import RELEASES_KEPT, Releases
from holdfast.views.changes import plan_lines

Line = tuple[str, ...]
NameArgument = Annotated[str, typer.Argument(help="The application, when the file has several.", show_default=False)]


def release(
    context: typer.Context,
    name: NameArgument = "",
    file: FileOption = CLUSTER_FILE,
    yes: YesOption = False,
    timeout_s: TimeoutOption = gate.RESTART_TIMEOUT_S,
) -> None:
    """Deploy the application's source directory, host by host behind health gates.

    When the new release fails or does not become healthy, the one before comes back by itself.
    """
    if not context.invoked_subcommand:
        release_source(file, name, yes, timeout_s)


def release_source(file: Path, name: str, yes: bool, timeout_s: float) -> None:
    """Show, ask, and put live what lies in an application's source directory now."""
    spec = load(file)
    source = _source(file, spec, name)
    found = replace(source, digest=release_of(file, spec, source))
    before, word = Releases.beside(file).line(source.name), release_word(spec, source.name)
    others = (each for each in before if each != found.digest)
    line = (*others, found.digest)[-RELEASES_KEPT:]
    cluster = _cluster_at(file, spec, source.name, line, timeout_s)
    hint = f"run holdfast release{word} to continue, or holdfast release rollback{word} to go back"
    _roll(cluster, source.name, before, line, lambda: store(file, spec, found), hint, yes)


def release_rollback(
    name: NameArgument = "",
    file: FileOption = CLUSTER_FILE,
    yes: YesOption = False,
    timeout_s: TimeoutOption = gate.RESTART_TIMEOUT_S,
    without: WithoutOption = None,
) -> None:
    """Roll back to the previous release."""
    spec = load(file)
    layer = _source(file, spec, name).name
    releases = Releases.beside(file)
    before = releases.before_rollback(layer)
    if not (line := before[:-1]):
        raise RunError("there is no earlier release to go back to")
    what = "continuing the rollback to" if releases.line(layer) == line else "the previous release is"
    say(f"{what} {line[-1][:12]}")
    hint = f"run holdfast release rollback{release_word(spec, layer)} again to continue"
    cluster = _cluster_at(file, spec, layer, line, timeout_s, without)
    _roll(cluster, layer, before, line, lambda: releases.begin_rollback(layer), hint, yes)
    for host in sorted(cluster.without):
        say(f"{host} was not rolled back: run holdfast apply as soon as it answers again")


def _source(file: Path, spec: Spec, name: str) -> Source:
    """Return the source of the application that is meant. Raises RunError, and UsageError when it is not clear."""
    known = ", ".join(spec.sources)
    if not spec.sources:
        raise RunError(f"{file}: no layer has a source directory; a package is released by apply")
    if name and name not in spec.sources:
        raise UsageError(f"{file}: no layer {name} has a source directory; these have: {known}")
    if not name and len(spec.sources) > 1:
        raise UsageError(f"which application? name one of: {known}")
    return spec.sources[name or known]


def _cluster_at(
    file: Path, spec: Spec, layer: str, line: Line, timeout_s: float, without: Sequence[str] | None = None
) -> Cluster:
    """Return the cluster of a file as it is when the last release of a layer's line is live."""
    sources = {**spec.sources, layer: replace(spec.sources[layer], digest=line[-1])}
    return cluster_of(file, make_design(replace(spec, sources=sources)), timeout_s, without)


def _roll(
    cluster: Cluster, layer: str, before: Line, line: Line, keep: Callable[[], None], hint: str, yes: bool
) -> None:
    """Show, ask, and put the last release of a line live; the line ``before`` comes back if that fails.

    ``hint``: how to go on after an interruption.
    """
    releases = Releases.beside(cluster.file)
    plan, planned_s = asyncio.run(cluster.plan()), time.monotonic()
    require_all_hosts(plan, "nothing was released")
    _refuse_more_than_release(cluster, layer, plan)
    is_chosen = False

    def choose() -> None:
        nonlocal is_chosen
        keep()
        releases.put(layer, line)
        is_chosen = True

    if plan.empty:
        choose()
        releases.settle()
        if plan.unfinished:
            asyncio.run(cluster.apply(plan, "release"))
            _purge_cache(cluster, layer)
        releases.end_rollback(layer)
        say("nothing to change: every host runs this release")
        return
    show(plan_lines(plan, diffs=False))
    migrates = any(each.migrates for each in plan.changes)
    if stall := migrates and asyncio.run(_migration_stall(cluster, layer)):
        say(stall)
    spec = cluster.design.spec
    whose = f"{layer} in cluster {spec.name}" if len(spec.sources) > 1 else f"cluster {spec.name}"
    confirm(f"Put release {line[-1][:12]} of {whose} live?", yes)
    build_missing(cluster)
    with under_way(f"{hint}; a running before_release will finish"):
        try:
            asyncio.run(cluster.carry_out(Operation("release", (plan,), planned_s), choose))
        except RunError as error:
            if not is_chosen or line == before:
                raise
            complain(str(error))
            _go_back(cluster, layer, before)
            raise typer.Exit(Exit.ERROR) from None
    _purge_cache(cluster, layer)
    releases.end_rollback(layer)
    releases.drop_others()
    say("released. Next: holdfast status")


def _purge_cache(cluster: Cluster, layer: str) -> None:
    design, component = cluster.design, cluster.design.serving(layer)
    if words := design.components[component].releases.purge_cache(design.spec.layers[layer]):
        say("the release is live; purging the page cache")
        if asyncio.run(run_as(without_standby(cluster), component, words)):
            complain("some old pages may be left: delete the cache in the site's admin pages")


async def _migration_stall(cluster: Cluster, layer: str) -> str:
    """Say how long a migration of an application would stop all writes; "" where its database stops none."""
    design = cluster.design
    for binding in design.contexts[design.of(design.serving(layer))[0]].bound(SqlTerms)[:1]:
        if ask := design.components[binding.server.component].diagnostics.migration_stall:
            probe = ask(binding.need.account)
            async with cluster.connected() as fleet:
                return probe.read(
                    await fleet.wires[binding.host.name].run(probe.argv, timeout_s=probe.timeout_s)
                ).reason
    return ""


def _refuse_more_than_release(cluster: Cluster, layer: str, plan: Plan) -> None:
    own = cluster.design.serving(layer)
    # What interrupts nobody may come along: a new worker needs its way through the firewall.
    late = (change.member for change in plan.changes if change.is_intrusive)
    others = sorted({member.name for member in late if member.component != own})
    if others:
        raise RunError(f"there are other changes to make first ({', '.join(others)}): holdfast apply")


def _go_back(cluster: Cluster, layer: str, line: Line) -> None:
    if not line:
        raise RunError("there is no earlier release to go back to")
    complain(f"going back to {line[-1][:12]}")
    Releases.beside(cluster.file).put(layer, line)
    former = _cluster_at(
        cluster.file, load(cluster.file), layer, line, cluster.gate_timeout_s, sorted(cluster.without)
    )
    asyncio.run(former.apply(asyncio.run(former.plan()), "rollback"))
    Releases.beside(cluster.file).drop_others()
    say(f"release {line[-1][:12]} is live again on every host")

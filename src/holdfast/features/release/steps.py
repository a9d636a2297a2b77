"""Release and roll back. The live release changes only when a rollout starts, not when its plan is shown."""

import asyncio
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import datetime
from functools import partial
from pathlib import Path

from holdfast.cli.terminal import confirm, on_interrupt, print_error, say, show
from holdfast.common.errors import KnownError, UsageError
from holdfast.common.text import unique
from holdfast.config.load import load, recipe_of, release_of
from holdfast.config.sources.recipe import has_same_source, rebuilt_release_name
from holdfast.config.spec import Source, Spec
from holdfast.core.apply.drain import undrain_members
from holdfast.core.apply.steps import build_missing_artifacts, release_argument, require_all_hosts, store_release
from holdfast.core.cluster import Cluster
from holdfast.core.context import Trial
from holdfast.core.contract.sql import SqlTerms
from holdfast.core.design.design import make_design
from holdfast.core.errors import RunError
from holdfast.core.opening import cluster_of, refuse_during_live_import, without_standby
from holdfast.core.operation import Operation
from holdfast.core.plan.output import plan_lines
from holdfast.core.plan.plan import Plan
from holdfast.features.release.listing import announce_outcome, find_kept_release, warn_of_newer_schema
from holdfast.features.release.replayer import Replayer
from holdfast.features.release.trial import Cleanup, ReleaseTrial
from holdfast.features.run.steps import run_as_application
from holdfast.state.release_log import (
    ReleaseRecord,
    find_commit,
    read_release_log,
    record_of_source,
    record_old_code_failure,
)
from holdfast.state.releases import RELEASES_KEPT, Releases, Rollout

# The digests of an application's releases, oldest first. The last one is the live release.
ReleaseHistory = tuple[str, ...]


def release_source(
    file: Path, name: str, yes: bool, timeout_s: float, rebuild: bool = False, skip_judgement: bool = False
) -> None:
    """Release the current contents of an application's source directory, after confirmation."""
    spec = load(file)
    source = select_source(file, spec, name)
    new_source = replace(source, digest=_name_release(file, spec, source, rebuild))
    old_history, app_argument = _find_trusted_history(file, source.name), release_argument(spec, source.name)
    other_releases = (digest for digest in old_history if digest != new_source.digest)
    history = (*other_releases, new_source.digest)[-RELEASES_KEPT:]
    cluster = _cluster_with_release(file, spec, source.name, history, timeout_s)
    hint = f"run holdfast release{app_argument} to continue, or holdfast release rollback{app_argument} to go back"
    record = record_of_source(file, new_source)
    is_new_code = bool(old_history) and old_history[-1] != new_source.digest
    make_trial = partial(_make_trial, cluster, record, skip_judgement) if is_new_code else None
    store = partial(store_release, file, spec, new_source)
    _roll_out(cluster, record, old_history, history, store, hint, yes, make_trial)


def _find_trusted_history(file: Path, layer: str) -> ReleaseHistory:
    """Return an application's history without a release that was interrupted, and so may yet turn out to be bad."""
    releases = Releases.beside(file)
    is_on_trial = releases.unfinished_rollout(layer) and not releases.is_undoing(layer)
    return releases.history(layer)[: -1 if is_on_trial else None]


def _make_trial(cluster: Cluster, record: ReleaseRecord, skip_judgement: bool, plan: Plan) -> ReleaseTrial:
    """Return the trial of a release. It goes on with the findings of an interrupted command."""
    file, layer = cluster.file, record.application
    component, releases = cluster.design.member_name_for(layer), Releases.beside(file)
    rollout = releases.unfinished_rollout(layer)
    since_s = rollout.since_s if rollout else time.time()
    # A release that was being undone has lost its trial, whatever was found about the old code.
    log = read_release_log(file, layer) if rollout and not releases.is_undoing(layer) else []
    entries = (entry for entry in log if datetime.fromisoformat(entry.run.begun).timestamp() >= since_s - 1)
    return ReleaseTrial(
        component,
        plan,
        None if skip_judgement else Replayer.of(cluster.design, component),
        Rollout(record.name, since_s),
        partial(record_old_code_failure, file, layer),
        interrupted=rollout.release if rollout else "",
        standby_hosts=frozenset() if skip_judgement else without_standby(cluster).excluded_hosts,
        old_code_failure=next(filter(None, (entry.record.old_code_failure for entry in entries)), ""),
    )


def _name_release(file: Path, spec: Spec, source: Source, rebuild: bool) -> str:
    """Return the name of the latest build of a source's current contents, or of a new one. Raises UsageError."""
    release = release_of(file, spec, source)
    if not rebuild:
        history = Releases.beside(file).history(source.name)
        return next((build for build in reversed(history) if has_same_source(build, release)), release)
    recipe = recipe_of(file, spec, source)
    if not (recipe and recipe.on_server):
        raise UsageError(f"{source.name} has no image to rebuild; holdfast host patch updates Debian's packages")
    return rebuilt_release_name(release, str(time.time_ns()))


def roll_back_release(
    file: Path, app: str, target: str, yes: bool, timeout_s: float, without: Sequence[str] | None
) -> None:
    """Make the release ``target`` live again. Raises RunError, UsageError.

    Without a target, this continues an interrupted rollback or undo, or else goes back to the previous release.
    """
    spec = load(file)
    layer = select_source(file, spec, app).name
    releases = Releases.beside(file)
    old_history = releases.history_before_rollback(layer)
    log, history = read_release_log(file, layer), releases.history(layer)
    if target:
        history = old_history[: old_history.index(find_kept_release(old_history, log, target)) + 1]
    elif history == old_history and not releases.is_undoing(layer):
        history = history[:-1]
    if not history:
        raise RunError("there is no earlier release to go back to")
    is_resumed = old_history != history == releases.history(layer)
    say(f"{'continuing the rollback' if is_resumed else 'rolling back'} to {history[-1][:12]}")
    for warning in unique(warn_of_newer_schema(log, history[-1])):
        print_error(warning)
    hint = f"run {f'holdfast release rollback {target}'.strip()}{release_argument(spec, layer)} again to continue"
    cluster = _cluster_with_release(file, spec, layer, history, timeout_s, without)
    record = ReleaseRecord(layer, history[-1], "rollback", find_commit(log, history[-1]))
    _roll_out(cluster, record, old_history, history, lambda: releases.begin_rollback(layer, len(history)), hint, yes)
    for host in sorted(cluster.excluded_hosts):
        say(f"{host} was not rolled back: run holdfast apply as soon as it answers again")


def select_source(file: Path, spec: Spec, app: str) -> Source:
    """Return the source of the application ``app``, or of the only application if ``app`` is empty.

    Raises RunError if no layer has a source, and UsageError if ``app`` is unknown, or is empty although there are
    several applications.
    """
    app_names = ", ".join(spec.sources)
    if not spec.sources:
        raise RunError(
            f"{file}: no layer has a source directory; to install an application's package, run holdfast apply"
        )
    if app and app not in spec.sources:
        raise UsageError(f"{file}: {app} is not a layer with a source directory; choose from: {app_names}")
    if not app and len(spec.sources) > 1:
        raise UsageError(f"which application? --app takes one of: {app_names}")
    return spec.sources[app or next(iter(spec.sources))]


def _cluster_with_release(
    file: Path,
    spec: Spec,
    layer: str,
    history: ReleaseHistory,
    timeout_s: float,
    without: Sequence[str] | None = None,
) -> Cluster:
    """Return the cluster whose design runs the last release of ``history`` in ``layer``. Raises UsageError."""
    refuse_during_live_import(spec, layer, "a release")
    sources = {**spec.sources, layer: replace(spec.sources[layer], digest=history[-1])}
    return cluster_of(file, make_design(replace(spec, sources=sources)), timeout_s, without)


def _roll_out(
    cluster: Cluster,
    record: ReleaseRecord,
    old_history: ReleaseHistory,
    history: ReleaseHistory,
    prepare: Callable[[], None],
    resume_hint: str,
    yes: bool,
    make_trial: Callable[[Plan], ReleaseTrial] | None = None,
) -> None:
    """Show the plan, confirm, and roll out the last release of ``history``. Restore ``old_history`` on failure.

    ``prepare`` runs just before the new history is saved. ``resume_hint`` is printed after an interruption.
    A rollback and a first release have no trial.
    """
    layer, releases = record.application, Releases.beside(cluster.file)
    plan, planned_at_s = asyncio.run(cluster.plan()), time.monotonic()
    require_all_hosts(plan, "nothing was released")
    _refuse_unrelated_changes(cluster, layer, plan)
    is_selected, interrupted = False, releases.unfinished_rollout(layer)
    trial: ReleaseTrial | None = None

    def select_release() -> None:
        nonlocal is_selected
        prepare()
        releases.set_history(layer, history, rollout=trial.rollout if trial else interrupted)
        is_selected = True

    # An interrupted release must be judged even if it has reached all hosts, and may have left some drained.
    if plan.is_empty and not interrupted:
        select_release()
        releases.mark_live()
        if plan.unfinished:
            asyncio.run(cluster.carry_out(Operation("release", (plan,), releases=(record,))))
            announce_outcome(cluster, layer)
            _purge_cache(cluster, layer)
        releases.end_rollback(layer)
        say("nothing to change: every host runs this release")
        return
    if not plan.is_empty:
        _show_and_confirm(cluster, record, plan, yes)
    build_missing_artifacts(cluster)
    trial = make_trial(plan) if make_trial else None
    cleanup = Cleanup(cluster.design.member_name_for(layer), plan) if interrupted else Trial()
    operation = Operation("release", (plan,), planned_at_s, (record,), trial or cleanup)
    with on_interrupt(f"{resume_hint}; if `before_release` is running, it will run to completion"):
        try:
            asyncio.run(cluster.carry_out(operation, select_release))
        except RunError as error:
            if not is_selected or history == old_history:
                raise
            print_error(str(error))
            if trial and trial.old_code_failure:
                announce_outcome(cluster, layer)
                raise RunError(f"not going back, as the old code fails since the migration: {resume_hint}") from None
            try:
                _undo_failed_rollout(cluster, layer, old_history, bool(interrupted))
            finally:
                announce_outcome(cluster, layer)
            raise RunError(f"release {old_history[-1][:12]} is live again on every host") from None
    _purge_cache(cluster, layer)
    releases.end_rollback(layer)
    releases.prune()
    announce_outcome(cluster, layer)
    if trial and trial.own_failure:
        raise RunError(f"{trial.own_failure}\nit is live all the same, as the old code fails since the migration")
    say(f"{'released' if record.action == 'release' else 'rolled back'}. Next: holdfast status")


def _show_and_confirm(cluster: Cluster, record: ReleaseRecord, plan: Plan, yes: bool) -> None:
    layer, spec = record.application, cluster.design.spec
    if record.commit:
        say(f"commit {record.commit}")
    show(plan_lines(plan, diffs=False))
    has_migration = any(change.is_migration for change in plan.changes)
    if has_migration and (stall_warning := asyncio.run(_describe_migration_stall(cluster, layer))):
        say(stall_warning)
    subject = f"{layer} in cluster {spec.name}" if len(spec.sources) > 1 else f"cluster {spec.name}"
    confirm(f"Put release {record.name[:12]} of {subject} live?", yes)


def _purge_cache(cluster: Cluster, layer: str) -> None:
    design, component = cluster.design, cluster.design.member_name_for(layer)
    if argv := design.components[component].releases.purge_cache(design.spec.layers[layer]):
        say("the release is live; purging the page cache")
        exit_code = asyncio.run(run_as_application(without_standby(cluster), component, argv))
        if exit_code != 0:
            print_error("some old pages may be left: delete the cache in the site's admin pages")


async def _describe_migration_stall(cluster: Cluster, layer: str) -> str:
    """Describe how long an application's migration would block all writes; "" if its database blocks none."""
    design = cluster.design
    # A binding connects the application to one of its database servers. There is none if it has no database.
    bindings = design.context_of(design.member_name_for(layer)).bindings_of(SqlTerms)
    if not bindings:
        return ""
    binding = bindings[0]
    make_probe = design.components[binding.server.component].diagnostics.migration_stall
    if not make_probe:
        return ""
    probe = make_probe(design.contexts[binding.server], binding.need.account)
    async with cluster.open_fleet() as fleet:
        argv = probe.collect.options["argv"]
        output = await fleet.wires[binding.host.name].run(argv, timeout_s=probe.timeout_s)
        return probe.read(output).reason


def _refuse_unrelated_changes(cluster: Cluster, layer: str, plan: Plan) -> None:
    app_component = cluster.design.member_name_for(layer)
    # Other members may have changes that interrupt nothing. For example, a new worker needs a firewall rule.
    interrupted_members = (change.member for change in plan.changes if change.is_intrusive)
    other_members = sorted({member.name for member in interrupted_members if member.component != app_component})
    if other_members:
        raise RunError(f"there are other changes to make first ({', '.join(other_members)}): run holdfast apply")


def _undo_failed_rollout(cluster: Cluster, layer: str, history: ReleaseHistory, was_interrupted: bool) -> None:
    """After a failed rollout, restore ``history`` and make its last release live again."""
    if not history:
        raise RunError("there is no earlier release to go back to")
    print_error(f"going back to {history[-1][:12]}")
    Releases.beside(cluster.file).set_history(layer, history, is_undo=True)
    previous_cluster = _cluster_with_release(
        cluster.file, load(cluster.file), layer, history, cluster.gate_timeout_s, sorted(cluster.excluded_hosts)
    )
    try:
        plan, record = asyncio.run(previous_cluster.plan()), ReleaseRecord(layer, history[-1], "undo")
        cleanup = Cleanup(cluster.design.member_name_for(layer), plan) if was_interrupted else Trial()
        asyncio.run(previous_cluster.carry_out(Operation("rollback", (plan,), releases=(record,), trial=cleanup)))
    except KnownError:
        asyncio.run(_undrain_application(previous_cluster, layer))
        raise
    Releases.beside(cluster.file).prune()


async def _undrain_application(cluster: Cluster, layer: str) -> None:
    """Undrain an application on all hosts, healthy or not.

    If the previous release fails too, the cause lies elsewhere and may pass. The balancers' own health checks keep
    requests from a host until then, whereas a drain would keep it out of use afterwards.
    """
    with suppress(KnownError):
        async with cluster.hold_lock("rollback") as fleet:
            members = cluster.design.members_of(cluster.design.member_name_for(layer))
            await undrain_members(cluster.make_context(fleet), members)

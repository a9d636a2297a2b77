"""Change a running cluster. Every change, local or on a server, is shown and confirmed first."""

import asyncio
from dataclasses import replace
from pathlib import Path

from holdfast.cli.aliases import respell_command
from holdfast.cli.terminal import confirm, on_interrupt, say, show
from holdfast.config.errors import SourceError
from holdfast.config.load import list_undecided_paths, recipe_of, release_of, tree_of
from holdfast.config.sources.project_folder import SourceFiles, format_paths
from holdfast.config.sources.recipe import REBUILD_VARIABLE, has_same_source, split_release_name
from holdfast.config.spec import Source, Spec
from holdfast.core.cluster import Cluster
from holdfast.core.errors import RunError, UnreachableError
from holdfast.core.operation import Operation, refuse_takeovers
from holdfast.core.plan.output import plan_lines, step_lines
from holdfast.core.plan.plan import Plan
from holdfast.core.preflight.steps import require_preflight_pass
from holdfast.state.host_keys import record_host_keys
from holdfast.state.release_log import record_of_source
from holdfast.state.releases import Releases
from holdfast.state.vault import Vault


def apply_plan(
    cluster: Cluster,
    plan: Plan,
    yes: bool,
    diffs: bool | None,
    take_over: bool = False,
    command: str = "apply",
    skip_preflight: bool = False,
) -> None:
    """Show a plan, confirm it and apply it.

    Raises UnreachableError if a host did not answer, and UnfitError if the preflight refuses a new server.
    ``command`` names the holdfast command that is running. It is recorded in the history, and the operator is told to
    repeat it after an interruption. ``diffs`` shows the changes inside files in full (True), folded (None) or not at
    all (False). ``take_over`` allows the plan to stop conflicting services that Holdfast did not install.
    """
    spec = cluster.design.spec
    require_all_hosts(plan, "nothing was changed; use --without to skip a host")
    show(plan_lines(plan, diffs))
    warn_of_unreleased_source(cluster.file, spec)
    if spec.rotation:
        say("a rotation is not finished, so old secrets may still be valid: run holdfast secret rotate to finish it")
    if not skip_preflight:
        require_preflight_pass(cluster, plan)
    refuse_takeovers(plan, take_over)
    if not plan.is_empty:
        is_first_apply = cluster.vault.is_new
        perform(cluster, Operation(command, (plan,)), yes, take_over)
        say(f"done: cluster {spec.name} is at design {cluster.design.name}. Next: holdfast status")
        if is_first_apply:
            say("Write the recovery key on paper (holdfast secret recovery-key): another computer will need it")
    elif plan.unfinished:
        perform(cluster, Operation(command, (plan,)), yes=True)
        say("the servers' copy of the cluster's state has now been updated")
    elif notice := record_host_keys(cluster.file, spec):
        say(notice)
    # An apply also finishes a rollback that was interrupted.
    for layer in spec.sources:
        Releases.beside(cluster.file).end_rollback(layer)


def perform(cluster: Cluster, operation: Operation, yes: bool, take_over: bool = False) -> None:
    """Confirm and carry out an operation that has already been shown."""
    confirm_changes(cluster, yes)
    if any(isinstance(step, Plan) for step in operation.steps):
        first_releases = (record_of_source(cluster.file, source) for source in _find_new_sources(cluster))
        operation = replace(operation, releases=tuple(first_releases))
    build_missing_artifacts(cluster)
    with on_interrupt(f"run holdfast {respell_command(operation.command)} again to continue, or see holdfast status"):
        asyncio.run(cluster.carry_out(operation, lambda: _store_first_release(cluster), take_over))


def show_and_perform(cluster: Cluster, operation: Operation, yes: bool) -> None:
    """Show every step of an operation, confirm it and carry it out."""
    show(step_lines(*operation.steps))
    perform(cluster, operation, yes)


def confirm_changes(cluster: Cluster, yes: bool) -> None:
    """Ask the operator to confirm the changes that were just shown, unless ``yes`` is set."""
    confirm(f"Make these changes to cluster {cluster.design.spec.name}?", yes)


def require_all_hosts(plan: Plan, consequence: str) -> None:
    """Raise UnreachableError if a host did not answer, because the plan then lacks that host's changes."""
    if plan.unreachable:
        raise UnreachableError("\n".join([*plan.unreachable.values(), consequence]))


def _find_new_sources(cluster: Cluster) -> list[Source]:
    releases = Releases.beside(cluster.file)
    return [source for source in cluster.design.spec.sources.values() if not releases.history(source.name)]


def _store_first_release(cluster: Cluster) -> None:
    """For each layer that has no release yet, store its source directory as a release and select that release."""
    releases, new_sources = Releases.beside(cluster.file), _find_new_sources(cluster)
    for source in new_sources:
        store_release(cluster.file, cluster.design.spec, source)
    releases.select_releases({source.name: source.digest for source in new_sources})


def warn_of_unreleased_source(file: Path, spec: Spec) -> None:
    """Print a notice for each application whose source directory or build differs from the live release."""
    releases = Releases.beside(file)
    for source in spec.sources.values():
        if releases.history(source.name) and _differs_from_release(file, spec, source):
            command = f"holdfast release{release_argument(spec, source.name)}"
            live_release = f"the live release ({source.digest[:12]})"
            if recipe := recipe_of(file, spec, source):
                # One digest covers both the files and the recipe (the build commands), so either may have changed.
                # The environment counts only if the recipe has `finish` commands, which read it.
                inputs = "files, build settings or environment" if recipe.finish else "files or build settings"
                say(f"{source.path}: its {inputs} changed after {live_release} was built: run {command}")
            else:
                say(f"{source.path} differs from {live_release}: run {command} to deploy it")
            if ignored_paths := list_undecided_paths(file, spec, source):
                say(f"what git ignores is not deployed, unless `include` names it: {format_paths(ignored_paths)}")


def _differs_from_release(file: Path, spec: Spec, source: Source) -> bool:
    try:
        return not has_same_source(release_of(file, spec, source), source.digest)
    except SourceError:
        # Only the next release needs the folder, and it will say what is wrong.
        return True


def release_argument(spec: Spec, layer: str) -> str:
    """Return the --app option for ``holdfast release``, with a leading space; "" if there is one application."""
    return f" --app {layer}" if len(spec.sources) > 1 else ""


def store_release(file: Path, spec: Spec, source: Source) -> None:
    """Store a source directory as the planned release. Raises RunError if it has changed since the plan was made.

    If a build produces the release's files, `build_missing_artifacts` has already stored their archive. This function
    then only checks that the archive is intact.
    """
    _require_unchanged_source(file, spec, source)
    files_digest, _ = split_release_name(source.digest)
    recipe = recipe_of(file, spec, source)
    if recipe and files_digest in recipe.built_digests(source.digest):
        # Looking up the path verifies the archive's checksum.
        Releases.beside(file).archive_path(files_digest)
    else:
        Releases.beside(file).store(files_digest, lambda: _files_to_send(file, spec, source))


def _files_to_send(file: Path, spec: Spec, source: Source) -> SourceFiles:
    """Return the files of a source. Raises RunError if one of them has a key that opens the whole cluster."""
    files = tree_of(file, spec, source)
    Vault.beside(file).refuse_leaks(path for _, path, _ in files)
    return files


def _require_unchanged_source(file: Path, spec: Spec, source: Source) -> str:
    """Return the name that the first build of the source's current contents has. Raises RunError."""
    if not has_same_source(release := release_of(file, spec, source), source.digest):
        raise RunError(f"{source.path} has changed since the plan was shown; nothing was done: please try again")
    return release


def build_missing_artifacts(cluster: Cluster) -> None:
    """Build the missing archives of the design's releases. The builds run on a server. Raises RunError."""
    file, spec, releases = cluster.file, cluster.design.spec, Releases.beside(cluster.file)
    for source in spec.sources.values():
        missing_digests = releases.missing_digests(source.digest)
        recipe = recipe_of(file, spec, source) if missing_digests else None
        if recipe and not set(missing_digests).isdisjoint(recipe.built_digests(source.digest)):
            if _require_unchanged_source(file, spec, source) != source.digest:
                recipe = replace(recipe, environment={**recipe.environment, REBUILD_VARIABLE: "1"})
            if recipe.obstacle:
                message = f"layers.{source.name}.source: {recipe.obstacle}"
                if not releases.history(source.name):
                    raise RunError(f"{message}\nnothing was changed")
                # An obstacle is a reason why the release will probably not run. After the first release it is only
                # a warning: the live release may have the same obstacle, and a failed release is rolled back.
                say(message)
            say(f"building {source.path}: {recipe.what}")
            asyncio.run(cluster.build(source.name, recipe, source.digest, _files_to_send(file, spec, source)))

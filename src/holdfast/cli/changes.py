"""Change a running cluster. Every change, local or on a server, is shown and confirmed first."""

import asyncio

from holdfast.cli.check_servers import require_fit
from holdfast.cli.common import build_missing, store, warn_of_unreleased_source
from holdfast.cli.terminal import confirm, on_interrupt, say, show
from holdfast.model.aliases import respell_command
from holdfast.runner.cluster import Cluster, refuse_takeovers
from holdfast.runner.errors import UnreachableError
from holdfast.runner.operation import Operation
from holdfast.runner.plan import Plan
from holdfast.runner.releases import Releases
from holdfast.views.changes import plan_lines, step_lines


def apply_plan(
    cluster: Cluster,
    plan: Plan,
    yes: bool,
    diffs: bool,
    take_over: bool = False,
    command: str = "apply",
    skip_preflight: bool = False,
) -> None:
    """Show a plan, confirm it and apply it. Raises UnreachableError if a host did not answer, or UnfitError.

    ``command`` is the subcommand that requested the plan, and that resumes it after an interruption.
    """
    spec = cluster.design.spec
    require_all_hosts(plan, "nothing was changed; --without leaves a host out")
    show(plan_lines(plan, diffs))
    warn_of_unreleased_source(cluster.file, spec)
    if spec.rotation:
        say("a rotation is not finished, so old secrets may still be valid: run holdfast rotate to finish it")
    if not skip_preflight:
        require_fit(cluster, plan)
    refuse_takeovers(plan, take_over)
    if not plan.empty:
        is_first_apply = cluster.vault.is_new
        perform(cluster, Operation(command, (plan,)), yes, take_over)
        say(f"done: cluster {spec.name} is at design {cluster.design.name}. Next: holdfast status")
        if is_first_apply:
            say("Write the recovery key on paper (holdfast state key): another computer will need it")
    elif plan.unfinished:
        perform(cluster, Operation(command, (plan,)), yes=True)
        say("the last command had not ended: the servers have the cluster's present state now")
    # An apply also finishes a rollback that was interrupted.
    for layer in spec.sources:
        Releases.beside(cluster.file).end_rollback(layer)


def perform(cluster: Cluster, operation: Operation, yes: bool, take_over: bool = False) -> None:
    """Confirm and carry out an operation that has already been shown."""
    _confirm(cluster, yes)
    build_missing(cluster)
    with on_interrupt(f"run holdfast {respell_command(operation.command)} again to continue, or see holdfast status"):
        asyncio.run(cluster.carry_out(operation, lambda: _store_first_release(cluster), take_over))


def show_and_perform(cluster: Cluster, operation: Operation, yes: bool) -> None:
    """Show every step of an operation, confirm it and carry it out."""
    show_and_confirm(cluster, operation, yes)
    perform(cluster, operation, yes=True)


def show_and_confirm(cluster: Cluster, operation: Operation, yes: bool) -> None:
    """Show every step of an operation and ask for confirmation."""
    for step in operation.steps:
        show(step_lines(step))
    _confirm(cluster, yes)


def _confirm(cluster: Cluster, yes: bool) -> None:
    confirm(f"Make these changes to cluster {cluster.design.spec.name}?", yes)


def require_all_hosts(plan: Plan, consequence: str) -> None:
    """Raise UnreachableError if a host did not answer, because the plan then lacks that host's changes."""
    if plan.unreachable:
        raise UnreachableError("\n".join([*plan.unreachable.values(), consequence]))


def _store_first_release(cluster: Cluster) -> None:
    """Store and pin the source directory as the first release of each layer that has no release yet."""
    releases = Releases.beside(cluster.file)
    new_sources = [source for source in cluster.design.spec.sources.values() if not releases.line(source.name)]
    for source in new_sources:
        store(cluster.file, cluster.design.spec, source)
    releases.pin({source.name: source.digest for source in new_sources})

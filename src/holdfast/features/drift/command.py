"""The ``check drift`` command: show what has changed on the servers since Holdfast configured them."""

import asyncio

import typer

from holdfast.cli.options import FileOption, Format, OutputOption, WithoutOption, emit
from holdfast.cli.terminal import print_error
from holdfast.common.errors import Exit
from holdfast.core.opening import CLUSTER_FILE, open_cluster
from holdfast.core.plan.output import plan_lines
from holdfast.core.plan.plan import Plan


def check_drift(
    file: FileOption = CLUSTER_FILE,
    output: OutputOption = Format.TEXT,
    without: WithoutOption = None,
) -> None:
    """Show what was changed on the servers since the last apply (drift). The exit code is 6 if there is drift."""
    full_plan = asyncio.run(open_cluster(file, without=without).plan())
    drifted_changes = tuple(change for change in full_plan.changes if change.drift)
    drift = Plan(full_plan.cluster, full_plan.digest, drifted_changes, unreachable=full_plan.unreachable)
    emit(output, drift.as_json(), plan_lines(drift, diffs=True))
    if full_plan.unreachable:
        print_error("\n".join(full_plan.unreachable.values()))
    if drift.changes:
        raise typer.Exit(Exit.DRIFT)
    raise typer.Exit(Exit.DEGRADED if full_plan.unreachable else Exit.OK)

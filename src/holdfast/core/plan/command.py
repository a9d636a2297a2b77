"""The ``plan`` command: show the changes that apply would make."""

import asyncio
import json
from pathlib import Path
from typing import Annotated

import typer

from holdfast.cli.options import FileOption, Format, OutputOption, WithoutOption, emit
from holdfast.cli.terminal import print_error, say
from holdfast.common.errors import Exit
from holdfast.core.apply.steps import warn_of_unreleased_source
from holdfast.core.opening import CLUSTER_FILE, open_cluster
from holdfast.core.plan.output import plan_lines
from holdfast.core.preflight.steps import require_preflight_pass
from holdfast.host.files import write


def plan(
    file: FileOption = CLUSTER_FILE,
    output: OutputOption = Format.TEXT,
    save: Annotated[Path | None, typer.Option("--out", help="Save the plan to this file, for a later apply.")] = None,
    diffs: Annotated[
        bool | None,
        typer.Option("--diff/--no-diff", help="Show file diffs in full, or hide them. Default: shortened diffs."),
    ] = None,
    verbose: Annotated[bool, typer.Option("--verbose", "-v", help="List every change, with full diffs.")] = False,
    exit_code: Annotated[
        bool, typer.Option("--exit-code", help="Exit with 6 if there are changes, and with 0 if not.")
    ] = False,
    without: WithoutOption = None,
) -> None:
    """Show what apply would change, with the effect of each change.

    New hosts get a preflight first. The exit code is 7 if the preflight refuses a host, and 3 if a host does not
    answer.
    """
    cluster = open_cluster(file, without=without)
    cluster_plan = asyncio.run(cluster.plan())
    if not cluster_plan.unreachable:
        require_preflight_pass(cluster, cluster_plan)
    emit(output, cluster_plan.as_json(), plan_lines(cluster_plan, diffs, verbose))
    warn_of_unreleased_source(file, cluster.design.spec)
    if cluster_plan.unreachable:
        print_error("\n".join(cluster_plan.unreachable.values()))
        if save is not None:
            print_error(f"{save} was not written: a plan needs every host to answer; skip a host with --without")
        raise typer.Exit(Exit.DEGRADED)
    if save is not None:
        write(save, json.dumps(cluster_plan.as_json(), indent=1) + "\n")
        say(f"saved; holdfast apply {save} will make exactly these changes, or refuse if the plan is out of date")
    if exit_code and not cluster_plan.is_empty:
        raise typer.Exit(Exit.DRIFT)

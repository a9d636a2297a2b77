"""The ``show history`` command: list the past runs of a cluster."""

import asyncio
from pathlib import Path
from typing import Annotated

import typer

from holdfast.cli.common import FileOption
from holdfast.cli.terminal import Format, OutputOption, emit
from holdfast.design.design import to_json_data
from holdfast.model.errors import UsageError
from holdfast.runner import state
from holdfast.runner.cluster import Cluster
from holdfast.runner.errors import RunError
from holdfast.runner.plan import parse_saved_plan
from holdfast.runner.runs import RunSummary, past_runs, read_json
from holdfast.views.changes import plan_lines
from holdfast.views.tables import history_lines
from holdfast.views.terminal import say, show
from holdfast.workflows.clusters import CLUSTER_FILE, open_cluster


def show_history(
    run: Annotated[str, typer.Argument(help="Show this run with its plan.", show_default=False)] = "",
    file: FileOption = CLUSTER_FILE,
    output: OutputOption = Format.TEXT,
) -> None:
    """List what all operators did to the cluster, oldest first. The servers keep this history."""
    cluster = open_cluster(file)
    if cluster.vault.is_new:
        say("this folder has no state of the cluster: if the cluster already runs, holdfast join gets its history")
    else:
        asyncio.run(_pull_runs(cluster))
    runs = past_runs(file)
    if not run:
        emit(output, {"schema_version": 1, "runs": [to_json_data(summary) for summary in runs]}, history_lines(runs))
    elif selected_run := next((summary for summary in runs if summary.id == run), None):
        _show_run(selected_run, output)
    else:
        raise UsageError(f"there is no run {run}: holdfast show history lists them")


async def _pull_runs(cluster: Cluster) -> None:
    async with cluster.open_fleet() as fleet:
        try:
            await state.pull_runs(fleet, cluster.vault.recovery_key, cluster.vault.path.parent)
        except RunError as error:
            say(f"runs of other operators may be missing: {error}")


def _show_run(run: RunSummary, output: Format) -> None:
    plan = read_json(Path(run.folder) / "plan.json")
    emit(output, {"schema_version": 1, "run": to_json_data(run), "plan": plan or None}, history_lines((run,)))
    if plan and output is Format.TEXT:
        show(plan_lines(parse_saved_plan(plan), diffs=True))

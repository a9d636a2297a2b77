"""The ``check go-live`` command: check whether a cluster is ready for visitors."""

from typing import Annotated

import typer

from holdfast.cli.options import FileOption, Format, OutputOption, emit
from holdfast.cli.terminal import say
from holdfast.common.errors import Exit, UsageError
from holdfast.core.opening import CLUSTER_FILE, open_cluster
from holdfast.features.go_live.checklist import ITEMS, Result, evaluate_checklist
from holdfast.features.go_live.output import checklist_lines
from holdfast.features.go_live.steps import collect_facts


def check_go_live(
    skip: Annotated[
        list[str] | None, typer.Option("--skip", help="A checklist item to skip. May be repeated.")
    ] = None,
    file: FileOption = CLUSTER_FILE,
    output: OutputOption = Format.TEXT,
) -> None:
    """Check the cluster file and the running cluster against the checklist for going live. No server is changed.

    The exit code is 3 if any item is open (not done yet), and otherwise 5 if any could not be checked. Items marked
    "manual" are for you to check.
    """
    names = [item.name for item in ITEMS]
    if unknown_names := [name for name in skip or () if name not in names]:
        raise UsageError(f"--skip {unknown_names[0]}: no such item; known: {', '.join(names)}")
    cluster = open_cluster(file)
    say("checking the file, the servers and the backups")
    outcomes = evaluate_checklist(collect_facts(cluster), skip or ())
    items = [
        {"name": item.name, "goal": item.goal, **outcome._asdict(), "remedy": item.remedy}
        for item, outcome in outcomes
    ]
    emit(output, {"cluster": cluster.design.spec.name, "items": items}, checklist_lines(outcomes))
    results = {outcome.result for _, outcome in outcomes}
    if Result.OPEN in results:
        raise typer.Exit(Exit.DEGRADED)
    raise typer.Exit(Exit.UNKNOWN if Result.UNKNOWN in results else Exit.OK)

"""The ``lab soak`` command: put a lab copy through years of operations and faults."""

from typing import Annotated

import typer

from holdfast.cli.common import FileOption, SeedOption
from holdfast.cli.terminal import YesOption
from holdfast.soak.plan import Kind
from holdfast.workflows.clusters import CLUSTER_FILE
from holdfast.workflows.drill_suite import choose_seed
from holdfast.workflows.soak import soak_lab_copy


def lab_soak(
    count: Annotated[int, typer.Option("--steps", min=1, help="How many steps.")] = 20,
    only: Annotated[
        list[Kind] | None, typer.Option("--only", metavar="STEP", help="Only this kind of step. May be repeated.")
    ] = None,
    seed: SeedOption = None,
    file: FileOption = CLUSTER_FILE,
    yes: YesOption = False,
) -> None:
    """Put a lab copy through operations and faults in random order, while clients order and upload.

    After each step nothing may be lost, the cluster must become healthy by itself, and the plan must be empty.
    """
    soak_lab_copy(file, count, only or (), choose_seed(seed), yes)

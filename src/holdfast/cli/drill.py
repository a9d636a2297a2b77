"""The verbs that list drills, and run one."""

from typing import Annotated

import typer

from holdfast.cli.common import CLUSTER_FILE, FileOption, open_design
from holdfast.cli.drill_environment import environment_of
from holdfast.cli.drill_suite import SeedOption, chosen_seed, confirm_by_name, play, scenario_named
from holdfast.cli.terminal import Format, OutputOption, YesOption, emit
from holdfast.design.design import plain
from holdfast.drills.faults.catalogue import faults_of, scenarios, unsupported


def drill_list(file: FileOption = CLUSTER_FILE, output: OutputOption = Format.TEXT) -> None:
    """List the drills this cluster allows, the known incidents they reproduce, and what cannot be injected here."""
    design = open_design(file)
    known, missing = scenarios(design), unsupported(design)
    lines = [f"{each.name:<30} {' '.join(each.codes):<8} {each.title}" for each in known]
    lost = [f"{each.name:<30} {'':<8} {each.title}: not possible, {each.reason}" for each in missing]
    data = {
        "schema_version": 1,
        "drills": [plain(each) for each in known],
        "faults": [each.name for each in faults_of(design)],
        "unsupported": [plain(each) for each in missing],
    }
    emit(output, data, "\n".join([*lines, *lost]))


def drill_run(
    name: Annotated[str, typer.Argument(help="A drill of `holdfast drill list`.")],
    file: FileOption = CLUSTER_FILE,
    seed: SeedOption = None,
    output: OutputOption = Format.TEXT,
    yes: YesOption = False,
) -> None:
    """Run one drill: put the cluster under load, inject the fault, undo it, and count what was lost."""
    design = open_design(file)
    scenario = scenario_named(design, name)
    environment = environment_of(file, design)
    confirm_by_name(environment, yes)
    raise typer.Exit(play(file, environment, scenario, chosen_seed(seed), output))

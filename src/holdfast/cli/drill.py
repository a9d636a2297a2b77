"""Commands that list the drills and run one."""

from typing import Annotated

import typer

from holdfast.cli.common import FileOption, SeedOption
from holdfast.cli.terminal import Format, OutputOption, YesOption, emit
from holdfast.design.design import to_json_data
from holdfast.drills.faults.catalogue import faults_of, scenarios, unsupported_faults
from holdfast.drills.record_json import as_json
from holdfast.views.report.terminal import drill_summary_lines
from holdfast.views.terminal import say
from holdfast.workflows.clusters import CLUSTER_FILE, open_design
from holdfast.workflows.drill_environment import environment_of
from holdfast.workflows.drill_suite import (
    choose_seed,
    confirm_by_name,
    exit_code_for,
    find_scenario,
    run_single_drill,
)


def drill_list(file: FileOption = CLUSTER_FILE, output: OutputOption = Format.TEXT) -> None:
    """List the drills this cluster allows, the known incidents they reproduce, and what cannot be injected here."""
    design = open_design(file)
    drill_scenarios, unsupported_drills = scenarios(design), unsupported_faults(design)
    lines = [f"{scenario.name:<30} {' '.join(scenario.codes):<8} {scenario.title}" for scenario in drill_scenarios]
    unsupported_lines = [
        f"{drill.name:<30} {'':<8} {drill.title}: not possible, {drill.reason}" for drill in unsupported_drills
    ]
    data = {
        "schema_version": 1,
        "drills": [to_json_data(scenario) for scenario in drill_scenarios],
        "faults": [fault.name for fault in faults_of(design)],
        "unsupported": [to_json_data(drill) for drill in unsupported_drills],
    }
    emit(output, data, "\n".join([*lines, *unsupported_lines]))


def drill_run(
    name: Annotated[str, typer.Argument(help="A drill of `holdfast drill list`.")],
    file: FileOption = CLUSTER_FILE,
    seed: SeedOption = None,
    output: OutputOption = Format.TEXT,
    yes: YesOption = False,
) -> None:
    """Run one drill: put the cluster under load, inject the fault, undo it, and count what was lost."""
    design = open_design(file)
    scenario = find_scenario(design, name)
    environment = environment_of(file, design)
    confirm_by_name(environment, yes)
    record, folder = run_single_drill(file, environment, scenario, choose_seed(seed))
    emit(output, as_json(record), drill_summary_lines(record))
    say(f"full results: {folder}")
    raise typer.Exit(exit_code_for(record.verdict))

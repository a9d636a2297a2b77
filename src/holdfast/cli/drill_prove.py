"""The ``drill prove`` command: run a suite of drills and write its report."""

from typing import Annotated

import typer

from holdfast.cli.common import FileOption, SeedOption
from holdfast.cli.terminal import Format, OutputOption, YesOption, emit
from holdfast.drills.faults.catalogue import scenarios
from holdfast.drills.record import worst
from holdfast.drills.record_json import as_json
from holdfast.views.report.terminal import proof_table_lines
from holdfast.views.terminal import say
from holdfast.workflows.clusters import CLUSTER_FILE, open_design
from holdfast.workflows.drill_environment import environment_of
from holdfast.workflows.drill_suite import choose_seed, confirm_by_name, exit_code_for, find_scenario, run_suite


def drill_prove(
    file: FileOption = CLUSTER_FILE,
    full: Annotated[bool, typer.Option("--full/--fast", help="Every drill, or the dozen that matter most.")] = False,
    only: Annotated[list[str] | None, typer.Option("--only", help="Only these drills. May be repeated.")] = None,
    seed: SeedOption = None,
    output: OutputOption = Format.TEXT,
    yes: YesOption = False,
) -> None:
    """Run the standard suite of drills and write the report: Markdown, one HTML page, JUnit, JSON."""
    design = open_design(file)
    selected = tuple(find_scenario(design, name) for name in only or ()) or tuple(
        scenario for scenario in scenarios(design) if full or scenario.fast
    )
    environment = environment_of(file, design)
    confirm_by_name(environment, yes)
    name = "full" if full else "fast"
    proof, folder = run_suite(file, environment, name, selected, choose_seed(seed), output is Format.TEXT)
    emit(output, as_json(proof), proof_table_lines(proof))
    say(f"the report: {folder}/report.html (also report.md, junit.xml, proof.json)")
    raise typer.Exit(exit_code_for(worst(record.verdict for record in proof.drills)))

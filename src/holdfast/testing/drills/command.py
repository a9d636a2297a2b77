"""The ``drill`` commands: list the drills, and run one or a suite of them."""

from typing import Annotated

import typer

from holdfast.cli.options import FileOption, Format, OutputOption, SeedOption, YesOption, emit
from holdfast.cli.terminal import say
from holdfast.common.errors import Exit
from holdfast.common.verdict import Verdict
from holdfast.core.design.design import to_json_data
from holdfast.core.opening import CLUSTER_FILE, open_design
from holdfast.testing.drills.faults.catalogue import faults_of, scenarios, unsupported_faults
from holdfast.testing.drills.record import worst
from holdfast.testing.drills.record_json import as_json
from holdfast.testing.drills.report.terminal import drill_summary_lines, proof_table_lines
from holdfast.testing.drills.steps import choose_seed, run_single_drill, run_suite

# A drill's verdict says whether the cluster kept the promises in its cluster file, such as `rto` and `rpo`.
EXIT_CODES = {Verdict.KEPT: Exit.OK, Verdict.BROKEN: Exit.UNSAFE, Verdict.UNKNOWN: Exit.UNKNOWN}


def drill_list(file: FileOption = CLUSTER_FILE, output: OutputOption = Format.TEXT) -> None:
    """List this cluster's drills, the known incidents that they reproduce, and the drills that it cannot run."""
    design = open_design(file)
    drill_scenarios, unsupported_drills = scenarios(design), unsupported_faults(design)
    lines = [f"{scenario.name:<30} {' '.join(scenario.codes):<8} {scenario.title}" for scenario in drill_scenarios]
    unsupported_lines = [
        f"{drill.name:<30} {'':<8} {drill.title}: not possible, {drill.reason}" for drill in unsupported_drills
    ]
    data = {
        "drills": [to_json_data(scenario) for scenario in drill_scenarios],
        "faults": [fault.name for fault in faults_of(design)],
        "unsupported": [to_json_data(drill) for drill in unsupported_drills],
    }
    emit(output, data, "\n".join([*lines, *unsupported_lines]))


def drill_run(
    name: Annotated[str, typer.Argument(help="The name of a drill, as shown by `holdfast drill list`.")],
    file: FileOption = CLUSTER_FILE,
    seed: SeedOption = None,
    output: OutputOption = Format.TEXT,
    yes: YesOption = False,
) -> None:
    """Run one drill: put the cluster under load, inject the fault, undo it, and count what was lost."""
    record, folder = run_single_drill(file, name, choose_seed(seed), yes)
    emit(output, as_json(record), drill_summary_lines(record))
    say(f"full results: {folder}")
    raise typer.Exit(EXIT_CODES[record.verdict])


def drill_prove(
    file: FileOption = CLUSTER_FILE,
    full: Annotated[bool, typer.Option("--full/--fast", help="Run all drills, or only the most important.")] = False,
    only: Annotated[list[str] | None, typer.Option("--only", help="Only these drills. May be repeated.")] = None,
    seed: SeedOption = None,
    output: OutputOption = Format.TEXT,
    yes: YesOption = False,
) -> None:
    """Run the standard suite of drills and write the report as Markdown, HTML, JUnit and JSON."""
    proof, folder = run_suite(file, full, only or (), choose_seed(seed), yes, shows_each_drill=output is Format.TEXT)
    emit(output, as_json(proof), proof_table_lines(proof))
    say(f"the report: {folder}/report.html (also report.md, junit.xml, proof.json)")
    raise typer.Exit(EXIT_CODES[worst(record.verdict for record in proof.drills)])

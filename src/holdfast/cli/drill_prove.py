"""The ``drill prove`` command: run a suite of drills and write its report."""

import asyncio
from typing import Annotated

import typer

from holdfast.cli.common import CLUSTER_FILE, FileOption, open_design
from holdfast.cli.drill_environment import environment_of, experiment
from holdfast.cli.drill_suite import (
    INTERRUPT_MESSAGE,
    SeedOption,
    Suite,
    choose_seed,
    confirm_by_name,
    exit_code,
    find_scenario,
    run_drills,
)
from holdfast.cli.terminal import Format, OutputOption, YesOption, emit, say
from holdfast.drills.environment import find_obstacle
from holdfast.drills.faults.catalogue import scenarios, unsupported
from holdfast.drills.record import Unsupported, worst
from holdfast.drills.record_json import as_json
from holdfast.views.report import matrix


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
    obstacles = {scenario.name: reason for scenario in selected if (reason := find_obstacle(scenario, environment))}
    missing = (
        *unsupported(design),
        *(
            Unsupported(scenario.name, scenario.title, scenario.codes, obstacles[scenario.name])
            for scenario in selected
            if scenario.name in obstacles
        ),
    )
    with experiment(file, "prove", design.digest, INTERRUPT_MESSAGE) as run:
        suite = Suite("full" if full else "fast", file, choose_seed(seed), run, output)
        playable = tuple(scenario for scenario in selected if scenario.name not in obstacles)
        proof = asyncio.run(run_drills(environment, suite, playable, missing))
    emit(output, as_json(proof), matrix(proof))
    say(f"the report: {run.folder}/report.html (also report.md, junit.xml, proof.json)")
    raise typer.Exit(exit_code(worst(record.verdict for record in proof.drills)))

"""The verb that runs a suite of drills and writes its report."""

import asyncio
from typing import Annotated

import typer

from holdfast.cli.common import CLUSTER_FILE, FileOption, open_design
from holdfast.cli.drill_environment import environment_of, experiment
from holdfast.cli.drill_suite import (
    HEALED,
    SeedOption,
    Suite,
    chosen_seed,
    confirm_by_name,
    exit_code,
    run_drills,
    scenario_named,
)
from holdfast.cli.terminal import Format, OutputOption, YesOption, emit, say
from holdfast.drills.environment import obstacle
from holdfast.drills.faults.catalogue import scenarios, unsupported
from holdfast.drills.record import Unsupported, worst
from holdfast.drills.record_json import as_json
from holdfast.views.report import matrix


def prove(
    file: FileOption = CLUSTER_FILE,
    full: Annotated[bool, typer.Option("--full/--fast", help="Every drill, or the dozen that matter most.")] = False,
    only: Annotated[list[str] | None, typer.Option("--only", help="Only these drills. May be repeated.")] = None,
    seed: SeedOption = None,
    output: OutputOption = Format.TEXT,
    yes: YesOption = False,
) -> None:
    """Run the standard suite of drills and write the report: Markdown, one HTML page, JUnit, JSON."""
    design = open_design(file)
    wanted = tuple(scenario_named(design, each) for each in only or ()) or tuple(
        each for each in scenarios(design) if full or each.fast
    )
    environment = environment_of(file, design)
    confirm_by_name(environment, yes)
    lacking = {each.name: why for each in wanted if (why := obstacle(each, environment))}
    missing = (
        *unsupported(design),
        *(
            Unsupported(each.name, each.title, each.codes, lacking[each.name])
            for each in wanted
            if each.name in lacking
        ),
    )
    with experiment(file, "prove", design.digest, HEALED) as folder:
        suite = Suite("full" if full else "fast", file, chosen_seed(seed), folder, output)
        playable = tuple(each for each in wanted if each.name not in lacking)
        proof = asyncio.run(run_drills(environment, suite, playable, missing))
    emit(output, as_json(proof), matrix(proof))
    say(f"the report: {folder.folder}/report.html (also report.md, junit.xml, proof.json)")
    raise typer.Exit(exit_code(worst(each.verdict for each in proof.drills)))

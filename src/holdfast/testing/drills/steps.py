"""Run a suite of drills or a single drill, and write the reports."""

import asyncio
import json
import platform
import random
import sys
import time
from collections.abc import Iterable, Sequence
from dataclasses import asdict, replace
from datetime import UTC, datetime
from pathlib import Path

from holdfast import __version__
from holdfast.cli.terminal import read_answer, show
from holdfast.common.errors import UsageError
from holdfast.config.errors import closest_match
from holdfast.core.design.design import Design
from holdfast.core.errors import RunError
from holdfast.core.opening import open_design
from holdfast.features.show.topology.svg import topology_svg
from holdfast.host import files
from holdfast.host.files import naming, write
from holdfast.state.history import RESULT_FILES, Run
from holdfast.testing.drills.drill import run_drill
from holdfast.testing.drills.environment import Environment, find_obstacle
from holdfast.testing.drills.environment_of_file import environment_of, fetch_package_versions, record_experiment
from holdfast.testing.drills.faults.catalogue import scenarios, unsupported_faults
from holdfast.testing.drills.judgement import build_record
from holdfast.testing.drills.raw_data import DrillRun
from holdfast.testing.drills.record import DrillRecord, Proof, Unsupported
from holdfast.testing.drills.record_json import as_json
from holdfast.testing.drills.report.html import render_html
from holdfast.testing.drills.report.junit import render_junit
from holdfast.testing.drills.report.markdown import render_markdown
from holdfast.testing.drills.report.terminal import drill_summary_lines
from holdfast.testing.drills.scenario import Scenario, derive_drill_seed

INTERRUPT_MESSAGE = (
    "the drill's faults are being undone; any that remain will end when their timers expire; "
    "check the cluster with holdfast status"
)

# Every report states what it does not prove.
LIMITS = (
    "A lab's machines share one kernel, clock and disk. A simulated power cut loses unflushed data, but never leaves "
    "a sector partly written.",
    "Testing shows the presence of faults, never their absence.",
)


def run_single_drill(file: Path, name: str, seed: int, yes: bool) -> tuple[DrillRecord, Path]:
    """Run one drill. Return its record and the folder of its full results. Raises RunError."""
    design = open_design(file)
    scenario, environment = find_scenario(design, name), environment_of(file, design)
    confirm_by_name(environment, yes)
    if reason := find_obstacle(scenario, environment):
        raise RunError(f"{scenario.name}: {reason}")
    proof = _make_empty_proof(environment, "drill", seed, _format_drill_command(file, scenario, seed))
    with record_experiment(file, "drill", design.digest, INTERRUPT_MESSAGE) as run:
        proof = asyncio.run(_run_drills(file, environment, run, proof, [(scenario, seed)], shows_each_drill=False))
    return proof.drills[0], run.folder


def run_suite(
    file: Path, is_full: bool, drill_names: Sequence[str], seed: int, yes: bool, shows_each_drill: bool
) -> tuple[Proof, Path]:
    """Run the named drills or, if none is named, the full or the fast suite. Drills that cannot run are skipped.

    Returns the data of the report (a Proof), and the folder into which the report was written.
    """
    design = open_design(file)
    suite = "full" if is_full else "fast"
    named_scenarios = [find_scenario(design, name) for name in drill_names]
    suite_scenarios = [scenario for scenario in scenarios(design) if is_full or scenario.is_in_fast_suite]
    environment = environment_of(file, design)
    confirm_by_name(environment, yes)
    scenarios_with_seeds, unsupported_drills = [], list(unsupported_faults(design))
    for scenario in named_scenarios or suite_scenarios:
        if reason := find_obstacle(scenario, environment):
            unsupported_drills.append(Unsupported(scenario.name, scenario.title, scenario.codes, reason))
        else:
            scenarios_with_seeds.append((scenario, derive_drill_seed(seed, scenario.name)))
    selection = " ".join(f"--only {name}" for name in drill_names) or f"--{suite}"
    proof = _make_empty_proof(environment, suite, seed, f"holdfast drill prove {selection} --seed {seed} -f {file}")
    proof = replace(proof, unsupported=tuple(unsupported_drills))
    with record_experiment(file, "prove", design.digest, INTERRUPT_MESSAGE) as run:
        proof = asyncio.run(_run_drills(file, environment, run, proof, scenarios_with_seeds, shows_each_drill))
    return proof, run.folder


def choose_seed(seed: int | None) -> int:
    """Return the given seed, or a random one."""
    return random.randrange(1_000_000) if seed is None else seed  # noqa: S311


def find_scenario(design: Design, name: str) -> Scenario:
    """Return the scenario of the named drill. Raises UsageError."""
    scenarios_by_name = {scenario.name: scenario for scenario in scenarios(design)}
    if name not in scenarios_by_name:
        suggestion = closest_match(name, scenarios_by_name)
        raise UsageError(
            f"no drill {name!r}; " + (f"did you mean {suggestion!r}?" if suggestion else "see holdfast drill list")
        )
    return scenarios_by_name[name]


def confirm_by_name(
    environment: Environment, yes: bool, consequence: str = "This breaks the running cluster"
) -> None:
    """On real servers, make the operator type the cluster's name, because the next step disrupts the service."""
    if yes or environment.hypervisor is not None:
        return
    if not sys.stdin.isatty():
        raise RunError(f"{consequence}. These are real servers, and there is no terminal to confirm on: add --yes")
    name = environment.design.spec.name
    if read_answer(f"{consequence}. Type the cluster's name ({name}) to continue") != name:
        raise RunError("the name does not match; nothing was done")


async def _run_drills(
    file: Path,
    environment: Environment,
    run: Run,
    proof: Proof,
    scenarios_with_seeds: Iterable[tuple[Scenario, int]],
    shows_each_drill: bool,
) -> Proof:
    """Run drills, and return ``proof`` with their records added. Raises RunError if a drill could not be run.

    ``proof`` holds the data of the report. The report is rewritten after each drill, in case the suite is aborted.
    """
    begun_s = time.monotonic()
    proof = replace(proof, engine_versions=await fetch_package_versions(environment))
    for scenario, seed in scenarios_with_seeds:
        started_at = _now()
        environment.say(f"drill {scenario.name}: {scenario.title}")
        drill = await run_drill(environment, scenario, seed)
        record = build_record(drill, environment.design, started_at, _format_drill_command(file, scenario, seed))
        _save_drill(run.folder / scenario.name, record, drill)
        if shows_each_drill:
            show(drill_summary_lines(record))
        proof = replace(proof, drills=(*proof.drills, record), length_s=time.monotonic() - begun_s)
        run.write(RESULT_FILES["prove"], as_json(proof))
        run.write_text("report.md", render_markdown(proof))
        run.write_text("report.html", render_html(proof))
        run.write_text("junit.xml", render_junit(proof))
    return proof


def _format_drill_command(file: Path, scenario: Scenario, seed: int) -> str:
    return f"holdfast drill run {scenario.name} --seed {seed} -f {file}"


def _save_drill(folder: Path, record: DrillRecord, drill: DrillRun) -> None:
    """Write a drill's record, the members' logs and the clients' requests into a folder."""
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    files.replace(folder.resolve() / "record.json", json.dumps(as_json(record), indent=1) + "\n")
    (folder / "journals").mkdir(exist_ok=True)
    for member, text in drill.observations.journals.items():
        write(folder / "journals" / f"{member}.log", text)
    with naming(folder), (folder / "history.jsonl").open("w") as history_file:
        for client_path, history in drill.loads.histories.items():
            history_file.writelines(json.dumps(asdict(request) | {"path": client_path}) + "\n" for request in history)


def _now() -> str:
    return datetime.now(UTC).isoformat(timespec="milliseconds")


def _make_empty_proof(environment: Environment, suite: str, seed: int, repeat_command: str) -> Proof:
    """Return the Proof (the data of the report) for a suite that is about to begin. It has no drills yet."""
    design, promises = environment.design, environment.design.spec.promises
    location = "a lab of machines on one computer" if environment.hypervisor else "real servers"
    return Proof(
        cluster=design.spec.name,
        digest=design.digest,
        holdfast_version=__version__,
        engine_versions={},
        suite=suite,
        seed=seed,
        started_at=_now(),
        length_s=0.0,
        machine=f"{location}; the clients ran on {platform.machine()}, Linux {platform.release()}",
        promises={
            "rto": f"{promises.rto_s:g} s",
            "rpo": f"{promises.rpo_s:g} s",
            "durability": promises.durability.value,
        },
        drills=(),
        unsupported=(),
        repeat_command=repeat_command,
        topology_svg=topology_svg(design),
        limits=LIMITS,
    )

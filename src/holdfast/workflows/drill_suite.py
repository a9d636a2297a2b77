"""Run a suite of drills or a single drill, and write the reports."""

import asyncio
import json
import platform
import random
import sys
import time
from collections.abc import Mapping
from dataclasses import asdict, dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from holdfast import __version__
from holdfast.design.design import Design
from holdfast.design.errors import closest_match
from holdfast.drills.drill import DrillError, run_drill
from holdfast.drills.environment import Environment, find_obstacle
from holdfast.drills.faults.catalogue import scenarios, unsupported_faults
from holdfast.drills.judgement import build_record
from holdfast.drills.record import DrillRecord, Proof, Unsupported, Verdict
from holdfast.drills.record_json import as_json
from holdfast.drills.scenario import Scenario, derive_drill_seed
from holdfast.host import files
from holdfast.model.errors import Exit, UsageError
from holdfast.runner.errors import RunError
from holdfast.runner.runs import RESULT_FILES, Run
from holdfast.views.report.html import render_html
from holdfast.views.report.junit import render_junit
from holdfast.views.report.markdown import render_markdown
from holdfast.views.report.terminal import drill_summary_lines
from holdfast.views.svg import topology_svg
from holdfast.views.terminal import read_answer, show
from holdfast.workflows.drill_environment import engine_versions, record_experiment

INTERRUPT_MESSAGE = (
    "the drill's faults are undone, at the latest by their timers; check the cluster with holdfast status"
)


def run_single_drill(file: Path, environment: Environment, scenario: Scenario, seed: int) -> tuple[DrillRecord, Path]:
    """Run one drill. Return its record and the folder of its full results. Raises RunError."""
    if reason := find_obstacle(scenario, environment):
        raise RunError(f"{scenario.name}: {reason}")
    with record_experiment(file, "drill", environment.design.digest, INTERRUPT_MESSAGE) as run:
        suite = Suite("drill", file, seed, run)
        (record,) = asyncio.run(run_drills(environment, suite, (scenario,), ())).drills
    return record, run.folder


def choose_seed(seed: int | None) -> int:
    """Return the given seed, or a random one."""
    return random.randrange(1_000_000) if seed is None else seed  # noqa: S311


def find_scenario(design: Design, name: str) -> Scenario:
    """Return a drill of a design by its name. Raises UsageError."""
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
    """On real servers, require the user to type the cluster's name, because the next step disrupts its users."""
    if yes or environment.hypervisor is not None:
        return
    if not sys.stdin.isatty():
        raise RunError(f"{consequence}. These are real servers, and there is no terminal to confirm on: add --yes")
    name = environment.design.spec.name
    if read_answer(f"{consequence}. Type its name ({name}) to continue") != name:
        raise RunError("the name does not match; nothing was done")


@dataclass(frozen=True, slots=True)
class Suite:
    """A running suite: its name (``drill`` for a single drill), cluster file, seed, and the run that records it."""

    name: str
    file: Path
    seed: int
    run: Run
    shows_each_drill: bool = False

    def seed_of(self, scenario: Scenario) -> int:
        """Return the seed of one of its drills."""
        return self.seed if self.name == "drill" else derive_drill_seed(self.seed, scenario.name)


async def run_drills(
    environment: Environment,
    suite: Suite,
    drill_scenarios: tuple[Scenario, ...],
    unsupported_drills: tuple[Unsupported, ...],
) -> Proof:
    """Run drills and return their results. The report is rewritten after each drill, in case the suite is aborted."""
    begun_s = time.monotonic()
    engines = await engine_versions(environment)
    records: list[DrillRecord] = []
    proof = _build_proof(environment, suite, engines, 0.0, (), unsupported_drills)
    for scenario in drill_scenarios:
        records.append(await _run_and_record(environment, suite, scenario))
        if suite.shows_each_drill:
            show(drill_summary_lines(records[-1]))
        proof = _build_proof(
            environment, suite, engines, time.monotonic() - begun_s, tuple(records), unsupported_drills
        )
        _write_proof(suite.run, proof)
    return proof


async def _run_and_record(environment: Environment, suite: Suite, scenario: Scenario) -> DrillRecord:
    """Run one drill and save its record, journals and histories. Raises RunError if it could not be run."""
    started_at, seed, folder = _now(), suite.seed_of(scenario), suite.run.folder / scenario.name
    environment.say(f"drill {scenario.name}: {scenario.title}")
    try:
        drill = await run_drill(environment, scenario, seed)
    except DrillError as error:
        raise RunError(str(error)) from error
    record = build_record(
        drill, environment.design, started_at, f"holdfast drill run {scenario.name} --seed {seed} -f {suite.file}"
    )
    _save_record(folder, record, drill.observations.journals)
    _write_histories(folder / "history.jsonl", drill.loads.histories)
    return record


def _now() -> str:
    return datetime.now(UTC).isoformat(timespec="milliseconds")


def _save_record(folder: Path, record: DrillRecord, journals: Mapping[str, str]) -> None:
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    files.replace(folder.resolve() / "record.json", json.dumps(as_json(record), indent=1) + "\n")
    (folder / "journals").mkdir(exist_ok=True)
    for member, text in journals.items():
        (folder / "journals" / f"{member}.log").write_text(text)


def _write_histories(path: Path, histories: Any) -> None:
    with path.open("w") as file:
        for name, history in histories.items():
            for operation in history:
                file.write(json.dumps(asdict(operation) | {"path": name}) + "\n")


def _build_proof(
    environment: Environment,
    suite: Suite,
    engines: Mapping[str, str],
    length_s: float,
    records: tuple[DrillRecord, ...],
    unsupported_drills: tuple[Unsupported, ...],
) -> Proof:
    design, promises = environment.design, environment.design.spec.promises
    location = "a lab of machines on one computer" if environment.hypervisor else "real servers"
    repeat_command = f"holdfast drill prove --{suite.name} --seed {suite.seed} -f {suite.file}"
    if suite.name == "drill":
        repeat_command = records[0].repeat if records else ""
    return Proof(
        cluster=design.spec.name,
        digest=design.digest,
        holdfast=__version__,
        engines=engines,
        suite=suite.name,
        seed=suite.seed,
        begun=records[0].begun if records else _now(),
        length_s=length_s,
        machine=f"{location}; the clients ran on {platform.machine()}, Linux {platform.release()}",
        promises={
            "rto": f"{promises.rto_s:g} s",
            "rpo": f"{promises.rpo_s:g} s",
            "durability": promises.durability.value,
        },
        drills=records,
        unsupported=unsupported_drills,
        repeat=repeat_command,
        topology_svg=topology_svg(design),
        limits=LIMITS,
    )


LIMITS = (
    "A lab's machines share one kernel, clock and disk. A power cut loses what was not flushed, but tears no sector.",
    "Testing shows the presence of faults, never their absence.",
)


def _write_proof(run: Run, proof: Proof) -> None:
    run.write(RESULT_FILES["prove"], as_json(proof))
    for name, text in (
        ("report.md", render_markdown(proof)),
        ("report.html", render_html(proof)),
        ("junit.xml", render_junit(proof)),
    ):
        run.write_text(name, text)


def exit_code_for(verdict: Verdict) -> Exit:
    """Return the exit code for a verdict."""
    return {Verdict.KEPT: Exit.OK, Verdict.BROKEN: Exit.UNSAFE, Verdict.UNKNOWN: Exit.UNKNOWN}[verdict]


def run_suite(
    file: Path, environment: Environment, name: str, selected: tuple[Scenario, ...], seed: int, shows_each_drill: bool
) -> tuple[Proof, Path]:
    """Run those of the selected drills that are possible here. Return the proof and the folder of its reports."""
    design = environment.design
    obstacles = {scenario.name: reason for scenario in selected if (reason := find_obstacle(scenario, environment))}
    unsupported_drills = (
        *unsupported_faults(design),
        *(
            Unsupported(scenario.name, scenario.title, scenario.codes, obstacles[scenario.name])
            for scenario in selected
            if scenario.name in obstacles
        ),
    )
    with record_experiment(file, "prove", design.digest, INTERRUPT_MESSAGE) as run:
        suite = Suite(name, file, seed, run, shows_each_drill)
        possible_drills = tuple(scenario for scenario in selected if scenario.name not in obstacles)
        proof = asyncio.run(run_drills(environment, suite, possible_drills, unsupported_drills))
    return proof, run.folder

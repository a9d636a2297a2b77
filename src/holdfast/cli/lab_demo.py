"""The ``lab demo`` command: start a lab cluster, cut the leader's power, and report the effect on clients."""

import asyncio
import os
import shlex
import shutil
import sys
from dataclasses import replace
from pathlib import Path

import typer

from holdfast.cli.changes import apply_plan
from holdfast.cli.common import CLUSTER_FILE, FileOption, TimeoutOption, authority_file, cluster_of, open_design
from holdfast.cli.drill_environment import environment_of
from holdfast.cli.drill_suite import find_scenario, run_single_drill
from holdfast.cli.lab import new_lab
from holdfast.cli.terminal import Format, OutputOption, emit, say
from holdfast.design.cluster_status import Status
from holdfast.design.design import Design
from holdfast.drills.clients.base import CustomerPace
from holdfast.drills.drill import DrillError, run_drill
from holdfast.drills.priority import raised_priority
from holdfast.lab.computer import require_lab
from holdfast.model.errors import Exit
from holdfast.runner import gate
from holdfast.runner.cluster import Cluster
from holdfast.runner.errors import RunError
from holdfast.runner.lock import measurement_lock
from holdfast.views.report.story import DemoResult, describe_demo, measure_demo

EXAMPLE = Path(__file__).parents[1] / "demo-files"
DATABASE_LAYER = "database"
# The narrated drill, and how long the machine stays off: long enough that the others must take over.
POWER_CUT, OFF_S = "leader-power-off", 20.0
# The closing drill: short, and a different fault from the first.
LAST_DRILL = "leader-crash"


def lab_demo(
    file: FileOption = CLUSTER_FILE,
    output: OutputOption = Format.TEXT,
    timeout_s: TimeoutOption = gate.TIMEOUT_S,
) -> None:
    """Make the lab, apply the cluster, cut the leader's power while clients shop, and count what they lost.

    In an empty folder it first writes the example: a cluster file and a small shop.
    """
    if file.name == CLUSTER_FILE.name and file.parent.is_dir() and not any(file.parent.iterdir()):
        require_lab()
        write_example(file.parent)
    design = open_design(file)
    if not design.spec.entry.vip:
        raise RunError(f"{file}: the demo comes in through the floating address; give the edge layer a vip")
    lab = new_lab(file, design)
    lab.up()
    cluster = cluster_of(file, design, timeout_s)
    apply_plan(cluster, asyncio.run(cluster.plan()), yes=True, diffs=False)
    result = _run_power_cut(file, cluster)
    emit(output, result.as_json(), "\n" + "\n".join(describe_demo(result)) + "\n")
    code = Exit.OK if result.kept else Exit.UNKNOWN if result.kept is None else Exit.UNSAFE
    if output is Format.TEXT and code is Exit.OK:
        say("\nNow a drill: many kinds of clients, a fault with its evidence, and an exact checker.")
        code = run_single_drill(
            file, environment_of(file, design), find_scenario(design, LAST_DRILL), seed=1, output=output
        )
    for line in _closing_lines(file, design):
        say(line)
    raise typer.Exit(code)


def write_example(folder: Path) -> None:
    """Copy the example cluster file and its shop into a folder."""
    shutil.copytree(EXAMPLE / "examples", folder / "examples", ignore=shutil.ignore_patterns("__pycache__", ".*"))
    shutil.copy(EXAMPLE / CLUSTER_FILE, folder)
    say(f"wrote the example: {folder / CLUSTER_FILE}, and a shop in {folder / 'examples/shop'}")


def _run_power_cut(file: Path, cluster: Cluster) -> DemoResult:
    """Cut the database leader's power under customer load. Raises RunError if the drill cannot be run."""
    design, pace = cluster.design, CustomerPace()
    scenario = find_scenario(design, POWER_CUT)
    scenario = replace(scenario, faults=tuple(replace(fault, hold_s=OFF_S) for fault in scenario.faults))
    say(
        f"customers come in: {pace.reads_per_s:g} look at goods and {pace.writes_per_s:g} order every second, "
        "through the floating address"
    )
    try:
        with measurement_lock(file, "demo"), raised_priority():
            drill = asyncio.run(run_drill(environment_of(file, design), scenario, seed=1, shop_only=True))
        leader = leading_host(design, asyncio.run(cluster.status()))
        return measure_demo(drill, leader, design.spec.promises.rto_s)
    except DrillError as error:
        raise RunError(str(error)) from error


def leading_host(design: Design, status: Status) -> str:
    """Return the host that leads the database layer, "" when none does."""
    engine = design.serving(DATABASE_LAYER)
    roles = design.components[engine].leading.roles
    leaders = (
        member.host for member, reading in status.members if member.component == engine and reading.role in roles
    )
    return next(leaders, "")


def _closing_lines(file: Path, design: Design) -> tuple[str, ...]:
    file_option = "" if file == CLUSTER_FILE else f" -f {shlex.quote(str(file))}"
    # sudo searches only the system's folders for programs.
    is_installed = sys.argv[0] in ("/usr/bin/holdfast", "/usr/local/bin/holdfast")
    program = "holdfast" if is_installed else shlex.quote(sys.argv[0])
    as_root = f"sudo {program}" if "SUDO_UID" in os.environ else program
    suggestions = {
        f"{program} status{file_option} --watch": "the whole cluster on one page",
        f"{program} drill list{file_option}": "the disasters it can be put through",
        f"{as_root} prove{file_option}": "a dozen of them, with a report to show",
        f"{program} switchover{file_option}": "move the database leader in a planned way",
        f"{as_root} lab power off NAME{file_option}": "your own power cut; then: power on",
        f"{program} topology{file_option} --svg FILE": "a picture of it",
        f"{as_root} lab down{file_option}": "remove the machines",
    }
    width = max(map(len, suggestions))
    return (
        f"Everything is left running. The shop: https://{design.spec.entry.vip}/",
        f"  (its certificate is signed by this cluster's own CA: {authority_file(file)})",
        "Next:",
        *(f"  {command:<{width}}   {purpose}" for command, purpose in suggestions.items()),
    )

"""The demo: start a lab cluster, cut the leader's power, and measure the effect on customers."""

import asyncio
import shutil
import sys
from dataclasses import replace
from pathlib import Path
from textwrap import shorten

from holdfast.cli.progress import Progress
from holdfast.cli.terminal import say
from holdfast.common.event import Event
from holdfast.common.text import clean, counted
from holdfast.core.apply.steps import perform, require_all_hosts
from holdfast.core.cluster import Cluster
from holdfast.core.design.design import Design
from holdfast.core.errors import RunError
from holdfast.core.lock import measurement_lock
from holdfast.core.opening import CLUSTER_FILE, cluster_of, find_leader_hosts
from holdfast.core.operation import Operation
from holdfast.core.status.status import Status
from holdfast.testing.demo.output import DemoResult, measure_demo
from holdfast.testing.drills.clients.base import CustomerPace
from holdfast.testing.drills.drill import run_drill
from holdfast.testing.drills.environment_of_file import environment_of
from holdfast.testing.drills.priority import raised_priority
from holdfast.testing.drills.steps import find_scenario
from holdfast.testing.lab.steps import new_lab

EXAMPLE = Path(__file__).parents[2] / "demo-files"
DATABASE_LAYER = "database"
DRILL_NAME = "leader-power-off"
# The leader's machine stays off for this long, which is enough for a failover.
POWER_OFF_S = 20.0
MAX_PROGRESS_WIDTH = 72


def run_demo(file: Path, design: Design, timeout_s: float) -> DemoResult:
    """Start the lab, set the cluster up, and cut the power of the database's leader. Raises RunError, LabError."""
    if not design.spec.edge.vip:
        raise RunError(f"{file}: the demo connects to the floating address; give the edge layer a `vip`")
    lab = new_lab(file, design)
    say(f"1/3 starting {counted(len(design.spec.hosts), 'machine')}")
    lab.up()
    cluster = cluster_of(file, design, timeout_s)
    say("2/3 setting up the cluster")
    _apply_quietly(cluster)
    say("3/3 cutting the power of the database's leader while customers shop")
    return _run_power_cut(file, cluster)


def _apply_quietly(cluster: Cluster) -> None:
    """Apply the design, showing only the latest event. All events are still recorded in the run's folder."""
    plan = asyncio.run(cluster.plan())
    require_all_hosts(plan, "nothing was changed")
    if plan.is_empty and not plan.unfinished:
        return
    with Progress(sys.stderr) as progress:

        def show_event(event: Event) -> None:
            progress.live(f"    {shorten(clean(event.text), MAX_PROGRESS_WIDTH, placeholder=' …')}")

        perform(replace(cluster, on_event=show_event), Operation("apply", (plan,)), yes=True)


def write_example(folder: Path) -> None:
    """Copy the example cluster file and its shop into a folder."""
    shutil.copytree(EXAMPLE / "examples", folder / "examples", ignore=shutil.ignore_patterns("__pycache__", ".*"))
    shutil.copy(EXAMPLE / CLUSTER_FILE, folder)
    say(f"wrote the example: {folder / CLUSTER_FILE}, and a shop in {folder / 'examples/shop'}")


def _run_power_cut(file: Path, cluster: Cluster) -> DemoResult:
    """Cut the database leader's power under customer load. Raises RunError if the drill cannot be run."""
    design, pace = cluster.design, CustomerPace()
    scenario = find_scenario(design, DRILL_NAME)
    scenario = replace(scenario, faults=tuple(replace(fault, hold_s=POWER_OFF_S) for fault in scenario.faults))
    say(f"    each second, {pace.reads_per_s:g} customers browse and {pace.writes_per_s:g} place an order")
    with measurement_lock(file, "demo"), raised_priority():
        drill = asyncio.run(run_drill(environment_of(file, design), scenario, seed=1, shop_only=True))
    return measure_demo(drill, leading_host(design, asyncio.run(cluster.status())), design.spec.promises.rto_s)


def leading_host(design: Design, status: Status) -> str:
    """Return the host that leads the database layer, "" when none does."""
    return next(iter(find_leader_hosts(design, DATABASE_LAYER, dict(status.members))), "")

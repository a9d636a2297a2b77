"""Run a soak test: set up the cluster, perform the steps, and verify the cluster after each one."""

import time
from collections.abc import Callable, Sequence

from holdfast.state.vault import FOLDER
from scripts.soak import cluster_file
from scripts.soak.errors import SoakError
from scripts.soak.growth import Usage, find_leaks, measure_usage
from scripts.soak.ledger import Ledger
from scripts.soak.operator import Operator
from scripts.soak.plan import Step
from scripts.soak.scene import Scene
from scripts.soak.steps import STEP_ACTIONS
from scripts.soak.till_source import till_runtime, write_source

BLACKOUT_EVERY = 10


def run_soak(operator: Operator, steps: Sequence[Step], report: Callable[[str], None]) -> None:
    """Perform the steps and report a line for each one that passes. Raises SoakError at the first failure."""
    ledger = set_up_cluster(operator)
    with ledger.clients():
        verify_cluster(operator, ledger)
        baseline = measure_usage(operator, ledger)
        report(f"the cluster is healthy, and clients are served; {baseline}")
        for step in steps:
            started_s, scene = time.monotonic(), Scene(step, operator, ledger)
            try:
                STEP_ACTIONS[step.kind](scene)
                verify_cluster(operator, ledger)
                if step.number % BLACKOUT_EVERY == 0 or step is steps[-1]:
                    _check_growth(scene, baseline)
                    scene.notes.append("then all hosts lost power")
                    _test_blackout(operator, ledger)
            except SoakError as error:
                raise type(error)(f"step {_describe_step(scene).lstrip()}: {error}") from None
            report(f"{_describe_step(scene)}: {ledger} are there ({time.monotonic() - started_s:.0f} s)")


def set_up_cluster(operator: Operator) -> Ledger:
    """Add the tills to the cluster file, start the lab, and apply. Raises SoakError, UsageError."""
    spec, folder = operator.spec, operator.file.parent
    write_source(folder / cluster_file.TILL_SOURCE, till_runtime(spec))
    operator.edit(lambda document: cluster_file.with_tills(cluster_file.without_added_hosts(document), spec))
    operator.run("lab", "up")
    operator.run("apply", "-y")
    if spec.of_kind("backup"):
        operator.run("backup", "run", "-y")
    spec = operator.spec
    addresses = sorted(
        {site.edge.vip or site.host(host).external_address for site in spec.by_site for host in site.hosts_of("edge")}
    )
    return Ledger(
        addresses, folder / FOLDER / "ca.crt", list(cluster_file.till_databases(spec)), bool(spec.of_kind("files"))
    )


def verify_cluster(operator: Operator, ledger: Ledger) -> None:
    """Raise SoakError unless the cluster becomes healthy by itself, has lost nothing, and has an empty plan."""
    if problems := operator.complaints():
        raise SoakError("\n".join(("the cluster did not become healthy:", *problems)))
    ledger.wait_until_served()
    ledger.check()
    operator.run("plan", "--exit-code")


def _check_growth(scene: Scene, baseline: Usage) -> None:
    current = measure_usage(scene.operator, scene.ledger)
    scene.notes.append(str(current))
    if messages := list(find_leaks(baseline, current, scene.step.number)):
        raise SoakError("\n".join(messages))


def _test_blackout(operator: Operator, ledger: Ledger) -> None:
    operator.run("lab", "power", "off", *operator.hosts)
    operator.run("lab", "power", "on", *operator.hosts)
    verify_cluster(operator, ledger)
    if operator.spec.of_kind("backup"):
        operator.run("backup", "prove", "-y")


def _describe_step(scene: Scene) -> str:
    return "; ".join((f"{scene.step.number:3}  {scene.step.kind}", *scene.notes))

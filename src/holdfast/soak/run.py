"""A whole soak test: set the cluster up, take the steps, and judge it after each."""

import time
from collections.abc import Callable, Sequence

from holdfast.runner.vault import FOLDER
from holdfast.soak import cluster_file
from holdfast.soak.errors import SoakError
from holdfast.soak.growth import Usage, leaks, measure
from holdfast.soak.ledger import Ledger
from holdfast.soak.operator import Operator
from holdfast.soak.plan import Step
from holdfast.soak.scene import Scene
from holdfast.soak.steps import ACTS
from holdfast.soak.till_source import till_runtime, write_source

BLACKOUT_EVERY = 10


def run_soak(operator: Operator, steps: Sequence[Step], say: Callable[[str], None]) -> None:
    """Say a line for each step that the cluster has survived. Raises SoakError at the first that it does not."""
    ledger = set_up(operator)
    with ledger.clients():
        judge(operator, ledger)
        first = measure(operator, ledger)
        say(f"the cluster is healthy, and clients are served; {first}")
        for step in steps:
            begun_s, scene = time.monotonic(), Scene(step, operator, ledger)
            try:
                ACTS[step.kind](scene)
                judge(operator, ledger)
                if step.number % BLACKOUT_EVERY == 0 or step is steps[-1]:
                    _check_growth(scene, first)
                    scene.notes.append("then all hosts lost power")
                    _black_out(operator, ledger)
            except SoakError as error:
                raise type(error)(f"step {_told(scene).lstrip()}: {error}") from None
            say(f"{_told(scene)}: {ledger} are there ({time.monotonic() - begun_s:.0f} s)")


def set_up(operator: Operator) -> Ledger:
    """Add the tills to the cluster file, start the lab, and apply. Raises SoakError, UsageError."""
    spec, folder = operator.spec, operator.file.parent
    write_source(folder / cluster_file.SOURCE, till_runtime(spec))
    operator.edit(lambda document: cluster_file.with_tills(cluster_file.without_added_hosts(document), spec))
    operator.run("lab", "up")
    operator.run("apply", "-y")
    if spec.of_kind("backup"):
        operator.run("backup", "run", "-y")
    spec = operator.spec
    addresses = sorted(
        {
            site.entry.vip or site.host(host).external_address
            for site in spec.by_site
            for host in site.hosts_of("edge")
        }
    )
    return Ledger(addresses, folder / FOLDER / "ca.crt", list(cluster_file.tills(spec)), bool(spec.of_kind("files")))


def judge(operator: Operator, ledger: Ledger) -> None:
    """Raise SoakError unless the cluster becomes healthy by itself, has lost nothing, and has an empty plan."""
    if complaints := operator.complaints():
        raise SoakError("\n".join(("the cluster did not become healthy:", *complaints)))
    ledger.wait_until_served()
    ledger.check()
    operator.run("plan", "--exit-code")


def _check_growth(scene: Scene, first: Usage) -> None:
    now = measure(scene.operator, scene.ledger)
    scene.notes.append(str(now))
    if found := list(leaks(first, now, scene.step.number)):
        raise SoakError("\n".join(found))


def _black_out(operator: Operator, ledger: Ledger) -> None:
    operator.run("lab", "power", "off", *operator.hosts)
    operator.run("lab", "power", "on", *operator.hosts)
    judge(operator, ledger)
    if operator.spec.of_kind("backup"):
        operator.run("backup", "prove", "-y")


def _told(scene: Scene) -> str:
    return "; ".join((f"{scene.step.number:3}  {scene.step.kind}", *scene.notes))
